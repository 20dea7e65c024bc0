//! Converts between a [`Line`] and the public [`Fault`].
//!
//! [`Action`] and [`Trigger`] are exhaustive public enums, so a new variant would be a breaking
//! change. Lines without a variant are therefore encoded, either as an otherwise meaningless value,
//! or with their whole text as the name of a point. This module hides that encoding.

use super::{
    Action, Change, EVENTS, Fault, FaultPlan, Leg, Line, LineAction, LineTrigger, Point, Span,
    Trigger, Who,
};

const ASK: &str = "ask";
const EVERY_ACCESS: &str = "every-access";
const SENDING_PREFIX: &str = "sending ";
const EVENT_PREFIX: &str = "on ";
/// The name of the trigger of `only N clients`.
const THE_START: &str = "the start";

/// The encoding of `unconfirm holder`.
const UNCONFIRM: Action = Action::Crash { who: Who::Server, down: None };
/// The action of the lines that no [`Action`] describes.
const PLACEHOLDER: Action = Action::Crash { who: Who::Server, down: Some(Span::ZERO) };

impl FaultPlan {
    pub(crate) fn of(lines: impl IntoIterator<Item = Line>) -> Self {
        Self { faults: lines.into_iter().map(|line| line.fault()).collect() }
    }

    pub(crate) fn lines(&self) -> impl Iterator<Item = Line> {
        self.faults.iter().map(Fault::line)
    }
}

impl Fault {
    /// Decodes the fault.
    pub(crate) fn line(&self) -> Line {
        if let Trigger::Point { name, .. } = &self.when {
            if let Action::Crash { who: Who::Client(first @ 2..), .. } = self.action
                && name == THE_START
            {
                return Line::only(first - 1);
            }

            if name.contains(' ')
                && let Ok(line) = name.parse::<Line>()
            {
                return if [PLACEHOLDER, line.what.action()].contains(&self.action) {
                    line
                } else {
                    // The user has changed the public `action` field after parsing.
                    Line { what: LineAction::of(self.action).at(&line.when), text: None, ..line }
                };
            }
        }

        let when = LineTrigger::of(&self.when);
        Line::new(LineAction::of(self.action).at(&when), when)
    }
}

impl Line {
    /// Whether the line must be encoded as text, because no action and trigger can express it.
    pub(super) fn is_kept_as_text(&self) -> bool {
        self.what.action() == PLACEHOLDER || self.from != Span::ZERO || self.plus != Span::ZERO
    }

    /// Encodes the line.
    fn fault(&self) -> Fault {
        let named = |name| Trigger::Point { name, nth: 1, client: None };
        let when = match self.when {
            _ if self.is_kept_as_text() => named(self.to_string()),
            _ if matches!(self.what, LineAction::Only(_)) => named(THE_START.to_owned()),
            LineTrigger::At(span) => Trigger::At(span),
            LineTrigger::Grant { nth, client } => Trigger::Grant { nth, client },
            LineTrigger::Message { operation, nth, client } => {
                Trigger::Message { operation, nth, client }
            }
            LineTrigger::Point { ref point, nth, client } => {
                Trigger::Point { name: point.name(), nth, client }
            }
        };
        Fault { action: self.what.action(), when }
    }
}

impl LineAction {
    pub(super) const fn of(action: Action) -> Self {
        match action {
            UNCONFIRM => Self::Unconfirm,
            Action::Pause { who, span } => Self::Pause { who, span },
            Action::Crash { who, down } => Self::Crash { who, down },
            Action::Partition { who, span } => Self::Partition { who, span },
            Action::Message { leg, change } => Self::Message { leg, change },
            Action::Restart { data, down } => Self::Restart { data, down },
            Action::Failover { lost, down } => Self::Failover { lost, down },
            Action::Step { who, back, by } => Self::Step { who, back, by },
            Action::Skew { who, ppm } => Self::Skew { who, ppm },
        }
    }

    /// Decodes a message fault at `ask` or `every-access` into the action that it stands for.
    pub(super) fn at(self, when: &LineTrigger) -> Self {
        let (&Self::Message { leg, change }, LineTrigger::Point { point, .. }) = (&self, when)
        else {
            return self;
        };
        match (point, leg, change) {
            (Point::Ask, Leg::Request, Change::Delay(span)) => Self::Think(span),
            (Point::Ask, Leg::Reply, Change::Reorder(span)) => Self::Overlap(span),
            (Point::Ask, Leg::Reply, Change::Lose) => Self::Cancel(None),
            (Point::Ask, Leg::Reply, Change::Duplicate(span)) => Self::Cancel(Some(span)),
            (Point::EveryAccess, Leg::Reply, Change::Delay(span)) => Self::Latency(span),
            _ => self,
        }
    }

    /// Returns the action as a message fault, if it is one. If a service names one of its accesses
    /// `ask`, the faults for user requests apply to that access's messages in this form.
    pub(crate) fn change(&self) -> Option<(Leg, Change)> {
        match self.action() {
            Action::Message { leg, change } => Some((leg, change)),
            _ => None,
        }
    }

    fn action(&self) -> Action {
        let of_reply = |change| Action::Message { leg: Leg::Reply, change };
        match *self {
            Self::Pause { who, span } => Action::Pause { who, span },
            Self::Crash { who, down } => Action::Crash { who, down },
            Self::Partition { who, span } => Action::Partition { who, span },
            Self::Message { leg, change } => Action::Message { leg, change },
            Self::Restart { data, down } => Action::Restart { data, down },
            Self::Failover { lost, down } => Action::Failover { lost, down },
            Self::Step { who, back, by } => Action::Step { who, back, by },
            Self::Skew { who, ppm } => Action::Skew { who, ppm },
            Self::Unconfirm => UNCONFIRM,
            Self::Only(clients) => Action::Crash { who: Who::Client(clients + 1), down: None },
            Self::Think(span) => Action::Message { leg: Leg::Request, change: Change::Delay(span) },
            Self::Overlap(span) => of_reply(Change::Reorder(span)),
            Self::Cancel(after) => of_reply(after.map_or(Change::Lose, Change::Duplicate)),
            Self::Latency(span) => of_reply(Change::Delay(span)),
            Self::Start(_) | Self::ShutDown(..) | Self::Block(..) | Self::Redis(..) => PLACEHOLDER,
        }
    }
}

impl LineTrigger {
    pub(super) fn of(trigger: &Trigger) -> Self {
        match *trigger {
            Trigger::At(span) => Self::At(span),
            Trigger::Grant { nth, client } => Self::Grant { nth, client },
            Trigger::Message { operation, nth, client } => Self::Message { operation, nth, client },
            Trigger::Point { ref name, nth, client } => {
                Self::Point { point: Point::of(name), nth, client }
            }
        }
    }
}

impl Point {
    /// Decodes the name of a [`Trigger::Point`].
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

    /// Returns whether a [`Trigger::Point`] with this name stands for a Redis event or a whole
    /// line, so that no fault can target an access with the same name.
    pub(crate) fn is_reserved(name: &str) -> bool {
        name == THE_START
            || matches!(Self::of(name), Self::Event(_))
            || name.contains(' ') && name.parse::<Line>().is_ok()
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
