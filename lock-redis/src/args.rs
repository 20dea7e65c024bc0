//! The arguments of the scripts.

use std::{fmt::Write as _, time::Duration};

use leasehold::{AcquireRequest, LeaseId, Mode, ResumeRequest, Timestamp};

use crate::{key::Keyspace, scripts::MAX_FAST_TTL};

/// A waiter's place in the queue. Unless it is renewed, it ends after `ttl`, and in any case at
/// `until`. The waiter's process listens on `channel` for the grant.
pub(crate) struct Ticket<'a> {
    pub(crate) ttl: Duration,
    pub(crate) until: Timestamp,
    pub(crate) channel: &'a str,
}

impl Ticket<'_> {
    /// The argument for a call at `now`. However late the call is, the ticket does not last beyond
    /// `until`.
    pub(crate) fn arg(&self, now: Timestamp) -> String {
        let left = self.ttl.min(self.until.since(now));
        let mut arg = String::with_capacity(21 + self.channel.len());
        let _infallible = write!(arg, "{} ", left.as_micros().max(1));
        arg + self.channel
    }
}

/// The arguments of `acquire.lua` that depend only on the request.
#[derive(Debug)]
pub(crate) struct AcquireArgs {
    /// The names of the records.
    pub(crate) keys: Vec<String>,
    pub(crate) claim: String,
    pub(crate) mode: String,
    ttl: String,
    /// Whether the fast path can decide this request.
    pub(crate) fits_fast_path: bool,
    /// The id of the lease to replace, if these are the arguments of `resume.lua`.
    pub(crate) resumes: Option<String>,
}

impl AcquireArgs {
    pub(crate) fn new(request: &AcquireRequest, keyspace: &Keyspace) -> Self {
        Self {
            keys: request.keys().iter().map(|key| keyspace.record(key)).collect(),
            claim: claim(request),
            mode: mode(request),
            fits_fast_path: request.mode().is_exclusive()
                && request.keys().len() == 1
                && request.ttl().get() <= MAX_FAST_TTL,
            ttl: request.ttl().as_micros().to_string(),
            resumes: None,
        }
    }

    pub(crate) fn resuming(request: &ResumeRequest, keyspace: &Keyspace) -> Self {
        let resumes = Some(request.from().expose_hex());
        Self { fits_fast_path: false, resumes, ..Self::new(request.to(), keyspace) }
    }

    /// The ttl, and the ticket if there is one.
    pub(crate) fn terms(&self, ticket: &str) -> String {
        if ticket.is_empty() { self.ttl.clone() } else { [&self.ttl, " ", ticket].concat() }
    }

    /// All arguments of `acquire.lua`, in their order.
    pub(crate) fn in_order<'a>(
        &'a self,
        record_head: &'a str,
        ticket: &'a str,
        quarantine: &'a str,
    ) -> [&'a [u8]; 6] {
        [
            self.claim.as_bytes(),
            self.ttl.as_bytes(),
            record_head.as_bytes(),
            self.resumes.as_deref().unwrap_or(ticket).as_bytes(),
            self.mode.as_bytes(),
            quarantine.as_bytes(),
        ]
    }
}

/// The request as the record will have it: id, minimum hold in µs, `-` for no extras, holder.
pub(crate) fn claim(request: &AcquireRequest) -> String {
    let holder = request.holder().encode();
    let mut claim = String::with_capacity(64 + holder.len());
    push_id(&mut claim, request.id());
    match request.min_hold() {
        None => claim.push_str(" 0 - "),
        // Writing to a string does not fail.
        Some(hold) => {
            let _infallible = write!(claim, " {} - ", hold.as_nanos().div_ceil(1_000));
        }
    }
    claim.push_str(&holder);
    claim
}

pub(crate) fn mode(request: &AcquireRequest) -> String {
    match request.mode() {
        Mode::Exclusive => "x".to_owned(),
        Mode::Shared { limit } => {
            format!("s{}.{}", request.permits(), limit.get().unwrap_or(0))
        }
    }
}

/// Appends the id in hexadecimal digits. Every operation does this, so it must be faster than
/// formatting each byte.
pub(crate) fn push_id(text: &mut String, id: LeaseId) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    for byte in id.expose_bytes() {
        for digit in [byte >> 4, byte & 15] {
            text.push(char::from(DIGITS[usize::from(digit)]));
        }
    }
}
