//! Parses a history from JSON Lines, with size limits and error positions.

use std::collections::BTreeMap;
use std::io::{BufRead, Read as _};
use std::sync::Arc;

use leasehold::__internal::Excerpt;

use super::line::{Event, Header, Line};
use super::{Call, FORMAT_VERSION, History, HistoryBuilder, HistoryError, OpId};
use crate::{bom::strip_bom, escape::escape_controls};

/// The maximum size of a history, which is enough for millions of operations.
const MAX_MIB: u64 = 2_048;
/// The maximum length of a line.
const MAX_LINE_MIB: u64 = 16;

impl History {
    /// Reads a history in the JSON Lines format. Blank lines and a leading byte-order mark are
    /// skipped.
    ///
    /// # Errors
    /// [`HistoryError::Syntax`] with line and column if the text is not such a history, its
    /// events contradict each other, it is larger than 2 GiB, or a line is longer than 16 MiB;
    /// [`HistoryError::Io`] if reading fails.
    pub fn read_from(input: impl BufRead) -> Result<Self, HistoryError> {
        Self::read_at_most(input, MAX_MIB)
    }

    fn read_at_most(input: impl BufRead, max_mib: u64) -> Result<Self, HistoryError> {
        // Reading one byte beyond each limit shows whether the input exceeds it.
        let mut input = input.take((max_mib << 20) + 1);
        let mut reader = Reader::default();
        let mut line = String::new();

        for line_number in 1.. {
            line.clear();
            let bytes = input.by_ref().take((MAX_LINE_MIB << 20) + 1).read_line(&mut line)?;
            if bytes as u64 > MAX_LINE_MIB << 20 {
                return Err(too_large(line_number, "the line", MAX_LINE_MIB));
            } else if input.limit() == 0 {
                return Err(too_large(line_number, "the history", max_mib));
            } else if bytes == 0 {
                break;
            }

            let text = if line_number == 1 { strip_bom(&line) } else { &line };
            reader.read_line(line_number, text.trim_end_matches(['\r', '\n']))?;
        }

        match reader.builder {
            Some(builder) => Ok(builder.finish()),
            None => Err(HistoryError::Syntax {
                line: 1,
                column: 1,
                message: "the header line is missing".to_owned(),
            }),
        }
    }
}

/// The state of the parser between lines.
#[derive(Default)]
struct Reader {
    /// `None` until the header has been read.
    builder: Option<HistoryBuilder>,
    /// Maps the operation numbers in the file to ids in the history.
    op_ids: BTreeMap<usize, OpId>,
    /// The names of clients, leases and keys read so far.
    names: BTreeMap<Arc<str>, Arc<str>>,
}

impl Reader {
    fn read_line(&mut self, line_number: usize, text: &str) -> Result<(), HistoryError> {
        if text.trim().is_empty() {
            return Ok(());
        }

        if self.builder.is_some() {
            self.read_event(line_number, text)
        } else {
            self.builder = Some(parse_header(line_number, text)?);
            Ok(())
        }
    }

    fn read_event(&mut self, line_number: usize, text: &str) -> Result<(), HistoryError> {
        let line: Line = parse(line_number, text)?;
        let at_ns = line.t;
        let op = line.op;
        let column = column_of(text, "\"op\"");
        let event = line.into_event().map_err(|message| syntax_error(line_number, 1, message))?;
        let with_position = |error: HistoryError| error.at_line(line_number, column);

        if let Event::Invoke(client, call) = event {
            if self.op_ids.contains_key(&op) {
                return Err(syntax_error(
                    line_number,
                    column,
                    format!("operation {op} is invoked twice"),
                ));
            }

            let client = self.intern(client);
            let call = self.intern_call(call);
            let builder = self.builder.get_or_insert_default();
            self.op_ids.insert(op, builder.invoke(at_ns, client, call).map_err(with_position)?);
            return Ok(());
        }

        let Some(&id) = self.op_ids.get(&op) else {
            return Err(syntax_error(
                line_number,
                column,
                format!("operation {op} was never invoked"),
            ));
        };
        let builder = self.builder.get_or_insert_default();
        match event {
            Event::Enqueued => builder.enqueued(at_ns, id),
            Event::Returned(outcome) => builder.returned(at_ns, id, outcome),
            Event::Settled | Event::Invoke(..) => builder.settled(at_ns, id),
        }
        .map_err(|error| renumber(error, id, op))
        .map_err(with_position)
    }

    /// Returns the first copy of this name that was read, so that each name is allocated only once.
    fn intern(&mut self, name: Arc<str>) -> Arc<str> {
        Arc::clone(self.names.entry(Arc::clone(&name)).or_insert(name))
    }

    fn intern_call(&mut self, mut call: Call) -> Call {
        match &mut call {
            Call::TryAcquire(request) | Call::Acquire { request, .. } => {
                request.lease = self.intern(Arc::clone(&request.lease));
                for key in &mut request.keys {
                    *key = self.intern(Arc::clone(key));
                }
            }
            Call::Extend { lease, key, .. }
            | Call::Downgrade { lease, key }
            | Call::Release { lease, key } => {
                *lease = self.intern(Arc::clone(lease));
                *key = self.intern(Arc::clone(key));
            }
            Call::Inspect { key } | Call::Revoke { key } | Call::RevokeLease { key, .. } => {
                *key = self.intern(Arc::clone(key));
            }
        }
        call
    }
}

/// Rewrites an error to use the operation's number in the file, instead of its id.
fn renumber(error: HistoryError, id: OpId, op: usize) -> HistoryError {
    match error {
        HistoryError::Contradiction(message) => HistoryError::Contradiction(
            message.replace(&format!("operation {} ", id.0), &format!("operation {op} ")),
        ),
        other @ (HistoryError::Syntax { .. } | HistoryError::Io(_)) => other,
    }
}

fn parse_header(line_number: usize, text: &str) -> Result<HistoryBuilder, HistoryError> {
    let header: Header = parse(line_number, text)?;
    if header.leasehold_history != FORMAT_VERSION {
        let version = header.leasehold_history;
        let message = format!("format version {version}, this reads {FORMAT_VERSION}");
        return Err(syntax_error(line_number, column_of(text, "\"leasehold_history\""), message));
    }

    Ok(header.process.map_or_else(HistoryBuilder::new, HistoryBuilder::for_process))
}

fn parse<'a, T: serde::Deserialize<'a>>(
    line_number: usize,
    text: &'a str,
) -> Result<T, HistoryError> {
    serde_json::from_str(text).map_err(|error| {
        // serde_json sees one line at a time, so the position in its message would be wrong.
        let message = error.to_string();
        let message = message.rsplit_once(" at line ").map_or(&*message, |(message, _)| message);
        let message = escape_controls(message);

        // The message quotes what was found, and then says what was expected.
        let (found, expected) = message.split_at(message.rfind(", expected ").unwrap_or(0));
        let message = format!("{}{}", Excerpt(found), Excerpt(expected));
        syntax_error(line_number, error.column().max(1), message)
    })
}

fn syntax_error(line: usize, column: usize, message: String) -> HistoryError {
    HistoryError::Syntax { line, column, message }
}

fn too_large(line: usize, what: &str, max_mib: u64) -> HistoryError {
    syntax_error(line, 1, format!("{what} is larger than the limit of {max_mib} MiB"))
}

/// Returns the column at which `field` starts, counting from 1.
fn column_of(text: &str, field: &str) -> usize {
    text.find(field).map_or(1, |offset| offset + 1)
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, repeat};

    use super::History;

    #[test]
    fn read_rejects_endless_input_and_names_the_limit() {
        let error = History::read_from(BufReader::new(repeat(0))).unwrap_err().to_string();
        assert_eq!(error, "line 1, column 1: the line is larger than the limit of 16 MiB");

        let error =
            History::read_at_most(BufReader::new(repeat(b'\n')), 1).unwrap_err().to_string();
        assert!(error.contains("the history is larger than the limit of 1 MiB"), "{error}");
    }
}
