//! What was seen of an event, for people.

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
    /// Whether all was as it should be.
    pub(crate) fn print(&self) -> bool {
        let Self { name, what, must, may, .. } = self;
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
        let fired = |alert: &&str| self.fired.iter().any(|it| it == alert);
        let mut wrong: Vec<_> =
            must.iter().filter(|it| !fired(it)).map(|it| format!("{it} did not fire")).collect();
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
        println!("{}", if wrong.is_empty() { "as it should be" } else { "WRONG:" });
        for wrong in &wrong {
            println!("  {wrong}");
        }
        wrong.is_empty()
    }

    fn said(&self, who: &str) -> impl Iterator<Item = (Duration, &str)> {
        self.lines.iter().filter_map(move |(at, line)| Some((*at, line.strip_prefix(who)?)))
    }

    /// Prints the first of the lines that say the same, and how many there are.
    fn print_once_each(&self, who: &str) {
        let mut seen: Vec<(&str, Duration, &str, usize)> = Vec::new();
        for (at, line) in self.said(who) {
            let gist = DETAILS.iter().filter_map(|it| line.find(it)).min();
            let gist = &line[..gist.unwrap_or(line.len())];
            match seen.iter_mut().find(|(known, ..)| *known == gist) {
                Some((.., times)) => *times += 1,
                None => seen.push((gist, at, line, 1)),
            }
        }
        for (_, at, line, times) in seen {
            println!("  {:>5.1} s {times:>4} x  {line}", at.as_secs_f64());
        }
    }
}
