//! A line of a plan, as the simulator and the harness know it. `released` converts it to and from
//! the public [`Fault`](super::Fault).

use std::time::Duration;

use super::{Change, Leg, Operation, Place, RedisFault, Span, Who};

#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) what: What,
    pub(crate) when: When,
    /// `from SPAN`: earlier occasions don't count.
    pub(crate) from: Span,
    /// `plus SPAN`: the fault happens this long after its occasion.
    pub(crate) plus: Span,
    /// The words that it was read from, if it is written back in exactly those.
    pub(super) text: Option<String>,
}

/// What a line does. [`Action`](super::Action) explains the variants that it has too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum What {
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
    /// `delay request of ask by SPAN`: a user waits before asking.
    Think(Span),
    /// `overlap ask after SPAN`: the client's next request begins before this one is answered.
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
pub(crate) enum When {
    At(Span),
    Grant { nth: u32, client: Option<u32> },
    Message { operation: Operation, nth: u32, client: Option<u32> },
    Point { point: Point, nth: u32, client: Option<u32> },
}

/// What a client comes to, apart from its calls of the lock.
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

impl What {
    /// Whom it strikes, if it names one [`Who`].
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
    pub(super) fn is_of_holder(&self) -> bool {
        match self {
            Self::Redis(fault, _) => fault.groups().concat().contains(&Place::Clients(Who::Holder)),
            _ => self.who() == Some(Who::Holder),
        }
    }

    pub(crate) fn sets_clock_of_client(&self) -> bool {
        matches!(self, Self::Step { who, .. } if *who != Who::Server)
    }
}

impl When {
    /// The `nth` request of a user to this client.
    pub(crate) const fn ask(nth: u32, client: u32) -> Self {
        Self::Point { point: Point::Ask, nth, client: Some(client) }
    }
}

impl Line {
    pub(crate) const fn new(what: What, when: When) -> Self {
        Self { what, when, from: Span::ZERO, plus: Span::ZERO, text: None }
    }

    pub(crate) const fn only(clients: u32) -> Self {
        Self::new(What::Only(clients), When::At(Span::ZERO))
    }

    pub(crate) fn start(who: Who, at: Duration) -> Self {
        Self::new(What::Start(who), When::At(Span::Time(at.min(Span::LONGEST))))
    }

    /// The event of Redis that it happens `on`.
    pub(crate) const fn event(&self) -> Option<&str> {
        match self.when {
            When::Point { point: Point::Event(event), .. } => Some(event),
            _ => None,
        }
    }

    /// Whether it can happen only on a simulated Redis.
    pub(crate) const fn needs_redis(&self) -> bool {
        matches!(self.what, What::Block(..) | What::Redis(..)) || self.event().is_some()
    }
}
