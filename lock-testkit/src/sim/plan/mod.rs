//! Fault plans: what goes wrong in a run, and when, as a value.

mod line;
mod name;
mod read;
mod redis;
mod released;
mod span;
mod strategy;
mod words;
mod write;

pub(crate) use line::{Line, Point, What, When};
pub use read::ParsePlanError;
pub(crate) use redis::{EVENTS, Keeps, Place, RedisFault};
pub use span::Span;
pub(crate) use strategy::lines;
pub use strategy::{Kinds, plans};

/// What goes wrong in a run: an ordered list of faults, each of which happens once.
///
/// A plan is data. The harness generates and shrinks plans, or you can write one by hand: one
/// fault on each line or between semicolons, with comments after `#`:
///
/// ```
/// use leasehold_testkit::sim::FaultPlan;
///
/// let plan: FaultPlan = "
///     pause holder for 2 ttl before write      # between its check and its write
///     lose reply of renewal 2 of client 1
///     partition client 1 for 3s at 2s
///     restart server without data for 100ms at 5s
///     step clock of client 2 by -1s after grant 3
/// ".parse()?;
/// assert_eq!(plan.faults.len(), 5);
/// assert_eq!(plan.to_string().parse::<FaultPlan>()?, plan);
///
/// let wrong = "pause holder for 2 parsecs".parse::<FaultPlan>().unwrap_err();
/// assert_eq!(
///     wrong.to_string(),
///     "no fault plan: line 1, column 20: `ns`, `us`, `ms`, `s` or `ttl` is expected, not `parsecs`"
/// );
/// # Ok::<(), leasehold_testkit::sim::ParsePlanError>(())
/// ```
///
#[doc = include_str!("grammar.md")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct FaultPlan {
    /// The faults. Faults of the same instant happen in this order.
    pub faults: Vec<Fault>,
}

impl FaultPlan {
    /// Nothing goes wrong.
    pub const NONE: Self = Self { faults: Vec::new() };

    /// Whether nothing goes wrong.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.faults.is_empty()
    }

    /// How many of a run's `clients` start under this plan.
    pub(super) fn clients_of(&self, clients: u32) -> u32 {
        self.lines().fold(clients, |clients, line| match line.what {
            What::Only(limit) => clients.min(limit),
            _ => clients,
        })
    }
}

/// One thing that goes wrong, once.
///
/// Plans have more words than [`Action`] and [`Trigger`] have variants. Make the other lines by
/// parsing their text, and tell them by `to_string`. The trigger of a line with `from` or `plus` is
/// a [`Trigger::Point`] with the line's text as its name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fault {
    /// What goes wrong.
    pub action: Action,
    /// When it happens.
    pub when: Trigger,
}

/// What goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// `pause WHO for SPAN`: the tasks of `WHO` do not run, its timers fire late, and messages to
    /// it wait.
    Pause {
        /// Who is paused.
        who: Who,
        /// For how long.
        span: Span,
    },
    /// `crash WHO [for SPAN]`: the tasks of `WHO` are dropped, and nothing that they send while
    /// being dropped leaves the machine. After `SPAN` the client's code starts again. Without
    /// `SPAN` the client stays down.
    ///
    /// `only N clients` is a crash of client N + 1. With [`Who::Server`], this variant stands for
    /// the lines that have none of their own, such as `unconfirm holder` and the faults of Redis.
    Crash {
        /// Which client. For the server, use [`Restart`](Self::Restart).
        who: Who,
        /// How long it is down; `None` for ever.
        down: Option<Span>,
    },
    /// `partition WHO for SPAN`: no messages pass between `WHO` and the server. When the partition
    /// ends, the calls that lost a message in it fail, as on a broken connection.
    Partition {
        /// Who is cut off. [`Who::Server`] cuts off every client.
        who: Who,
        /// For how long.
        span: Span,
    },
    /// `lose | delay … by SPAN | reorder … by SPAN | duplicate … by SPAN`: changes one message of
    /// the request that [`Trigger::Message`] names. With [`Trigger::Point`], it changes a message
    /// between a client and a [store](crate::harness::SimStore), which can only be delayed or, in a
    /// `try_access`, lost.
    ///
    /// The point `ask` is a user's request to the service of a [harness](crate::harness). Losing
    /// its reply drops the request (`cancel ask`). Reordering its reply lets the client's next
    /// request begin before the answer (`overlap ask … after SPAN`). Duplicating its reply drops
    /// the request at a fixed time after it began (`cancel ask … after SPAN`).
    Message {
        /// The request or its reply.
        leg: Leg,
        /// What happens to the message.
        change: Change,
    },
    /// `restart server with data | without data [for SPAN]`: every connection breaks, and every
    /// waiter's call fails.
    Restart {
        /// Whether the server still has its leases afterwards.
        data: bool,
        /// How long the server is down.
        down: Span,
    },
    /// `failover server losing N operations [for SPAN]`: a replica that lacks the last writes takes
    /// over.
    Failover {
        /// How many of the last writes are lost. Every operation that may have changed something
        /// counts.
        lost: u32,
        /// How long no server answers.
        down: Span,
    },
    /// `step clock of WHO by [+|-]SPAN`: sets the wall clock of `WHO`. The server computes the ends
    /// of leases from this clock. Clients must not.
    Step {
        /// Whose clock.
        who: Who,
        /// Whether it is set back, not forward.
        back: bool,
        /// By how much.
        by: Span,
    },
    /// `skew clock of WHO by [+|-]N ppm`: the clocks of `WHO` run fast or slow from then on.
    Skew {
        /// Whose clocks.
        who: Who,
        /// Parts per million; from −500000 to 500000.
        ppm: i32,
    },
}

/// Whom a fault strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Who {
    /// `holder`: the client that the trigger is about. With [`Trigger::At`], the client that was
    /// granted a lease last.
    Holder,
    /// `client N`, from 1.
    Client(u32),
    /// `all clients`.
    Clients,
    /// `server`.
    Server,
}

/// One of the two messages of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Leg {
    /// From the client.
    Request,
    /// To the client.
    Reply,
}

/// What happens to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// It never arrives.
    Lose,
    /// It arrives later. Later messages on the same connection still arrive after it.
    Delay(Span),
    /// It arrives later, and later messages can overtake it.
    Reorder(Span),
    /// It arrives twice, the second time this much later. (A second reply is ignored.)
    Duplicate(Span),
}

/// When a fault happens.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Trigger {
    /// `at SPAN`: this long after the start.
    At(Span),
    /// `after grant [N] [to client C]`: a client has just received the Nth grant, and has not acted
    /// on it yet.
    Grant {
        /// Which grant, from 1.
        nth: u32,
        /// Only grants to this client count.
        client: Option<u32>,
    },
    /// `at OPERATION [N] [of client C]`: the Nth such request has just been sent.
    Message {
        /// Which kind of request counts.
        operation: Operation,
        /// Which request, from 1.
        nth: u32,
        /// Only requests of this client count.
        client: Option<u32>,
    },
    /// `before NAME [N] [of client C]`: a client has reached the named [point](super::Node::point),
    /// and not gone on yet.
    ///
    /// With the name `sending NAME` it is `while sending NAME`: the client is within the poll that
    /// sends this access to a store, so nothing can stop the access any more. After a pause, the
    /// request leaves before the client learns that its lease is lost.
    Point {
        /// The name as the service spells it. Only the text of a plan percent-encodes it.
        name: String,
        /// Which arrival at the point, from 1.
        nth: u32,
        /// Only arrivals of this client count.
        client: Option<u32>,
    },
}

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Operation {
    /// `acquire`: with or without waiting.
    Acquire,
    /// `renewal`: an extension of one lease or of many.
    Renewal,
    /// `release`.
    Release,
    /// `inspect`.
    Inspect,
    /// `revoke`.
    Revoke,
    /// `request`: any of them.
    Any,
}

impl Operation {
    /// Every kind, with the word for it.
    pub(super) const WORDS: [(Self, &'static str); 6] = [
        (Self::Acquire, "acquire"),
        (Self::Renewal, "renewal"),
        (Self::Release, "release"),
        (Self::Inspect, "inspect"),
        (Self::Revoke, "revoke"),
        (Self::Any, "request"),
    ];

    /// The word for this kind.
    pub(crate) fn word(self) -> &'static str {
        Self::WORDS.iter().find(|(it, _)| *it == self).map_or("request", |(_, word)| word)
    }

    /// Whether this kind includes `other`.
    pub(super) fn covers(self, other: Self) -> bool {
        self == Self::Any || self == other
    }
}
