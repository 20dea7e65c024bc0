//! The fixed plans. They keep what the search has found, or seldom finds, whatever it draws later.

use crate::case::Case;

/// Paragraphs that begin with `plan NAME, seed N`. The seed draws the servers and the programs.
const PLANS: &str = include_str!("../plans");

/// Runs each plan, and prints those that fail.
pub(crate) fn pass() -> bool {
    let paragraphs = PLANS.split("\nplan ").skip(1);
    let failures = paragraphs.filter_map(|paragraph| run(paragraph).err());
    failures.inspect(|failure| println!("plan {failure}")).count() == 0
}

fn run(paragraph: &str) -> Result<(), String> {
    let (title, plan) = paragraph.split_once('\n').unwrap_or((paragraph, ""));
    let seed = title.split_once(", seed ").and_then(|(_, seed)| seed.parse().ok());
    let case = Case::draw(seed.ok_or_else(|| format!("{title}: it has no seed"))?);
    let case = match plan.trim() {
        "" => case,
        lines => case.under(lines.parse().map_err(|error| format!("{title}: {error}"))?),
    };
    let run = case.run(&case.attempt(), None);
    run.finding().map_or(Ok(()), |finding| Err(format!("{title}: {finding}")))
}
