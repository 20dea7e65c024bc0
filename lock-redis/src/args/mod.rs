//! Encodes acquires and releases as arguments of the scripts. This file has the encoders for single
//! values.
//!
//! Every lock passes through here, so the `push_*` functions append to one buffer instead of
//! allocating.

mod acquire;
mod dispatch;
mod release;

use core::fmt::NumBuffer;
use std::time::Duration;

use leasehold::{LeaseId, Mode};

pub(crate) use self::{
    acquire::{AcquireArgs, Ticket, TicketKind},
    release::{AsGranted, Record, ReleaseArgs, ReleaseKind},
};
use crate::scripts::constants;

/// Converts a duration to microseconds, the unit of the scripts.
pub(crate) fn micros(duration: Duration) -> u64 {
    duration.as_secs().saturating_mul(1_000_000).saturating_add(duration.subsec_micros().into())
}

/// Encodes a mode: `x` if it is exclusive, or else `s<permits>.<limit>`, with 0 for no limit.
pub(crate) fn mode(mode: Mode, permits: u32) -> String {
    match mode {
        Mode::Exclusive => constants::MODE_EXCLUSIVE.to_owned(),
        Mode::Shared { limit } => format!("s{permits}.{}", limit.get().unwrap_or(0)),
    }
}

pub(crate) fn push_number(text: &mut String, number: u64) {
    text.push_str(number.format_into(&mut NumBuffer::new()));
}

/// Appends a timestamp, zero-padded to 16 digits as in a record.
fn push_time(text: &mut String, time: u64) {
    let mut buffer = NumBuffer::new();
    let digits = time.format_into(&mut buffer);
    let padding = constants::ZERO_TIME.get(digits.len()..).unwrap_or_default();
    text.push_str(padding);
    text.push_str(digits);
}

/// Appends the id in hexadecimal digits. Every operation does this, so it must be faster than
/// formatting each byte.
fn push_id(text: &mut String, id: LeaseId) {
    let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
    let mut digits = [0; constants::ID_LEN];
    let (pairs, _remainder) = digits.as_chunks_mut();
    for (pair, byte) in pairs.iter_mut().zip(id.expose_bytes()) {
        *pair = [digit(byte >> 4), digit(byte & 0xf)];
    }
    text.push_str(str::from_utf8(&digits).unwrap_or_default());
}
