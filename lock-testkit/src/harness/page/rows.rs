//! Turns the steps of a run into the rows of its table.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
    time::Duration,
};

use crate::escape::escape_controls;
use crate::harness::{
    explain::{Marks, Summary},
    faults::{describe, describes_traffic},
    repeats::Line,
    sim::{
        Author, CallOutcome, Content, FaultNote, Holdings, Operation, Origin, Rounding, Run, Step,
        describe_validity, quote_name,
    },
};

pub(super) struct Table {
    /// The clients that have a column.
    pub(super) clients: BTreeSet<u32>,
    pub(super) rows: Vec<Row>,
}

/// The column in which a step is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
    Server,
    Client(u32),
    Store,
}

/// What a row has to do with the failure.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    /// A panic, or an access without a valid lease that may have done harm.
    Wrong,
    Fault,
    /// Another access that the summary is about.
    Involved,
    Plain,
}

/// One step, with those that repeat it.
pub(super) struct Row {
    /// Its index among the rows.
    pub(super) number: usize,
    pub(super) at_ns: u64,
    pub(super) column: Column,
    pub(super) tone: Tone,
    /// The harness's text, whose backticks mark code.
    pub(super) words: String,
    /// The user's text, which follows the words as it is.
    pub(super) verbatim: String,
    /// The text of a link to it.
    pub(super) label: String,
    /// The line of code, if it is an access.
    pub(super) source: Option<String>,
    /// How often the step was repeated, and when last.
    pub(super) repeats: Option<(usize, Duration)>,
    /// The leases that an access relies on, or the one that the server grants or ends.
    pub(super) about: Vec<u32>,
    /// The lease that the server grants.
    pub(super) grant: Option<u32>,
    /// The state of the server and of each client after the step.
    pub(super) cells: Vec<Cell>,
}

pub(super) struct Cell {
    pub(super) leases: Vec<u32>,
    /// Whether a lasting fault affects the client.
    pub(super) is_struck: bool,
}

impl Row {
    fn new(column: Column, words: impl Into<String>) -> Self {
        let words = words.into();
        Self {
            number: 0,
            at_ns: 0,
            column,
            tone: Tone::Plain,
            label: words.clone(),
            words,
            verbatim: String::new(),
            source: None,
            repeats: None,
            about: Vec::new(),
            grant: None,
            cells: Vec::new(),
        }
    }

    /// The target of links to it.
    pub(super) fn id(&self) -> String {
        self.grant.map_or_else(|| format!("row{}", self.number), |lease| format!("lease{lease}"))
    }
}

impl Table {
    pub(super) fn of(
        run: &Run,
        summary: &Summary,
        rounding: &Rounding,
        lines: &[Line<'_>],
    ) -> Self {
        let mut builder = Builder::new(run, summary, rounding, lines);
        let mut rows = Vec::<Row>::new();
        let mut row_of_line = BTreeMap::new();

        for (index, line) in lines.iter().enumerate() {
            builder.holdings.apply(line.step);
            let Some(row) = builder.row(line) else { continue };

            let at_ns = line.at.at_ns;
            match line.repeats.and_then(|first| rows.get_mut(*row_of_line.get(&first)?)) {
                Some(Row { repeats, .. }) => {
                    *repeats =
                        Some((repeats.map_or(1, |(count, _)| count + 1), rounding.instant(at_ns)));
                }
                None => {
                    row_of_line.insert(index, rows.len());
                    rows.push(Row {
                        number: rows.len(),
                        at_ns,
                        cells: builder.cells(at_ns),
                        ..row
                    });
                }
            }
        }
        Self { clients: builder.clients, rows }
    }
}

struct Builder<'a> {
    run: &'a Run,
    summary: &'a Summary,
    rounding: &'a Rounding,
    marks: Marks<'a>,
    clients: BTreeSet<u32>,
    /// Whether an access may have changed the data after its lease had ended.
    has_late_write: bool,
    holdings: Holdings,
    /// The sender and the kind of each call so far, except those for the marks of jobs.
    calls: BTreeMap<u64, (u32, Operation)>,
    /// The notes of the faults that are still to come.
    upcoming: slice::Iter<'a, FaultNote>,
    /// The faults that have hit a client, except those whose end has a row.
    faults: Vec<&'a FaultNote>,
}

impl<'a> Builder<'a> {
    fn new(run: &'a Run, summary: &'a Summary, rounding: &'a Rounding, lines: &[Line<'_>]) -> Self {
        // A client that does nothing has no column.
        let active = lines.iter().filter_map(|line| match line.step {
            Step::Log { client, .. } | Step::Sends { client, .. } => Some(*client),
            Step::Panics { client } if *client > 0 => Some(*client),
            Step::AccessDropped { client, .. } | Step::AccessResponseLost { client, .. } => {
                Some(*client)
            }
            _ => None,
        });
        let is_late_write = |line: &Line<'_>| {
            matches!(line.step, Step::Access { lease: Some(_), live: false, .. })
                && !summary.unchanged.contains(&line.at.serial)
        };

        Self {
            run,
            summary,
            rounding,
            marks: Marks::of(run),
            clients: active.chain(run.faults.iter().filter_map(|note| note.client)).collect(),
            has_late_write: lines.iter().any(is_late_write),
            holdings: Holdings::default(),
            calls: BTreeMap::new(),
            upcoming: run.faults.iter(),
            faults: Vec::new(),
        }
    }

    fn cells(&self, at_ns: u64) -> Vec<Cell> {
        let server = Cell { leases: self.holdings.on_server(), is_struck: false };
        let clients = self.clients.iter().map(|client| {
            let strikes = |fault: &&FaultNote| fault.client == Some(*client) && at_ns < fault.to_ns;
            let leases = self.holdings.valid_for(*client, at_ns);
            Cell { leases, is_struck: self.faults.iter().any(strikes) }
        });
        [server].into_iter().chain(clients).collect()
    }

    /// The row of a step, if it has one.
    fn row(&mut self, line: &Line<'_>) -> Option<Row> {
        let row = self
            .lease_row(line.step)
            .or_else(|| self.call_row(line.step))
            .or_else(|| self.access_row(line))
            .or_else(|| self.fault_row(line))
            .or_else(|| process_row(line))?;

        let has_column = match row.column {
            Column::Client(client) => self.clients.contains(&client),
            Column::Server | Column::Store => true,
        };
        has_column.then_some(row)
    }

    fn lease_row(&self, step: &Step) -> Option<Row> {
        let (lease, column, words) = match step {
            Step::Granted { lease, client, keys, token, .. } => (
                lease,
                Column::Server,
                format!("grants lease {lease} on {keys} to client {client}, token {token}"),
            ),
            Step::Ended { lease, how } => (lease, Column::Server, format!("lease {lease} {how}")),
            Step::LeaseConfirmed { client, lease, until_ns } => {
                let words = describe_validity(*lease, self.rounding.instant(*until_ns));
                (lease, Column::Client(*client), words)
            }
            Step::Unconfirmed { client, lease } => {
                let words = format!("is told that lease {lease} is unconfirmed");
                (lease, Column::Client(*client), words)
            }
            Step::Parts { client, lease, how } => {
                (lease, Column::Client(*client), how.describe(*lease))
            }
            _ => return None,
        };

        let about = Vec::from_iter((column == Column::Server).then_some(*lease));
        let grant = matches!(step, Step::Granted { .. }).then_some(*lease);
        self.holdings.contains(*lease).then(|| Row { about, grant, ..Row::new(column, words) })
    }

    /// The row of a call to the lock server that failed.
    fn call_row(&mut self, step: &Step) -> Option<Row> {
        let (call, words) = match step {
            Step::Sends { client, call, operation, about, .. } => {
                if !self.marks.contains(&about.keys) {
                    self.calls.insert(*call, (*client, *operation));
                }
                return None;
            }
            Step::Receives {
                call,
                about,
                outcome: outcome @ (CallOutcome::Refused { .. } | CallOutcome::Failed { .. }),
                ..
            } => (call, format!("{about}: {outcome}")),
            Step::GivesUp { call, about, .. } => (call, format!("stops waiting for its {about}")),
            Step::Lost { call } => {
                (call, format!("a message of its {} is lost", self.calls.get(call)?.1.word()))
            }
            _ => return None,
        };
        Some(Row::new(Column::Client(self.calls.get(call)?.0), words))
    }

    fn access_row(&self, line: &Line<'_>) -> Option<Row> {
        let Step::Access { client, name, origin, held, live, panicked, .. } = line.step else {
            return None;
        };
        if let Origin { content: Content::Overhead(does), .. } = origin {
            return Some(Row::new(Column::Store, format!("the driver of client {client} {does}")));
        }

        let is_involved = self.summary.involved.contains(&line.at.serial);
        let may_write = !self.summary.unchanged.contains(&line.at.serial);
        // Reads, and accesses that may need no lock, must not distract from a late write.
        let is_late = !live && !held.is_empty();
        let is_suspect = if self.has_late_write {
            is_late && may_write
        } else {
            is_late || !live && (may_write || is_involved)
        };
        let tone = if *panicked || is_suspect {
            Tone::Wrong
        } else if is_involved {
            Tone::Involved
        } else {
            Tone::Plain
        };

        let data = line.data.as_deref().filter(|_| !panicked);
        Some(Row {
            tone,
            verbatim: data.map(|data| format!(": {}", escape_controls(data))).unwrap_or_default(),
            label: format!("client {client}'s {}", quote_name(name)),
            source: Some(origin.line()),
            about: held.clone(),
            ..Row::new(Column::Store, line.step.describe_access(None)?)
        })
    }

    fn fault_row(&mut self, line: &Line<'_>) -> Option<Row> {
        let text = || describe(self.run, line.step);
        match line.step {
            Step::Fault(words) => {
                // The run has a note for each of these steps, in the same order.
                let note = self.upcoming.next().filter(|note| note.words == *words);
                self.faults.extend(note);

                let column =
                    note.and_then(|note| note.client).map_or(Column::Server, Column::Client);
                let tone =
                    if describes_traffic(self.run, words) { Tone::Plain } else { Tone::Fault };
                Some(Row { tone, ..Row::new(column, text()) })
            }
            Step::FaultEnded(words) => {
                let ends_now =
                    |fault: &&FaultNote| fault.words == *words && fault.to_ns == line.at.at_ns;
                let client = self.faults.remove(self.faults.iter().position(ends_now)?).client?;
                Some(Row::new(Column::Client(client), text()))
            }
            Step::Storm { client, .. } => Some(Row::new(Column::Client(*client), text())),
            _ => None,
        }
    }
}

/// The row of any other step of a client's code.
fn process_row(line: &Line<'_>) -> Option<Row> {
    let (client, words) = match line.step {
        Step::AccessResponseLost { client, name } => {
            (client, format!("gets no response to its {}", quote_name(name)))
        }
        Step::AccessDropped { client, name } => {
            (client, format!("stops waiting for its {}", quote_name(name)))
        }
        Step::RequestDropped { client, .. } => (client, "a request is cancelled".to_owned()),
        Step::Log { client, words, author: Author::Harness } => (client, words.to_string()),
        Step::Log { client, words, author: Author::User } => {
            let row = Row::new(Column::Client(*client), "");
            return Some(Row { verbatim: words.to_string(), ..row });
        }
        Step::Starts { client, life: 1.., .. } => (client, "restarts".to_owned()),
        Step::Starts { client, .. } if line.at.at_ns > 0 => (client, "starts".to_owned()),
        Step::Stops { client } => (client, "the process ends".to_owned()),
        Step::Panics { client } => {
            let row = Row::new(Column::Client(*client), "panics");
            return Some(Row { tone: Tone::Wrong, label: line.step.to_string(), ..row });
        }
        _ => return None,
    };
    Some(Row::new(Column::Client(*client), words))
}
