//! Helpers that locate elements of the chart, and read its pixels.

use super::chromium::Chromium;

/// JavaScript that defines `colour(name)`, and `painted(x, y, width, height)` for the pixels of a
/// copy of the chart.
pub(crate) const PIXELS: &str = "
    const copy = document.createElement('canvas');
    Object.assign(copy, { width: chart.width, height: chart.height });
    const context = copy.getContext('2d', { willReadFrequently: true });
    const painted = (...part) => context.getImageData(...part).data;
    const colour = name => {
        context.fillStyle = name;
        context.fillRect(0, 0, 1, 1);
        return painted(0, 0, 1, 1);
    };";

/// Counts the chart's pixels of this colour, excluding the labels and the axis.
pub(crate) fn count_pixels(browser: &mut Chromium, colour: &str) -> f64 {
    browser.eval_f64(&format!(
        "(() => {{
            {PIXELS}
            const [r, g, b] = colour({colour});
            context.drawImage(chart, 0, 0);
            const seen = painted(LABELS, AXIS, chart.width - LABELS, chart.height - AXIS);
            let count = 0;
            for (let at = 0; at < seen.length; at += 4) {{
                if (Math.abs(seen[at] - r) + Math.abs(seen[at + 1] - g) + Math.abs(seen[at + 2] - b) < 12) count += 1;
            }}
            return count;
        }})()"
    ))
}

/// Returns the window coordinates of the midpoint between an operation's request and response.
pub(crate) fn point_of(browser: &mut Chromium, op: &str) -> (f64, f64) {
    let x = browser.eval_f64(&format!(
        "chart.getBoundingClientRect().left + (toX(placeOf({op}.invoked)) + toX(placeOf(closing({op})))) / 2"
    ));
    let y = browser.eval_f64(&format!(
        "(() => {{
            const [lane, y] = lanesShown().find(([lane]) => lane.rows.has(homes.get({op})));
            return chart.getBoundingClientRect().top + rowTop(y, lane.rows.get(homes.get({op}))) + BAR + 7;
        }})()"
    ));
    (x, y)
}

pub(crate) fn view_width(browser: &mut Chromium) -> f64 {
    browser.eval_f64("view.to - view.from")
}

/// Returns the window coordinates of the chart's centre.
pub(crate) fn chart_centre(browser: &mut Chromium) -> (f64, f64) {
    let x = browser.eval_f64("chart.getBoundingClientRect().left + LABELS + (width - LABELS) / 2");
    let y = browser.eval_f64("chart.getBoundingClientRect().top + AXIS + (height - AXIS) / 2");
    (x, y)
}

pub(crate) fn click(browser: &mut Chromium, id: &str) {
    click_element(browser, &format!("$('{id}')"));
}

/// Scrolls to the element that a JavaScript expression gives, and clicks its first line.
pub(crate) fn click_element(browser: &mut Chromium, element: &str) {
    browser.eval(&format!("{element}.scrollIntoView({{ block: 'nearest' }}), 0"));
    let at = |side: &str, size: &str| {
        format!("(box => box.{side} + box.{size} / 2)({element}.getClientRects()[0])")
    };
    let point = (browser.eval_f64(&at("left", "width")), browser.eval_f64(&at("top", "height")));

    browser.pointer("mousePressed", point, 0.0);
    browser.pointer("mouseReleased", point, 0.0);
}

/// Asserts that each operation of the violation's core is inside the window, and that its number is
/// painted in the error colour.
pub(crate) fn assert_violation_visible(browser: &mut Chromium) {
    let count = browser.eval_f64("core.length");
    assert!(count >= 2.0, "{count} operations in the core");

    for index in 0..10 {
        if f64::from(index) >= count {
            break;
        }

        let op = format!("core[{index}]");
        let (x, y) = point_of(browser, &op);
        assert!(x > 0.0 && x < f64::from(super::WINDOW.0), "{op} at x {x}");
        assert!(y > 0.0 && y < f64::from(super::WINDOW.1), "{op} at y {y}");

        let painted = browser.eval_bool(&format!(
            "(() => {{
                {PIXELS}
                const wrong = colour(ink.wrong), box = chart.getBoundingClientRect();
                context.drawImage(chart, 0, 0);
                const near = painted({x} - box.left - 6, {y} - box.top - 1, 2, 3);
                return [0, 1, 2].every(part => Math.abs(near[part] - wrong[part]) < 40);
            }})()"
        ));
        assert!(painted, "the number of {op} is not painted at {x}, {y}");
    }
}
