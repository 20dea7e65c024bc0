//! Reads from a driver's messages to PostgreSQL which statements they run.

use std::collections::BTreeMap;

use crate::harness::sim::Content;

/// How many characters of an access's statements a report shows.
const SHOWN: usize = 80;

/// The statements of one session.
#[derive(Default)]
pub(super) struct Statements {
    /// The start of each prepared statement, by its name.
    prepared: BTreeMap<Vec<u8>, String>,
    /// The same for each portal, which is a statement with its parameters.
    portals: BTreeMap<Vec<u8>, String>,
    /// Whether a transaction is open. To prepare a statement can then take its snapshot.
    pub(super) in_transaction: bool,
}

impl Statements {
    /// What one round trip does. Each of its messages is a kind and a body.
    pub(super) fn content(&mut self, messages: &[(u8, &[u8])]) -> Content {
        let mut executed = Vec::new();
        let mut parsed = None;
        for (kind, body) in messages {
            let mut strings = body.split(|byte| *byte == 0);
            let first = strings.next().unwrap_or_default();
            let second = strings.next().unwrap_or_default();

            match kind {
                b'p' => return Content::LOGIN,
                b'Q' => executed.push(start_of(first)),
                b'P' => {
                    let statement = parsed.insert(start_of(second));
                    self.prepared.insert(first.to_vec(), statement.clone());
                }
                b'B' => {
                    // A statement that SQL's `PREPARE` has made is known only by its name.
                    let statement = self.prepared.get(second).cloned();
                    self.portals
                        .insert(first.to_vec(), statement.unwrap_or_else(|| start_of(second)));
                }
                b'E' => {
                    let statement = self.portals.get(first).cloned();
                    executed.push(statement.unwrap_or_else(|| start_of(first)));
                }
                _ => {}
            }
        }

        if !executed.is_empty() {
            return Content::Statement(start_of(executed.join("; ").as_bytes()).into());
        }
        match parsed {
            Some(statement) if self.in_transaction => {
                Content::Statement(format!("(prepare) {statement}").into())
            }
            Some(_) => Content::Overhead("prepares a statement"),
            None => Content::Overhead("closes a statement"),
        }
    }
}

/// The first characters of a statement, on one line.
fn start_of(statement: &[u8]) -> String {
    let statement = String::from_utf8_lossy(statement);
    let line = statement.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}
