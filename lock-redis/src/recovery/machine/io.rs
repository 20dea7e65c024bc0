//! What the machine asks of its driver, and what the driver tells it.

use std::time::Duration;

use leasehold::{Error, Holder, LeaseId, Result};
use redis::Value;

use crate::{recovery::server::Grants, scripts::Op};

/// What the driver does next for a round. Then it reports an [`Event`].
#[derive(Debug)]
pub(crate) enum Action {
    /// Waits until no other round has the turn at this server, and takes it. `is_urgent`: a round
    /// that only reads [while idle](Self::SendWhileIdle) gives it up.
    TakeTurn {
        is_urgent: bool,
    },
    EndTurn,
    Send(Request),
    /// Sends a request, but stops waiting for its answer if an urgent round wants the turn.
    SendWhileIdle(Request),
    /// Begins to send these requests, so many at a time.
    SendAll(Vec<Request>, usize),
    /// Waits for the next answer to those.
    Receive,
    /// Lets the Sentinels, or the primaries of the Cluster, confirm the primary.
    AskMajority,
    /// The round is over.
    Finish(Result<()>),
}

#[derive(Debug)]
pub(crate) enum Request {
    Script {
        op: Op,
        keys: Vec<String>,
        args: Vec<String>,
    },
    /// A command that is no script, and its arguments.
    Command(&'static str, Vec<String>),
}

#[derive(Debug)]
pub(crate) enum Event {
    /// The round begins, or its last action has ended without a result.
    Ready,
    /// The round has the turn, unless the wait for it has failed.
    Turn(Result<()>),
    Answer(Result<Value>),
    /// Another round has wanted the turn during [`Action::SendWhileIdle`].
    Interrupted,
}

/// What the driver does at once, before the next action. The round does not wait for it.
#[derive(Debug)]
pub(crate) enum Notice {
    /// The connection is in the current epoch from now on.
    Entered,
    /// A heartbeat was answered. Those who wait for the end of a grace period look again.
    Answered(Grants),
    /// The next heartbeat can't wait.
    BeatIsDue,
    /// The holder of this lease must stop.
    Lost(LeaseId),
    /// This lease was reclaimed on this record though nobody holds it, and is released again.
    TakeBack(LeaseId, String),
    Log(Log),
}

/// What the log and the metrics say.
#[derive(Debug)]
pub(crate) enum Log {
    /// A grace period has begun, and lasts this long at most.
    Closed(Duration),
    StillClosed(Duration),
    Opened {
        reclaimed: usize,
        took: Duration,
    },
    /// The grace period may need an operator.
    Awaits {
        awaited: usize,
        some: Vec<Holder>,
        left: Duration,
    },
    /// The server has refused to store a lease again on this record.
    NotReclaimed(String),
    /// A lease came back after the server had granted locks without it.
    Missed,
    ReclaimedForAbsent {
        process: Holder,
        leases: usize,
    },
    NotReclaimedForAbsent {
        error: Error,
        is_lasting: bool,
    },
    /// An error that fails no operation, with what follows from it.
    Harmless(Error, &'static str),
}
