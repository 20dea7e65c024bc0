//! Formats the observed effects of an event.

use std::time::Duration;

/// How many lines the log of an ordinary day may have, over all instances. The beginning and the
/// end of each leader's term have a line besides.
const FEW: usize = 9;

/// From these texts on, a line differs from lock to lock.
const DETAILS: [&str; 5] = [" key=", " server=", ", operation=", ", key=", " token="];

pub(crate) struct Report {
    pub(crate) name: &'static str,
    pub(crate) what: &'static str,
    /// The alerts that have to fire, and those that may.
    pub(crate) must: &'static [&'static str],
    pub(crate) may: &'static [&'static str],
    /// What the instances said, and how long after the event began.
    pub(crate) lines: Vec<(Duration, String)>,
    pub(crate) counted: Vec<String>,
    pub(crate) fired: Vec<String>,
}

impl Report {
    /// Prints the report, and returns whether all was as it should be.
    pub(crate) fn print(&self) -> bool {
        let Self { name, what, .. } = self;
        println!("\n== {name}: {what}");
        for (who, heading) in [("client: ", "clients"), ("log: ", "log")] {
            println!("{heading}: {} lines", self.said(who).count());
            self.print_once_each(who);
        }

        println!("metrics:");
        for counted in &self.counted {
            println!("  {counted}");
        }

        println!("alerts: {}", if self.fired.is_empty() { "none" } else { "" });
        for fired in &self.fired {
            println!("  {fired}");
        }

        let wrong = self.what_is_wrong();
        println!("{}", if wrong.is_empty() { "as it should be" } else { "WRONG:" });
        for line in &wrong {
            println!("  {line}");
        }
        wrong.is_empty()
    }

    /// A line for each alert that is missing or unexpected, and for a log that is too long.
    fn what_is_wrong(&self) -> Vec<String> {
        let Self { must, may, .. } = self;
        let fired = |alert: &&str| self.fired.iter().any(|name| name == alert);
        let mut wrong: Vec<_> = must
            .iter()
            .filter(|alert| !fired(alert))
            .map(|alert| format!("{alert} did not fire"))
            .collect();

        let known = |alert: &str| must.contains(&alert) || may.contains(&alert);
        let others = self.fired.iter().filter(|alert| !known(alert));
        wrong.extend(others.map(|alert| format!("{alert} fired")));

        if must.is_empty() {
            let (of_terms, others): (Vec<_>, Vec<_>) =
                self.said("log: ").partition(|(_, line)| line.contains(" term="));
            if others.len() > FEW {
                wrong.push(format!("more than {FEW} lines in the log"));
            }

            // One term began before the event.
            let terms = 1 + self.said("client: leads").count();
            if of_terms.len() > 2 * terms {
                wrong.push(format!("{} lines in the log for {terms} terms", of_terms.len()));
            }
        }

        wrong
    }

    fn said(&self, who: &str) -> impl Iterator<Item = (Duration, &str)> {
        self.lines.iter().filter_map(move |(at, line)| Some((*at, line.strip_prefix(who)?)))
    }

    /// Prints the first of the lines that say the same, and how many there are.
    fn print_once_each(&self, who: &str) {
        let mut groups: Vec<Alike<'_>> = Vec::new();
        for (at, line) in self.said(who) {
            let details = DETAILS.iter().filter_map(|detail| line.find(detail)).min();
            let gist = &line[..details.unwrap_or(line.len())];
            match groups.iter_mut().find(|group| group.gist == gist) {
                Some(group) => group.times += 1,
                None => groups.push(Alike { gist, first: line, first_at: at, times: 1 }),
            }
        }

        for Alike { first, first_at, times, .. } in groups {
            println!("  {:>5.1} s {times:>4} x  {first}", first_at.as_secs_f64());
        }
    }
}

/// Lines that differ only in their details.
struct Alike<'a> {
    gist: &'a str,
    first: &'a str,
    first_at: Duration,
    times: usize,
}
