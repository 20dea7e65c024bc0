//! A run as a table. Time runs down, and there are columns for the lock server, each client and the
//! store.

use std::{collections::BTreeMap, fmt::Write as _, sync::Arc, time::Duration};

use crate::{
    report::escape,
    sim::{FaultNote, Operation, Run, Said, Step},
};

/// How many steps are shown at most. The report as text has them all.
const MOST: usize = 1_000;

/// How many colours there are for leases. They repeat after that.
const COLOURS: u32 = 6;

#[derive(Default)]
struct Client {
    /// The lease in which the client believes, and until when.
    lease: Option<(u32, u64)>,
    /// The faults that the client is under.
    faults: Vec<Arc<str>>,
}

#[derive(Default)]
struct Table {
    clients: BTreeMap<u32, Client>,
    /// The leases that the server has now.
    live: Vec<u32>,
    calls: BTreeMap<u64, (u32, Operation)>,
    rows: String,
    /// How many rows the table would have without the limit [`MOST`].
    total: usize,
    last_ns: Option<u64>,
}

/// The column in which a step is shown.
#[derive(Clone, Copy, PartialEq)]
enum Column {
    Server,
    Client(u32),
    Store { wrong: bool },
}

/// The table of a run, as HTML.
pub(super) fn table(run: &Run) -> String {
    let mut table = Table::default();
    for (_, step) in run.trace.steps() {
        // A client without operations has no column.
        if let Step::Words { client, .. } = step {
            table.clients.entry(*client).or_default();
        }
    }
    let mut faults = run.faults.iter();
    for (at_ns, step) in run.trace.steps() {
        table.add_step(at_ns, step, &mut faults);
    }
    let clients: String =
        table.clients.keys().map(|client| format!("<th>client {client}</th>")).collect();
    let left = table.total.saturating_sub(MOST);
    let rest = if left > 0 {
        format!("<p>{left} more steps are in the report as text.</p>")
    } else {
        String::new()
    };
    format!(
        "<table id=\"steps\"><thead><tr><th>time</th><th>lock server</th>{clients}<th>store</th></tr></thead>\n<tbody>\n{}</tbody></table>\n{rest}",
        table.rows
    )
}

impl Table {
    fn add_step(&mut self, at_ns: u64, step: &Step, faults: &mut std::slice::Iter<'_, FaultNote>) {
        match step {
            Step::Granted { lease, client, keys, token, .. } => {
                self.live.push(*lease);
                let words = format!("lease {lease} on {keys} to client {client}, token {token}");
                self.row(at_ns, Column::Server, &words);
            }
            Step::Ended { lease, how } => {
                self.row(at_ns, Column::Server, &format!("lease {lease} {how}"));
                self.live.retain(|live| live != lease);
            }
            Step::Believes { client, lease, until_ns } => {
                self.client(*client).lease = Some((*lease, *until_ns));
                let until = Duration::from_nanos(*until_ns);
                self.row(
                    at_ns,
                    Column::Client(*client),
                    &format!("has lease {lease} until {until:?}"),
                );
            }
            Step::Sends { client, call, operation, .. } => {
                self.calls.insert(*call, (*client, *operation));
                if *operation == Operation::Release && self.client(*client).lease.take().is_some() {
                    self.row(at_ns, Column::Client(*client), "gives its lease back");
                }
            }
            Step::Hears {
                client,
                about,
                said: said @ (Said::Refused { .. } | Said::Failed(_)),
                ..
            } => {
                self.row(at_ns, Column::Client(*client), &format!("{about}: {said}"));
            }
            Step::GivesUp { client, about, .. } => {
                self.row(at_ns, Column::Client(*client), &format!("gives up on its {about}"));
            }
            Step::Lost { call } => {
                if let Some((client, operation)) = self.calls.get(call).copied() {
                    let words = format!("a message of its {} is lost", operation.word());
                    self.row(at_ns, Column::Client(client), &words);
                }
            }
            Step::Does { client, name, lease, live, shows, .. } => {
                let under = match lease {
                    Some(lease) if *live => format!("lease {lease}"),
                    Some(lease) => format!("lease {lease}, which is over"),
                    None => "no lease".to_owned(),
                };
                let shows = shows.as_ref().map_or_else(String::new, |shows| format!(": {shows}"));
                let words = format!("{name} of client {client}, {under}{shows}");
                self.row(at_ns, Column::Store { wrong: !live }, &words);
            }
            Step::Unheard { client, name } => {
                self.row(at_ns, Column::Client(*client), &format!("hears nothing of its {name}"));
            }
            Step::Abandons { client, name } => {
                self.row(at_ns, Column::Client(*client), &format!("stops waiting for its {name}"));
            }
            Step::HangsUp { client } => {
                self.row(at_ns, Column::Client(*client), "drops a request: its caller hangs up");
            }
            Step::Words { client, words } => self.row(at_ns, Column::Client(*client), words),
            Step::Begins { client, life, .. } if *life > 0 => {
                self.row(at_ns, Column::Client(*client), "begins again");
            }
            Step::Fault(words) => {
                // `faults` has a note for each of these steps, in the same order.
                let struck =
                    faults.next().filter(|note| note.words == *words).and_then(|note| note.client);
                if let Some(client) = struck {
                    self.client(client).faults.push(Arc::clone(words));
                }
                let column = struck.map_or(Column::Server, Column::Client);
                self.row(at_ns, column, &format!("fault: {words}"));
            }
            Step::Over(words) => {
                for (number, client) in &mut self.clients {
                    if let Some(place) = client.faults.iter().position(|fault| fault == words) {
                        client.faults.remove(place);
                        let column = Column::Client(*number);
                        return self.row(at_ns, column, "goes on");
                    }
                }
            }
            _ => {}
        }
    }

    fn client(&mut self, client: u32) -> &mut Client {
        self.clients.entry(client).or_default()
    }

    /// Adds a row for one step. The other cells show the leases of that instant.
    fn row(&mut self, at_ns: u64, column: Column, words: &str) {
        self.total += 1;
        if self.total > MOST {
            return;
        }
        let time = if self.last_ns.replace(at_ns) == Some(at_ns) {
            String::new()
        } else {
            format!("{:?}", Duration::from_nanos(at_ns))
        };
        let words = escape(words);
        let cell = |here: bool, classes: &str| {
            format!("<td class=\"{classes}\">{}</td>", if here { &*words } else { "" })
        };
        let mut row = format!(
            "<tr><th>{time}</th>{}",
            cell(column == Column::Server, &colour(self.live.last().copied(), false))
        );
        for (number, client) in &self.clients {
            let lease =
                client.lease.filter(|(_, until_ns)| at_ns < *until_ns).map(|(lease, _)| lease);
            row +=
                &cell(column == Column::Client(*number), &colour(lease, !client.faults.is_empty()));
        }
        let (here, wrong) =
            if let Column::Store { wrong } = column { (true, wrong) } else { (false, false) };
        row += &cell(here, if wrong { "wrong" } else { "" });
        // Writing to a string can't fail.
        let _written = writeln!(self.rows, "{row}</tr>");
    }
}

/// The CSS classes of a cell: the colour of a lease, and a pattern for a client that is struck by a
/// fault.
fn colour(lease: Option<u32>, struck: bool) -> String {
    let lease = lease
        .map_or_else(String::new, |lease| format!("lease l{}", lease.saturating_sub(1) % COLOURS));
    format!("{lease}{}", if struck { " struck" } else { "" })
}
