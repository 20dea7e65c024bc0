//! The page of a failure that the harness has found.

use leasehold_testkit::harness::{Harness, Node, Scenario, SimStore};
use proptest::strategy::Just;

use crate::{
    WINDOW, chromium::Chromium, pages, partition_worker::busy_failure, screen::click_element,
};

const FIRST_RED_CELL: &str = "document.querySelector('#steps .wrong')";

fn with_page(page: &str, act: impl FnOnce(&mut Chromium)) {
    let (_folder, file) = pages::write(page);
    let mut browser = Chromium::start();
    browser.open(&file, WINDOW, "light");

    act(&mut browser);
    browser.assert_quiet();
}

fn is_on_screen(browser: &mut Chromium, element: &str) -> bool {
    browser.eval_bool(&format!(
        "(box => box.height > 0 && box.top >= 0 && box.bottom <= innerHeight)({element}.getBoundingClientRect())"
    ))
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_a_busy_workers_fault_is_within_two_screens() {
    with_page(&busy_failure().html(), |browser| {
        let screen = f64::from(WINDOW.1);
        let words = browser.eval_string(&format!("{FIRST_RED_CELL}.innerText"));
        assert!(words.starts_with("commit for client") && words.contains("has ended"), "{words}");

        let bottom = browser.eval_f64(&format!("{FIRST_RED_CELL}.getBoundingClientRect().bottom"));
        assert!(bottom > 0.0 && bottom < 2.0 * screen, "the faulty row ends at {bottom}");
        // The commit that the late one repeats is the first of the next holder.
        let table = browser.eval_string("$('steps').innerText");
        assert!(table.contains("consumed: [0, 1, 2, 3, 4, 5, 6], token: 8649"), "{table}");

        let height = browser.eval_f64("document.documentElement.scrollHeight");
        assert!(height < 4.0 * screen, "the page is {height} pixels high");
    });
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_the_summary_links_to_its_rows() {
    with_page(&busy_failure().html(), |browser| {
        assert!(!is_on_screen(browser, FIRST_RED_CELL));
        click_element(browser, "[...$('rows').children].find(link => /'s commit/.test(link.text))");
        assert!(is_on_screen(browser, FIRST_RED_CELL));

        let links = browser.eval_f64("document.querySelectorAll('#story a').length");
        assert!(links >= 2.0, "{links} links");
        for index in (0..).take_while(|index| f64::from(*index) < links) {
            let link = format!("document.querySelectorAll('#story a')[{index}]");
            let lease = browser.eval_string(&format!("{link}.text"));
            click_element(browser, &link);

            let row = "document.querySelector(':target')";
            assert!(is_on_screen(browser, row), "{lease}");
            let words = browser.eval_string(&format!("{row}.innerText"));
            assert!(words.contains(&format!("grants {lease} on ")), "{lease}: {words}");
        }
    });
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_collapsed_rows_expand_on_a_click() {
    with_page(&busy_failure().html(), |browser| {
        let is_visible = "document.querySelector('.collapsed tr + tr').checkVisibility()";
        assert!(!browser.eval_bool(is_visible));

        click_element(browser, "document.querySelector('.collapsed summary')");
        assert!(browser.eval_bool(is_visible));
    });
}

#[test]
#[ignore = "opens a browser: ./test --browser"]
fn in_a_browser_a_services_names_and_data_stay_text() {
    const MARKUP: &str = "<img src=x onerror=hit()> lease 1 `a` </table><script>hit()</script>";

    let start =
        |node: Node, store: SimStore<Vec<&'static str>>| async move { (node.locker(), store) };
    let scenario = Scenario::new(Vec::new, start, Just(MARKUP), |service, text| async move {
        let (locker, store) = &*service;
        let guard = locker.acquire(text).await.ok()?;
        store.access(text, move |data| data.push(text)).await;
        guard.finish().await.ok()?;
        store.access(text, move |data| data.push(text)).await;
        Some(())
    });
    let harness =
        Harness::new(scenario.holds(|end| end.outputs().try_for_each(|()| Err(MARKUP.to_owned()))));

    with_page(&harness.faults(0).hunt(0, 1).failure.unwrap().html(), |browser| {
        assert_eq!(browser.eval_f64("document.images.length"), 0.0);
        assert_eq!(browser.eval_f64("document.scripts.length"), 2.0);
        for id in ["story", "rows", "steps"] {
            let text = browser.eval_string(&format!("$('{id}').textContent"));
            assert!(text.contains(MARKUP), "{id}: {text}");
        }
    });
}
