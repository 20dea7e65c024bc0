//! Formats the observed effects of an event.

use std::time::Duration;

/// The limit on log lines in normal operation, over all instances. It excludes the lines for the
/// start and end of each leader's term.
const MAX_NORMAL_LOG_LINES: usize = 9;

/// The fields at which the lock-specific part of a log line starts.
const DETAILS: [&str; 5] = [" key=", " server=", ", operation=", ", key=", " token="];

pub(crate) struct Report {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) required_alerts: &'static [&'static str],
    pub(crate) allowed_alerts: &'static [&'static str],
    /// The instances' output, with each line's time since the start of the event.
    pub(crate) lines: Vec<(Duration, String)>,
    pub(crate) counted: Vec<String>,
    pub(crate) fired: Vec<String>,
}

impl Report {
    /// Prints the report, and returns whether the alerts and the log were as expected.
    pub(crate) fn print(&self) -> bool {
        let Self { name, description, .. } = self;
        println!("\n== {name}: {description}");
        for (prefix, heading) in [("client: ", "clients"), ("log: ", "log")] {
            println!("{heading}: {} lines", self.lines_with_prefix(prefix).count());
            self.print_grouped(prefix);
        }

        println!("metrics:");
        for counted in &self.counted {
            println!("  {counted}");
        }

        println!("alerts: {}", if self.fired.is_empty() { "none" } else { "" });
        for fired in &self.fired {
            println!("  {fired}");
        }

        let problems = self.find_problems();
        println!("{}", if problems.is_empty() { "as it should be" } else { "WRONG:" });
        for line in &problems {
            println!("  {line}");
        }
        problems.is_empty()
    }

    /// A line for each alert that is missing or unexpected, and for a log that is too long.
    fn find_problems(&self) -> Vec<String> {
        let Self { required_alerts, allowed_alerts, .. } = self;
        let fired = |alert: &&str| self.fired.iter().any(|name| name == alert);
        let mut problems: Vec<_> = required_alerts
            .iter()
            .filter(|alert| !fired(alert))
            .map(|alert| format!("{alert} did not fire"))
            .collect();

        let is_expected =
            |alert: &str| required_alerts.contains(&alert) || allowed_alerts.contains(&alert);
        let others = self.fired.iter().filter(|alert| !is_expected(alert));
        problems.extend(others.map(|alert| format!("{alert} fired")));

        if required_alerts.is_empty() {
            let (term_lines, others): (Vec<_>, Vec<_>) =
                self.lines_with_prefix("log: ").partition(|(_, line)| line.contains(" term="));
            if others.len() > MAX_NORMAL_LOG_LINES {
                problems.push(format!("more than {MAX_NORMAL_LOG_LINES} lines in the log"));
            }

            // One term began before the event.
            let terms = 1 + self.lines_with_prefix("client: leads").count();
            if term_lines.len() > 2 * terms {
                problems.push(format!("{} lines in the log for {terms} terms", term_lines.len()));
            }
        }

        problems
    }

    fn lines_with_prefix(&self, prefix: &str) -> impl Iterator<Item = (Duration, &str)> {
        self.lines.iter().filter_map(move |(at, line)| Some((*at, line.strip_prefix(prefix)?)))
    }

    /// Groups the lines by message, and prints each group's first line and size.
    fn print_grouped(&self, prefix: &str) {
        let mut groups: Vec<LineGroup<'_>> = Vec::new();
        for (at, line) in self.lines_with_prefix(prefix) {
            let details = DETAILS.iter().filter_map(|detail| line.find(detail)).min();
            let message = &line[..details.unwrap_or(line.len())];
            match groups.iter_mut().find(|group| group.message == message) {
                Some(group) => group.times += 1,
                None => groups.push(LineGroup { message, first: line, first_at: at, times: 1 }),
            }
        }

        for LineGroup { first, first_at, times, .. } in groups {
            println!("  {:>5.1} s {times:>4} x  {first}", first_at.as_secs_f64());
        }
    }
}

/// Lines that differ only in their details.
struct LineGroup<'a> {
    message: &'a str,
    first: &'a str,
    first_at: Duration,
    times: usize,
}
