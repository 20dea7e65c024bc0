//! The internal representation of a plan's line. The `convert` module maps it to and from the
//! public [`Fault`](super::Fault).

use std::time::Duration;

use super::{Change, Leg, Operation, Place, RedisFault, Span, Who};

/// One fault and its trigger.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) what: LineAction,
    pub(crate) when: LineTrigger,
    /// `from SPAN`: events before this time are ignored.
    pub(crate) from: Span,
    /// `plus SPAN`: the fault is injected this long after its trigger.
    pub(crate) plus: Span,
    /// The source text, for lines that are displayed verbatim.
    pub(super) text: Option<String>,
}

/// What a line does. The undocumented variants mirror those of [`Action`](super::Action).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LineAction {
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

/// When a line takes effect. [`Trigger`](super::Trigger) explains the fields.
#[derive(Clone, Debug)]
pub(crate) enum LineTrigger {
    At(Span),
    Grant { nth: u32, client: Option<u32> },
    Message { operation: Operation, nth: u32, client: Option<u32> },
    Point { point: Point, nth: u32, client: Option<u32> },
}

/// A trigger other than a time, a grant or a lock request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Point {
    /// An access or a [`Node::point`](crate::sim::Node::point) of this name.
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

impl LineAction {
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

impl LineTrigger {
    /// The `nth` request of a user to this client.
    pub(crate) const fn ask(nth: u32, client: u32) -> Self {
        Self::Point { point: Point::Ask, nth, client: Some(client) }
    }
}

impl Line {
    pub(crate) const fn new(what: LineAction, when: LineTrigger) -> Self {
        Self { what, when, from: Span::ZERO, plus: Span::ZERO, text: None }
    }

    pub(crate) const fn only(clients: u32) -> Self {
        Self::new(LineAction::Only(clients), LineTrigger::At(Span::ZERO))
    }

    pub(crate) fn start(who: Who, at: Duration) -> Self {
        Self::new(LineAction::Start(who), LineTrigger::At(Span::Time(at.min(Span::LONGEST))))
    }

    /// Returns the Redis event of an `on EVENT` trigger.
    pub(crate) const fn event(&self) -> Option<&str> {
        match self.when {
            LineTrigger::Point { point: Point::Event(event), .. } => Some(event),
            _ => None,
        }
    }

    /// Whether it can happen only on a simulated Redis.
    pub(crate) const fn needs_redis(&self) -> bool {
        matches!(self.what, LineAction::Block(..) | LineAction::Redis(..)) || self.event().is_some()
    }
}
