//! Fault plans: their types, text syntax and random generation.

mod convert;
mod display;
mod lexer;
mod line;
mod name;
mod parse;
mod redis;
mod span;
mod strategy;

pub(crate) use line::{Line, LineAction, LineTrigger, Point};
pub use parse::ParsePlanError;
pub(crate) use redis::{EVENTS, Keeps, Place, RedisFault};
pub use span::Span;
pub(crate) use strategy::lines;
pub use strategy::{Kinds, plans};

/// An ordered list of faults to inject into a run, each at most once.
///
/// The harness generates and shrinks plans. You can also parse one from text, with one fault per
/// line or between semicolons, and comments after `#`:
///
/// ```
/// use leasehold_testkit::harness::FaultPlan;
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
    /// The faults. Simultaneous faults are injected in this order.
    pub faults: Vec<Fault>,
}

impl FaultPlan {
    /// The plan without faults.
    pub const NONE: Self = Self { faults: Vec::new() };

    /// Returns whether the plan has no faults.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.faults.is_empty()
    }

    /// How many of a run's `clients` start under this plan.
    pub(super) fn clients_of(&self, clients: u32) -> u32 {
        self.lines().fold(clients, |clients, line| match line.what {
            LineAction::Only(limit) => clients.min(limit),
            _ => clients,
        })
    }
}

/// One fault of a plan: an action and its trigger.
///
/// The plan syntax can express more than the variants of [`Action`] and [`Trigger`]. Create such
/// faults by parsing, and identify them with `to_string`. The trigger of a line with `from` or
/// `plus` is a [`Trigger::Point`] whose name is the line's text.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fault {
    /// What the fault does.
    pub action: Action,
    /// When it is injected.
    pub when: Trigger,
}

/// What a fault does.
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
        /// How long it is down, or `None` if it never restarts.
        down: Option<Span>,
    },
    /// `partition WHO for SPAN`: no messages pass between `WHO` and the server. When the partition
    /// ends, the calls that lost a message in it fail, as on a broken connection.
    Partition {
        /// Who is partitioned. [`Who::Server`] partitions every client.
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
        /// How long no server is available.
        down: Span,
    },
    /// `step clock of WHO by [+|-]SPAN`: steps the wall clock of `WHO`. The server computes lease
    /// expiries from this clock, but clients must not.
    Step {
        /// Whose clock.
        who: Who,
        /// Whether the step is backwards.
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

/// The target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Who {
    /// `holder`: the client that fired the trigger. With [`Trigger::At`], the client that was most
    /// recently granted a lease.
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

/// When a fault is injected.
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
    /// and has not passed it yet.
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
    /// Every operation, with its keyword in plans.
    pub(super) const WORDS: [(Self, &'static str); 6] = [
        (Self::Acquire, "acquire"),
        (Self::Renewal, "renewal"),
        (Self::Release, "release"),
        (Self::Inspect, "inspect"),
        (Self::Revoke, "revoke"),
        (Self::Any, "request"),
    ];

    /// Returns the operation's keyword in plans.
    pub(crate) fn word(self) -> &'static str {
        Self::WORDS
            .iter()
            .find(|(operation, _)| *operation == self)
            .map_or("request", |(_, word)| word)
    }

    /// Whether this kind includes `other`.
    pub(super) fn covers(self, other: Self) -> bool {
        self == Self::Any || self == other
    }
}
