//! The JSON that the SQL procedure `leasehold.run` takes and returns.
//!
//! A call has one line per [`Batch`] of [`Op`]s, and returns one [`Reply`] per batch, with a
//! [`Response`] for each operation. A release, for example:
//!
//! ```text
//! {"ops":[{"op":"release","keys":["order:7"],"id":"5f0c…"}]}
//! [{"now":1800000000000000,"quarantine":0,"failover_wait":30000000,"answers":[{"done":true}],…}]
//! ```
//!
//! This file has the batch and its reply. The operations are in [`op`], and their responses in
//! [`response`] and [`query`]. All durations and instants in the JSON are microseconds.

mod op;
mod query;
mod response;

use std::{borrow::Cow, time::Duration};

use serde::{Deserialize, de::DeserializeOwned};

pub(crate) use self::{
    op::{AcquireMethod, Op, OpKind, PageRequest},
    query::key_state,
    response::{Held, Response},
};

/// The statement for all operations. Its parameters are the client's name and the batches.
pub(crate) const RUN: &str = "CALL leasehold.run($1, $2)";

/// The SQL stores a lease's mode in one field, `lim`. That is the limit of a shared lease, null for
/// a shared lease without a limit, or this value for an exclusive lease.
pub(crate) const EXCLUSIVE_LIMIT: u32 = 0;

/// A duration in microseconds, rounded up. A [`Timestamp`](leasehold::Timestamp) ends within 600
/// years, so the time until any deadline fits into a `bigint`.
pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1000)).unwrap_or(u64::MAX)
}

/// The encoded operations of one transaction.
pub(crate) struct Batch {
    /// The JSON of the batch, which is one line of the second parameter of [`RUN`].
    pub(crate) line: String,
    /// The number of operations.
    pub(crate) size: usize,
    /// Whether the batch asks for the [confirmation limit](Reply::confirmation_limit).
    pub(crate) asks_limit: bool,
}

impl Batch {
    /// Joins operations, each given by its kind and its JSON.
    ///
    /// `client` is the name under which the server sends messages to this process. It is only added
    /// here, because it depends on the connection.
    pub(crate) fn new<'a>(
        ops: impl Iterator<Item = (OpKind, &'a String)>,
        client: &str,
        asks_limit: bool,
    ) -> Self {
        let ops: Vec<_> = ops.map(|(kind, json)| with_client(kind, json, client)).collect();
        let limit_field = if asks_limit { r#","asks_limit":true"# } else { "" };
        let line = format!(r#"{{"ops":[{}]{limit_field}}}"#, ops.join(","));
        Self { line, size: ops.len(), asks_limit }
    }
}

/// Appends the field `client` to the JSON object of an operation that needs it.
fn with_client<'a>(kind: OpKind, json: &'a str, client: &str) -> Cow<'a, str> {
    if kind.needs_client()
        && let Some(unclosed) = json.strip_suffix('}')
    {
        return Cow::Owned(format!(r#"{unclosed},"client":"{client}"}}"#));
    }
    Cow::Borrowed(json)
}

/// The result of one batch, as the SQL function `leasehold.apply` returns it.
#[derive(Deserialize)]
pub(crate) struct Reply {
    /// The server's clock, since 1970.
    pub(crate) now: u64,
    /// For how much longer the server refuses all new locks after a failover. Usually zero.
    pub(crate) quarantine: u64,
    /// The server's setting for the whole length of a quarantine.
    pub(crate) failover_wait: u64,
    /// The response to each operation, in the order of the batch.
    #[serde(rename = "answers")]
    pub(crate) responses: Vec<Response>,
    /// Messages for the [inbox](crate::inbox) of a client, and [notices](Self::notice).
    pub(crate) messages: Option<Vec<String>>,
}

impl Reply {
    /// For how long a holder may rely on a grant or a renewal, whatever its TTL. After a failover,
    /// the server would wait no longer than this for a lost lease.
    ///
    /// `None` if there is no limit, or if the batch neither was a sweep nor has asked for it.
    pub(crate) fn confirmation_limit(&self) -> Option<Duration> {
        self.notice("limit ").map(Duration::from_micros)
    }

    /// Reads a *notice*: a message about the server itself, which is `prefix` followed by JSON.
    pub(crate) fn notice<T: DeserializeOwned>(&self, prefix: &str) -> Option<T> {
        let messages = self.messages.iter().flatten();
        let mut notices = messages.filter_map(|message| message.strip_prefix(prefix));
        notices.find_map(|json| serde_json::from_str(json).ok())
    }
}
