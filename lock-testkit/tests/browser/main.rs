//! The HTML report in a real browser: `./test --browser`, or
//! `cargo test --test browser -- --ignored`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests")]

mod chromium;
mod failures;
mod pages;
#[allow(dead_code, reason = "the tests of the summary use its other bugs")]
#[path = "../it/harness/partition_worker.rs"]
mod partition_worker;
mod screen;

use chromium::Chromium;
use leasehold_testkit::history::{FaultBand, History, html};
use screen::{
    PIXELS, assert_violation_visible, chart_centre, click, count_pixels, point_of, view_width,
};

const WINDOW: (u32, u32) = (1300, 850);

type PageData = (History, Vec<FaultBand>);

/// Opens the report of this history, runs `act`, and asserts that the page caused no errors.
fn with_page(data: &PageData, scheme: &str, act: impl FnOnce(&mut Chromium)) {
    let (_folder, file) = pages::page(&data.0, &data.1);
    let mut browser = Chromium::start();
    browser.open(&file, WINDOW, scheme);

    act(&mut browser);
    browser.assert_quiet();
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_bars_and_violation_are_visible_at_any_size() {
    for (data, min_pixels) in [
        (pages::ten_operations(), 5_000.0),
        (pages::busy_with_violation(500), 300.0),
        (pages::busy_with_violation(10_000), 300.0),
    ] {
        for scheme in ["light", "dark"] {
            with_page(&data, scheme, |browser| {
                let context = format!("{} operations, {scheme}", data.0.len());
                let bars = count_pixels(browser, "ink.hues[0]");
                assert!(bars > min_pixels, "{context}: {bars} pixels of bars");
                assert!(count_pixels(browser, "ink.wrong") > 100.0, "{context}");
                assert_violation_visible(browser);

                let background =
                    browser.eval_string("getComputedStyle(document.body).backgroundColor");
                assert_eq!(
                    background == "rgb(255, 255, 255)",
                    scheme == "light",
                    "{context}: {background}"
                );
            });
        }
    }
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_custom_counts_replace_the_default_ones() {
    let (history, faults) = pages::ten_operations();
    let correct = (history.filter(|op| op.id.0 < 3), faults);
    with_page(&correct, "light", |browser| {
        assert_eq!(
            browser.eval_string("$('counts').textContent"),
            "3 operations, 2 clients, 1 key, 2 faults"
        );
    });

    let (history, faults) = correct;
    let report = pages::report(&history).because("oversold", "1 fault, 1 operation");
    let (_folder, file) = pages::write(&html(&history, &report, &faults));
    let mut browser = Chromium::start();
    browser.open(&file, WINDOW, "light");

    assert_eq!(browser.eval_string("$('counts').textContent"), "3 backend calls");
    assert_eq!(browser.eval_string("$('facts').textContent"), "");
    assert_eq!(
        browser.eval_string("document.querySelector('pre').textContent.trim()"),
        "1 fault, 1 operation"
    );
    browser.assert_quiet();
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_marks_per_frame_are_bounded_by_screen_size() {
    with_page(&(pages::busy(10_000, 2), Vec::new()), "light", |browser| {
        click(browser, "all");

        let capacity = browser.eval_f64(
            "lanesShown().reduce((sum, [lane]) => sum + lane.tracks.length, 0) * (width - LABELS) / CELL",
        );
        let drawn = browser.eval_f64("drawn");
        let items = browser.eval_f64("items.length");
        assert!(items > 2.0 * capacity, "{items} items are too few to exceed {capacity}");
        assert!(drawn > 300.0 && drawn <= capacity, "{drawn} marks, room for {capacity}");
    });
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_wheel_drag_buttons_and_keys_zoom_and_pan() {
    with_page(&pages::busy_with_violation(500), "light", |browser| {
        click(browser, "all");
        let point = chart_centre(browser);
        let full_width = view_width(browser);
        let under_pointer =
            format!("toPlace({} - chart.getBoundingClientRect().left)", point.0 + 50.0);
        let position = browser.eval_f64(&under_pointer);

        browser.pointer("mouseWheel", (point.0 + 50.0, point.1), -120.0);
        let zoomed = view_width(browser);
        assert!(zoomed < full_width * 0.9, "the wheel zooms in: {full_width} to {zoomed}");
        let drift = (browser.eval_f64(&under_pointer) - position).abs();
        assert!(drift < full_width / 1_000.0, "the position under the pointer moved by {drift}");

        browser.pointer("mouseWheel", point, 120.0);
        assert!(view_width(browser) > zoomed, "the wheel zooms out");

        for _ in 0..4 {
            click(browser, "in");
        }
        let zoomed_width = view_width(browser);
        let from = browser.eval_f64("view.from");
        assert!(zoomed_width < zoomed, "the button zooms in");

        browser.pointer("mousePressed", point, 0.0);
        browser.pointer("mouseMoved", (point.0 - 100.0, point.1), 0.0);
        browser.pointer("mouseReleased", (point.0 - 100.0, point.1), 0.0);
        let moved = browser.eval_f64("view.from") - from;
        let expected = 100.0 * zoomed_width / browser.eval_f64("width - LABELS");
        assert!((moved - expected).abs() < expected / 100.0, "dragged by {moved}, not {expected}");
        assert!((view_width(browser) - zoomed_width).abs() < 1.0, "dragging keeps the zoom");

        click(browser, "left");
        assert!(browser.eval_f64("view.from") < from + moved, "the button moves");

        browser.eval("scroll.focus()");
        for (key, grows) in [("+", false), ("-", true)] {
            let before = view_width(browser);
            browser.press(key);
            assert_eq!(view_width(browser) > before, grows, "{key}");
        }

        let from = browser.eval_f64("view.from");
        browser.press("ArrowRight");
        assert!(browser.eval_f64("view.from") > from, "the arrow moves");

        browser.press("0");
        assert!((view_width(browser) - full_width).abs() < 1.0, "0 shows everything");

        browser.press("v");
        assert!(view_width(browser) < full_width, "v shows the violation");
        assert_violation_visible(browser);

        click(browser, "all");
        click(browser, "fit");
        assert_violation_visible(browser);
    });
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_hover_and_keyboard_show_operation_details() {
    with_page(&pages::ten_operations(), "light", |browser| {
        assert!(browser.eval_bool("tip.hidden"));

        let point = point_of(browser, "ops[4]");
        browser.pointer("mouseMoved", point, 0.0);
        let tooltip = browser.eval_string("tip.innerText");
        assert!(tooltip.contains("#4 c3 try acquire"), "{tooltip}");
        let full_token = (pages::TOKEN + 2).to_string();
        assert_eq!(tooltip.matches(&full_token).count(), 2, "the token is truncated: {tooltip}");
        assert!(tooltip.contains("1 of the 3 that contradict each other"), "{tooltip}");

        let bar = browser.eval_string("barTexts(bars[2])[0]");
        assert_eq!(bar, "token …791 · TTL 30 ms");

        let paused =
            browser.eval_f64("chart.getBoundingClientRect().left + toX(faults[0].from) + 5");
        let lane = point_of(browser, "ops[7]").1;
        browser.pointer("mouseMoved", (paused, lane), 0.0);
        let tooltip = browser.eval_string("tip.innerText");
        assert!(tooltip.contains("fault: paused") && tooltip.contains("c2"), "{tooltip}");

        let outside = browser.eval_f64("chart.getBoundingClientRect().left + 5");
        browser.pointer("mouseMoved", (outside, lane), 0.0);
        assert!(browser.eval_bool("tip.hidden"), "nothing is under the pointer");

        browser.eval("document.activeElement.blur(), $('dim').focus()");
        browser.press("Tab");
        assert_eq!(browser.eval_string("document.activeElement.id"), "scroll");

        for number in 0..3 {
            browser.press("n");
            let announcement = browser.eval_string("$('said').textContent");
            assert!(announcement.starts_with(&format!("#{number} ")), "{announcement}");
            assert!(browser.eval_string("tip.innerText").contains(&format!("#{number} ")));
        }

        browser.press("p");
        assert!(browser.eval_string("tip.innerText").contains("#1 c2"));

        browser.press("Escape");
        assert!(browser.eval_bool("tip.hidden && view.chosen === null"));
    });
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_faults_shade_the_lanes_of_affected_clients() {
    with_page(&pages::ten_operations(), "light", |browser| {
        let read = |name: &str| {
            format!(
                "(() => {{
                    {PIXELS}
                    context.drawImage(chart, 0, 0);
                    const [, y] = lanesShown().find(([lane]) => lane.name === 'c2');
                    const part = (from, to) => Array.from(painted(toX(from) + 3, y + 2, toX(to) - toX(from) - 6, TRACK));
                    window.{name} = bands.map(band => part(band.from, band.to));
                }})()"
            )
        };

        // Capture each band's pixels with and without the faults.
        browser.eval("window.bands = [...faults], 0");
        browser.eval(&read("shaded"));
        browser.eval("faults.splice(0), redraw(), 0");
        browser.wait_for_paint();
        browser.eval(&read("plain"));

        for index in 0..2 {
            let share = browser.eval_f64(&format!(
                "shaded[{index}].filter((part, at) => part !== plain[{index}][at]).length / (shaded[{index}].length * 3 / 4)"
            ));
            assert!(share > 0.8, "{share} of band {index} is shaded");
        }
    });
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_filters_lanes_and_search_choose_what_is_shown() {
    with_page(&pages::busy_with_violation(500), "light", |browser| {
        let choose = |id: &str, value: &str| {
            format!("$('{id}').value = '{value}', $('{id}').dispatchEvent(new Event('change')), 0")
        };
        assert_eq!(browser.eval_f64("lanes.length"), 12.0);

        browser.eval(&choose("client", "c3"));
        assert_eq!(browser.eval_string("lanes.map(lane => lane.name).join()"), "c3");

        browser.eval(&choose("client", ""));
        browser.eval(&choose("lanes", "key"));
        assert_eq!(browser.eval_string("lanes.map(lane => lane.name).join()"), "orders/42");
        browser.wait_for_paint();
        assert!(count_pixels(browser, "ink.hues[0]") > 100.0);

        browser.eval(&choose("lanes", "client"));
        let from = browser.eval_f64("view.from");
        browser.eval("$('find').focus(), $('find').value = '#3', 0");
        browser.press("Enter");
        browser.wait_for_paint();
        assert_eq!(browser.eval_f64("view.chosen.id"), 3.0);
        assert!(browser.eval_f64("view.from") < from, "the operation found is on the screen");

        browser.eval(&choose("axis", "order"));
        click(browser, "fit");
        assert_violation_visible(browser);
    });
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_colours_follow_the_preferred_scheme() {
    with_page(&pages::ten_operations(), "light", |browser| {
        let light = browser.eval_string("ink.ground");

        browser.set_colour_scheme("dark");
        browser.wait_for_paint();
        assert_ne!(browser.eval_string("ink.ground"), light);
        assert!(count_pixels(browser, "ink.hues[0]") > 100.0, "bars in the new colour");
    });
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_labels_are_escaped() {
    for label in ["</script><script>hit()</script>", "<img src=x onerror=hit()>", "\"'`${hit()}"] {
        with_page(&pages::with_label(label), "light", |browser| {
            assert_eq!(browser.eval_string("ops[0].keys[0]"), label);

            browser.eval("scroll.focus()");
            browser.press("n");
            assert!(
                browser.eval_string("tip.innerText").contains(label),
                "the tip shows another text"
            );
            assert_eq!(browser.eval_f64("document.images.length"), 0.0);
            assert_eq!(browser.eval_f64("document.scripts.length"), 2.0);
        });
    }
}
