//! Fault plans: their types, text syntax and random generation.

mod display;
mod fault;
mod lexer;
mod name;
mod parse;
mod redis;
mod span;
mod strategy;

pub use fault::Fault;
pub(crate) use fault::{Action, Point, Trigger};
pub use parse::ParsePlanError;
pub(crate) use redis::{EVENTS, Keeps, Place, RedisFault};
pub(crate) use span::Span;
pub(crate) use strategy::lines;
pub use strategy::{Kinds, plans};

/// The most faults in a plan. This leaves room for all that a harness generates.
pub(crate) const MAX_PLAN_LEN: usize = 10_000;

/// An ordered list of faults to inject into a run, each at most once.
///
/// The harness generates and shrinks plans. You can also parse one from text, with one fault per
/// line or between semicolons, and comments after `#`. A plan has at most 10,000 faults, and a
/// fault at most 10,000 words:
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
///     "invalid fault plan: line 1, column 20: `ns`, `us`, `ms`, `s` or `ttl` is expected, not `parsecs`"
/// );
/// # Ok::<(), leasehold_testkit::harness::ParsePlanError>(())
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

    pub(crate) fn of(faults: impl IntoIterator<Item = Fault>) -> Self {
        let normalize = |fault: Fault| Fault { what: fault.what.at(&fault.when), ..fault };
        Self { faults: faults.into_iter().map(normalize).collect() }
    }

    /// How many of a run's `clients` start under this plan.
    pub(super) fn clients_of(&self, clients: u32) -> u32 {
        self.faults.iter().fold(clients, |clients, line| match line.what {
            Action::Only(limit) => clients.min(limit),
            _ => clients,
        })
    }
}

/// The target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Who {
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
pub(crate) enum Leg {
    /// From the client.
    Request,
    /// To the client.
    Reply,
}

/// What happens to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    /// It never arrives.
    Lose,
    /// It arrives later. Later messages on the same connection still arrive after it.
    Delay(Span),
    /// It arrives later, and later messages can overtake it.
    Reorder(Span),
    /// It arrives twice, the second time this much later. (A second reply is ignored.)
    Duplicate(Span),
}

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Operation {
    /// `acquire`: with or without waiting.
    Acquire,
    /// `renewal`: an extension of one lease or of many.
    Renewal,
    /// `release`.
    Release,
    /// `inspect`.
    Inspect,
    /// `revoke`: of a key, or of one lease by its token.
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
