//! The table in the README: a locker's rate over that of the bare commands.

use super::{Keys, TASKS, over_raw};
use crate::{Outcome, report::Report};

pub(crate) fn headline(report: &Report) -> Outcome<String> {
    let tasks = TASKS.map(|(tasks, _)| tasks.to_string()).join(" | ");
    let mut table = format!("| Tasks at once | {tasks} |\n|---|---|---|---|---|\n");
    for keys in [Keys::Fresh, Keys::Reused] {
        table += &format!("| {keys} keys |");
        for (tasks, _) in TASKS {
            let row = over_raw(tasks, keys);
            let ratio = report.figure(&row).ok_or_else(|| format!("`{row}` was not measured"))?;
            table += &format!(" {ratio:.2} |");
        }
        table += "\n";
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_readme_shows_the_figures_that_were_measured() -> Outcome<()> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let headline = headline(&Report::read(&root.join("docs/performance.json"))?)?;
        assert!(std::fs::read_to_string(root.join("README.md"))?.contains(&headline), "{headline}");
        Ok(())
    }
}
