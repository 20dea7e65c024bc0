//! Compares the four views of generated runs with what happened: the trace, the summary, the table
//! and the timeline.
//!
//! The service notes its own guards at each access. The complete trace must agree with those notes,
//! and then serves as the record for the other views.

mod record;
mod service;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use serde_json::Value;

use self::{
    record::{Access, Leases, Record, nanos, numbers},
    service::{BORROWER, Note, Notes, Setup},
};
use crate::searches::seeds;

struct Views {
    record: Record,
    notes: Notes,
    text: String,
    page: String,
}

#[test]
fn every_view_matches_the_record_without_faults() {
    let expected = ["was handed over", "holds leases", "without a lease", "has ended"];
    check_runs(Setup::Healthy, 16, &expected);
}

#[test]
fn every_view_matches_the_record_with_faults() {
    let expected = ["was handed over", "is unconfirmed", "the process of", "learns that"];
    check_runs(Setup::Faulty, 16, &expected);
}

/// On Redis, the record is made from the responses, so a fault can make it lag behind the server.
#[cfg(feature = "redis")]
#[test]
fn every_view_matches_the_record_on_redis_without_faults() {
    check_runs(Setup::HealthyRedis, 4, &["was handed over"]);
}

/// Checks generated runs, which together must have each of the `expected` steps.
fn check_runs(setup: Setup, runs: u64, expected: &[&str]) {
    let mut unseen = expected.to_vec();
    for seed in seeds(runs) {
        let (failure, notes) = service::run(seed, setup);
        let trace = failure.ran.run.trace.to_string();
        unseen.retain(|step| !trace.contains(step));

        let record = Record::of(&trace);
        let views = Views { record, notes, text: failure.to_string(), page: failure.html() };
        for (view, result) in [
            ("complete trace", views.check_record()),
            ("folded trace", views.check_folded_trace(&trace)),
            ("summary", views.check_summary()),
            ("table", views.check_table()),
            ("timeline", views.check_timeline()),
        ] {
            assert_eq!(result, Ok(()), "in the {view} of seed {seed}:\n{failure}");
        }
    }
    assert_eq!(unseen, [""; 0], "no run had these steps");
}

fn ensure(is_true: bool, problem: impl FnOnce() -> String) -> Result<(), String> {
    if is_true { Ok(()) } else { Err(problem()) }
}

/// The numbers that follow `word` in a text.
fn numbers_after(word: &str, text: &str) -> Leases {
    let starts_with_digit = |part: &&str| part.starts_with(|letter: char| letter.is_ascii_digit());
    text.split(word).skip(1).filter(starts_with_digit).map(|part| numbers(part)[0]).collect()
}

/// A line of the complete trace or of the report's.
struct TraceLine<'a> {
    at_ns: u64,
    words: &'a str,
    /// The deadline of a lease, which follows the words.
    until_ns: Option<u64>,
}

impl<'a> TraceLine<'a> {
    fn parse(line: &'a str) -> Self {
        let (time, words) = line.split_once(' ').unwrap();
        let (words, until_ns) = match words.split_once(" valid until ") {
            Some((words, until)) => (words, Some(nanos(until))),
            None => (words, None),
        };
        Self { at_ns: nanos(time), words, until_ns }
    }

    /// Whether this line is `exact`, with its times rounded down by less than a millisecond.
    fn is_rounded_from(&self, exact: &Self) -> bool {
        let is_near = |shown_ns, exact_ns| (shown_ns..shown_ns + 1_000_000).contains(&exact_ns);
        exact.words.starts_with(self.words)
            && is_near(self.at_ns, exact.at_ns)
            && is_near(self.until_ns.unwrap_or(0), exact.until_ns.unwrap_or(0))
    }
}

impl Views {
    fn executed(&self) -> impl Iterator<Item = (&Access, &Note)> {
        self.record.accesses.iter().zip(&self.notes.executed)
    }

    fn writes(&self) -> impl Iterator<Item = (&Access, &Note)> {
        self.executed().filter(|(_, note)| note.name != "poll")
    }

    /// The leases of its own guards that the server had ended before an access.
    fn ended(&self, (access, note): (&Access, &Note)) -> Leases {
        &self.record.leases_of(&note.guards) - &access.on_server
    }

    /// Each access names the leases of its own guards, and no valid guard is past its deadline. No
    /// client considers a lease valid that has expired.
    fn check_record(&self) -> Result<(), String> {
        ensure(self.record.overdue.is_empty(), || format!("{:?} expired", self.record.overdue))?;

        assert_eq!(self.record.accesses.len(), self.notes.executed.len());
        for (access, note) in self.executed() {
            let own = self.record.leases_of(&note.guards);
            let ended = self.ended((access, note));
            let named: Leases = numbers(&access.words).into_iter().skip(1).collect();

            let is_right = match (access.words.ends_with("has ended"), note.name) {
                (true, BORROWER) => named.is_disjoint(&access.on_server),
                (true, _) => named.is_subset(&ended),
                (false, BORROWER) => ended.is_empty() && named.is_superset(&own),
                (false, _) => ended.is_empty() && named == own,
            };
            let no_leases = Leases::new();
            let believed = access.valid.get(&access.client).unwrap_or(&no_leases);
            let is_covered = self.record.leases_of(&note.valid).is_subset(believed);
            ensure(is_right && is_covered, || format!("{access:?} is not {note:?}"))?;
        }
        Ok(())
    }

    /// The report's trace has only true lines, every write, and each write's current deadline.
    /// Its rounded times are in the order of the exact ones.
    fn check_folded_trace(&self, trace: &str) -> Result<(), String> {
        let (_, rest) = self.text.split_once("what happened:\n").unwrap();
        let lines = rest.lines().take_while(|line| !line.is_empty()).map(str::trim_start);

        let mut complete = trace.lines().map(TraceLine::parse);
        let mut previous = (0, 0);
        let mut deadlines = BTreeMap::new();
        let mut writes = self.writes().peekable();
        for line in lines.filter(|line| !line.starts_with('…') && !line.contains("traffic: ")) {
            let line = line.split(" (lock-testkit").next().unwrap();
            let shown = TraceLine::parse(line);
            let exact = complete.find(|exact| shown.is_rounded_from(exact));
            let exact = exact.ok_or_else(|| format!("{line} is made up"))?;

            let (shown_ns, exact_ns) = mem::replace(&mut previous, (shown.at_ns, exact.at_ns));
            let keeps_order = shown.at_ns.cmp(&shown_ns) == exact.at_ns.cmp(&exact_ns);
            ensure(keeps_order, || format!("the time of {line} hides the order"))?;

            deadlines.extend(numbers_after("lease ", shown.words).pop_first().zip(shown.until_ns));
            let is_here = |(write, _): &(&Access, _)| {
                line.ends_with(&format!("{}: {}", write.words, write.writes))
            };
            if let Some((_, note)) = writes.next_if(is_here) {
                let valid = self.record.leases_of(&note.valid);
                let is_in_time =
                    valid.iter().all(|lease| deadlines.get(lease) > Some(&shown.at_ns));
                ensure(is_in_time, || format!("{line} seems to be past its deadline"))?;
            }
        }
        ensure(writes.peek().is_none(), || format!("{:?} is missing", writes.peek()))
    }

    /// The list of accesses gives each its own leases, and calls only the late ones late.
    fn check_summary(&self) -> Result<(), String> {
        let (summary, _) = self.text.split_once("what happened:").unwrap();
        let list = summary.lines().skip_while(|line| !line.starts_with("Accesses in order"));
        let list = list.skip(1).take_while(|line| line.starts_with("  "));

        for line in list.filter(|line| !line.contains(BORROWER) && line.starts_with("  client")) {
            let (heading, entries) = line.split_once(": `").unwrap();
            let leases = numbers_after("lease ", heading);
            for entry in entries.split(", `") {
                let is_meant = |note: &Note| {
                    entry.starts_with(note.name)
                        && note.client == numbers::<u32>(heading)[0]
                        && self.record.leases_of(&note.guards) == leases
                };
                ensure(self.notes.started.iter().any(is_meant), || format!("none is {line}"))?;

                let mut meant = self.executed().filter(|(_, note)| is_meant(note)).peekable();
                let is_late = entry.contains("had ended");
                let is_right = meant.peek().is_none() && !is_late
                    || entry.contains("never sent")
                    || meant.any(|access| self.ended(access).is_empty() != is_late);
                ensure(is_right, || format!("wrong about lateness: {line}"))?;
            }
        }

        let has_late_write = self.writes().any(|write| !self.ended(write).is_empty());
        let says_so = summary.contains(" reached the store ") && summary.contains("had ended");
        ensure(says_so || !has_late_write, || "no write is called late".to_owned())
    }

    /// The row of each write has the stripes of the server's and the clients' leases.
    fn check_table(&self) -> Result<(), String> {
        let heading = self.page.lines().find(|line| line.contains("<thead>")).unwrap();
        let clients = numbers_after("<th>client ", heading);

        for (write, note) in self.writes() {
            let words = write.words.strip_prefix("store executes `").unwrap();
            let words = words.replacen('`', "</code>", 1);
            let cell = format!("<code>{words}: {}<small>", write.writes);
            let row = self.page.lines().find(|row| row.starts_with("<tr") && row.contains(&cell));
            let row = row.ok_or_else(|| format!("{cell} has no row"))?;

            let cells = row.split("<td").skip(1);
            let stripes = cells.map(|cell| numbers_after("title=\"lease ", cell));
            let valid = clients.iter().map(|client| write.valid.get(client).cloned());
            let expected = [Some(write.on_server.clone())].into_iter().chain(valid).chain([None]);
            ensure(stripes.eq(expected.map(Option::unwrap_or_default)), || {
                format!("{row} is not {write:?}")
            })?;

            let is_red = row.contains("class=\"wrong\"");
            let is_late = !self.ended((write, note)).is_empty();
            let is_decided = !note.guards.is_empty() && note.name != BORROWER;
            ensure(!is_decided || is_red == is_late, || format!("wrong colour: {row}"))?;
        }
        Ok(())
    }

    /// Each lease ends in the hatched part of its bar, and is valid only in the solid part.
    fn check_timeline(&self) -> Result<(), String> {
        let (_, data) = self.page.split_once("id=\"data\">").unwrap();
        let data: Value = serde_json::from_str(data.split_once("</script>").unwrap().0).unwrap();

        let mut drawn = BTreeSet::new();
        for bar in data["leases"].as_array().unwrap() {
            let field = |name: &str| bar[name].as_u64().unwrap();
            let guard = (bar["key"].as_str().unwrap().to_owned(), field("token"));
            if guard.0.starts_with("job:") {
                continue;
            }

            let number = *self.record.leases_of(std::slice::from_ref(&guard)).first().unwrap();
            let lease = &self.record.leases[&number];
            if let Some((end_ns, how)) = &lease.end {
                // The timeline shows what the clients saw, and they don't see a duplicate renew.
                let is_within = field("surely_ns") <= *end_ns
                    && (*end_ns <= field("possibly_ns") || self.text.contains("duplicate"));
                let is_handover = (how == "was handed over") == (bar["end"] == "handed_over");
                ensure(is_within && is_handover, || format!("{bar} is not {lease:?}"))?;
            }

            let mut uses = self.executed().filter(|(_, note)| note.valid.contains(&guard));
            let is_solid = uses.all(|(access, _)| access.at_ns <= field("surely_ns"));
            ensure(is_solid, || format!("{bar} ends before an access"))?;
            drawn.insert(guard);
        }

        let mut guards = self.notes.started.iter().flat_map(|note| &note.guards);
        ensure(guards.all(|guard| drawn.contains(guard)), || "a bar is missing".to_owned())
    }
}
