//! One fault of a plan: its action and its trigger.

use std::time::Duration;

use super::{Change, EVENTS, Leg, Operation, Place, RedisFault, Span, Who};

/// One fault of a [`FaultPlan`](super::FaultPlan): an action and its trigger.
///
/// A fault is parsed from, and displayed as, one line of a plan.
///
/// ```
/// use leasehold_testkit::harness::Fault;
///
/// let fault: Fault = "pause holder for 2 ttl before write".parse()?;
/// assert_eq!(fault.to_string(), "pause holder for 2 ttl before write 1");
/// # Ok::<(), leasehold_testkit::harness::ParsePlanError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fault {
    pub(crate) what: Action,
    pub(crate) when: Trigger,
    /// `from SPAN`: events before this time are ignored.
    pub(crate) from: Span,
    /// `plus SPAN`: the fault is injected this long after its trigger.
    pub(crate) plus: Span,
}

/// What a fault does. `grammar.md` describes each variant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Pause {
        who: Who,
        span: Span,
    },
    Crash {
        who: Who,
        down: Option<Span>,
    },
    Partition {
        who: Who,
        span: Span,
    },
    Message {
        leg: Leg,
        change: Change,
    },
    Restart {
        data: bool,
        down: Span,
    },
    Failover {
        lost: u32,
        down: Span,
    },
    Step {
        who: Who,
        back: bool,
        by: Span,
    },
    Skew {
        who: Who,
        ppm: i32,
    },
    /// `unconfirm holder`.
    Unconfirm,
    /// `only N clients`: the others never start.
    Only(u32),
    /// `start WHO at SPAN`.
    Start(Who),
    /// `shut down WHO within SPAN`.
    ShutDown(Who, Span),
    /// `delay request of ask by SPAN`: a user waits before sending a request.
    Think(Span),
    /// `overlap ask after SPAN`: the client's next request begins before this one has finished.
    Overlap(Span),
    /// `cancel ask [after SPAN]`: the request is dropped.
    Cancel(Option<Span>),
    /// `delay reply of every-access by SPAN`: each access takes up to this long from now on.
    Latency(Span),
    /// `block WHO for SPAN`: a pause that the backend's thread does not share.
    Block(Who, Span),
    /// A fault of Redis, and how long it lasts.
    Redis(RedisFault, Span),
}

/// When a fault is injected. `nth` counts from 1, and only the events of `client`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Trigger {
    At(Span),
    Grant { nth: u32, client: Option<u32> },
    Message { operation: Operation, nth: u32, client: Option<u32> },
    Point { point: Point, nth: u32, client: Option<u32> },
}

/// A trigger other than a time, a grant or a lock request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Point {
    /// An access or a [`Node::point`](crate::harness::Node::point) of this name.
    Named(String),
    /// `while sending NAME`.
    Sending(String),
    /// A user's request to the service of a harness.
    Ask,
    /// An access of any name.
    EveryAccess,
    /// `on EVENT`, for one of the [`EVENTS`](super::EVENTS) of Redis.
    Event(&'static str),
}

impl Action {
    /// Returns the target, if the action names a single [`Who`].
    pub(crate) const fn who(&self) -> Option<Who> {
        match self {
            Self::Unconfirm => Some(Who::Holder),
            Self::Pause { who, .. }
            | Self::Crash { who, .. }
            | Self::Partition { who, .. }
            | Self::Step { who, .. }
            | Self::Skew { who, .. }
            | Self::Start(who)
            | Self::ShutDown(who, _)
            | Self::Block(who, _) => Some(*who),
            _ => None,
        }
    }

    /// Returns the action that a message fault stands for at `ask` or `every-access`.
    pub(super) fn at(self, when: &Trigger) -> Self {
        let (&Self::Message { leg, change }, Trigger::Point { point, .. }) = (&self, when) else {
            return self;
        };
        match (point, leg, change) {
            (Point::Ask, Leg::Request, Change::Delay(span)) => Self::Think(span),
            (Point::Ask, Leg::Reply, Change::Lose) => Self::Cancel(None),
            (Point::EveryAccess, Leg::Reply, Change::Delay(span)) => Self::Latency(span),
            _ => self,
        }
    }

    /// Returns the action as a message fault, if it is one. If a service names one of its accesses
    /// `ask`, the faults for user requests apply to that access's messages in this form.
    pub(crate) fn change(&self) -> Option<(Leg, Change)> {
        Some(match *self {
            Self::Message { leg, change } => (leg, change),
            Self::Think(span) => (Leg::Request, Change::Delay(span)),
            Self::Overlap(span) => (Leg::Reply, Change::Reorder(span)),
            Self::Cancel(after) => (Leg::Reply, after.map_or(Change::Lose, Change::Duplicate)),
            Self::Latency(span) => (Leg::Reply, Change::Delay(span)),
            _ => return None,
        })
    }

    /// Whether it names `holder`.
    pub(super) fn targets_holder(&self) -> bool {
        match self {
            Self::Redis(fault, _) => fault.groups().concat().contains(&Place::Clients(Who::Holder)),
            _ => self.who() == Some(Who::Holder),
        }
    }

    pub(crate) fn sets_clock_of_client(&self) -> bool {
        matches!(self, Self::Step { who, .. } if *who != Who::Server)
    }
}

impl Trigger {
    /// The `nth` request of a user to this client.
    pub(crate) const fn ask(nth: u32, client: u32) -> Self {
        Self::Point { point: Point::Ask, nth, client: Some(client) }
    }
}

impl Fault {
    pub(crate) const fn new(what: Action, when: Trigger) -> Self {
        Self { what, when, from: Span::ZERO, plus: Span::ZERO }
    }

    pub(crate) const fn only(clients: u32) -> Self {
        Self::new(Action::Only(clients), Trigger::At(Span::ZERO))
    }

    pub(crate) fn start(who: Who, at: Duration) -> Self {
        Self::new(Action::Start(who), Trigger::At(Span::Time(at.min(Span::LONGEST))))
    }

    /// Returns the Redis event of an `on EVENT` trigger.
    pub(crate) const fn event(&self) -> Option<&str> {
        match self.when {
            Trigger::Point { point: Point::Event(event), .. } => Some(event),
            _ => None,
        }
    }

    /// Whether it can happen only on a simulated Redis.
    pub(crate) const fn needs_redis(&self) -> bool {
        matches!(self.what, Action::Block(..) | Action::Redis(..)) || self.event().is_some()
    }
}

const ASK: &str = "ask";
const EVERY_ACCESS: &str = "every-access";
const SENDING_PREFIX: &str = "sending ";
const EVENT_PREFIX: &str = "on ";

impl Point {
    /// Returns the point that a plan means by this name.
    pub(crate) fn of(name: &str) -> Self {
        let event =
            EVENTS.into_iter().find(|event| name.strip_prefix(EVENT_PREFIX) == Some(*event));
        match (name, event, name.strip_prefix(SENDING_PREFIX)) {
            (ASK, ..) => Self::Ask,
            (EVERY_ACCESS, ..) => Self::EveryAccess,
            (_, Some(event), _) => Self::Event(event),
            (_, _, Some(access)) => Self::Sending(access.to_owned()),
            _ => Self::Named(name.to_owned()),
        }
    }

    /// Returns whether this name stands for a Redis event, so that no fault can target an access
    /// with the same name.
    pub(crate) fn is_reserved(name: &str) -> bool {
        matches!(Self::of(name), Self::Event(_))
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::Named(name) => name.clone(),
            Self::Sending(access) => format!("{SENDING_PREFIX}{access}"),
            Self::Ask => ASK.to_owned(),
            Self::EveryAccess => EVERY_ACCESS.to_owned(),
            Self::Event(event) => format!("{EVENT_PREFIX}{event}"),
        }
    }
}
