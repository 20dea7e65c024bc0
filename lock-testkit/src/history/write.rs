//! Serializes a history as JSON Lines.

use std::io::Write;
use std::sync::Arc;

use super::event::{Event, EventKind};
use super::line::{Header, Line};
use super::{FORMAT_VERSION, History, HistoryError};

impl History {
    /// Writes the history in the JSON Lines format: a header, and then one line per event.
    ///
    /// # Errors
    /// [`HistoryError::Io`] if writing fails.
    pub fn write_to(&self, mut output: impl Write) -> Result<(), HistoryError> {
        let process = self.process().map(str::to_owned);
        let header = Header { leasehold_history: FORMAT_VERSION, process, note: None };
        write_line(&mut output, &header)?;

        for event in self.ordered_events() {
            write_line(&mut output, &line_of(&event))?;
        }
        Ok(())
    }
}

fn write_line(output: &mut impl Write, value: &impl serde::Serialize) -> Result<(), HistoryError> {
    serde_json::to_writer(&mut *output, value).map_err(std::io::Error::from)?;
    output.write_all(b"\n")?;
    Ok(())
}

fn line_of(event: &Event<'_>) -> Line {
    let op = event.op;
    let line = Line { t: event.stamp.at_ns, op: op.id.0, ..Line::default() };
    match event.kind {
        EventKind::Invoked => {
            Line { client: Some(Arc::clone(&op.client)), invoke: Some(op.call.clone()), ..line }
        }
        EventKind::Enqueued => Line { enqueued: true, ..line },
        EventKind::Returned(outcome) => Line { returned: Some(outcome.clone()), ..line },
        EventKind::Settled => Line { settled: true, ..line },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Call, HistoryBuilder, LeaseRequest, LeaseView, Mode, Outcome};

    fn sample() -> History {
        let mut builder = HistoryBuilder::for_process("p1");
        let mut request = LeaseRequest::exclusive("c1.1", "a", 10);
        request.keys.push("b".into());
        request.mode = Mode::Shared { limit: Some(3) };
        request.permits = 2;

        let acquire = builder
            .invoke(0, "c1", Call::Acquire { request: request.clone(), deadline_ns: 50 })
            .unwrap();
        let inspect = builder.invoke(1, "c2", Call::Inspect { key: "a".into() }).unwrap();
        builder.enqueued(2, acquire).unwrap();

        let view = LeaseView { token: 4, mode: Some(Mode::Exclusive), remaining_ns: Some(3) };
        builder
            .returned(3, inspect, Outcome::State { leases: vec![view], waiters: Some(1) })
            .unwrap();
        builder.returned(3, acquire, Outcome::unknown()).unwrap();
        builder.settled(9, acquire).unwrap();

        builder.invoke(9, "c2", Call::Revoke { key: "b".into() }).unwrap();
        builder.finish()
    }

    #[test]
    fn history_round_trips_through_text() {
        let history = sample();
        let mut text = Vec::new();
        history.write_to(&mut text).unwrap();

        assert_eq!(History::read_from(text.as_slice()).unwrap(), history);
    }

    #[test]
    fn read_error_names_line_and_column() {
        let cases = [
            ("", "line 1, column 1: the header line is missing"),
            ("{\"leasehold_history\":7}", "line 1, column 2: format version 7, this reads 1"),
            ("{\"leasehold_history\":1}\n\n{\"t\":0,\"op\":x}", "line 3, column 13"),
            (
                "{\"leasehold_history\":1}\n{\"t\":0,\"op\":3,\"return\":\"released\"}",
                "line 2, column 8: operation 3 was never invoked",
            ),
            (
                "{\"leasehold_history\":1}\n{\"t\":0,\"op\":3}",
                "line 2, column 1: a line has exactly one of",
            ),
        ];

        for (text, expected) in cases {
            let error = History::read_from(text.as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
