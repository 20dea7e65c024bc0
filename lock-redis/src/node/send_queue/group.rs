//! Several acquires and releases as one call of `group.lua`, which decides each of them for itself.

use leasehold::{Result, Timestamp};
use redis::Value;

use super::operation::Operation;
use crate::{
    args::{Record, micros, push_number},
    connection::Connection,
    error::unexpected_reply,
    reply,
    scripts::Op,
};

/// Sends these operations, of which the releases must come first.
pub(super) async fn send(
    operations: &[Operation],
    op: Op,
    connection: &Connection,
    now: Timestamp,
) -> Result<Value> {
    let epoch = connection.epoch();
    let head = epoch.record_head();
    let mut keys = Vec::with_capacity(operations.len());
    // One argument of each operation is written now, and ends here.
    let mut text = String::with_capacity(operations.len() * 224);
    let mut ends = Vec::with_capacity(operations.len());
    for operation in operations {
        match operation {
            Operation::Release(release, _) => {
                keys.push(release.record.name());
                match &release.record {
                    Record::AsGranted(lease) => lease.push_record(&mut text, head),
                    Record::Named(_) => release.push_id(&mut text),
                }
            }
            Operation::Acquire(acquiring, _) => {
                keys.push(acquiring.args.record());
                push_number(&mut text, micros(acquiring.args.request.ttl().get()));
                if let Some(ticket) = &acquiring.ticket {
                    text.push(' ');
                    ticket.push(&mut text, now);
                }
            }
            Operation::Script(..) => {}
        }
        ends.push(text.len());
    }
    let (mut args, mut begin) = (Vec::with_capacity(1 + 2 * operations.len()), 0);
    args.push(head.as_bytes());
    for (operation, end) in operations.iter().zip(ends) {
        args.push(&text.as_bytes()[std::mem::replace(&mut begin, end)..end]);
        if let Operation::Acquire(acquiring, _) = operation {
            args.push(acquiring.args.claim().as_bytes());
        }
    }
    connection.run(op, &keys, &args).await
}

/// What the script has answered to each operation.
pub(super) struct Answers<'a> {
    /// The usual answer: the server's time.
    now: Value,
    /// By turns the number of an operation, and its other answer.
    others: &'a [Value],
}

impl<'a> Answers<'a> {
    pub(super) fn read(answer: &'a Value) -> Result<Self> {
        let (now, others) = match answer {
            Value::Array(parts) => parts.split_first().unwrap_or((&Value::Nil, &[])),
            now => (now, [].as_slice()),
        };
        match reply::number(now).and_then(|now| i64::try_from(now).ok()) {
            Some(now) if others.len() % 2 == 0 => Ok(Self { now: Value::Int(now), others }),
            _ => Err(unexpected_reply(answer)),
        }
    }

    /// The answer to the operation with this number, which counts from 1. Call it for each in turn.
    /// `None` if the script did nothing, and the operation needs one of its own.
    pub(super) fn of(&mut self, number: u64) -> Option<&Value> {
        match self.others {
            [its, answer, rest @ ..] if reply::number(its) == Some(number) => {
                self.others = rest;
                (*answer != Value::Nil).then_some(answer)
            }
            _ => Some(&self.now),
        }
    }
}
