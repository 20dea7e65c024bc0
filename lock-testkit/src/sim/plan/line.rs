//! A line of a plan, with all that its words can say.
//!
//! Programs match on every variant of [`Action`] and [`Trigger`], so neither can get another one.
//! A line that does not fit them is kept in its [`Fault`] as text.

use super::{Action, EVENTS, Fault, ON, Place, RedisFault, Span, Trigger, Who, read, words::Words};

/// The action of a [`Fault`] whose trigger has the text of its line for a name.
const AS_TEXT: Action = Action::Crash { who: Who::Server, down: Some(Span::ZERO) };

#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) what: What,
    pub(crate) when: Trigger,
    /// `from SPAN`: earlier occasions don't count.
    pub(crate) from: Span,
    /// `plus SPAN`: the fault happens this long after its occasion.
    pub(crate) plus: Span,
}

#[derive(Clone, Debug)]
pub(crate) enum What {
    Action(Action),
    /// `block WHO for SPAN`: a pause that the backend's thread does not share.
    Block(Who, Span),
    /// A fault of Redis, and how long it lasts.
    Redis(RedisFault, Span),
}

impl What {
    /// Whether it names `holder`.
    pub(super) fn is_of_holder(&self) -> bool {
        match self {
            Self::Action(action) => action.who() == Some(Who::Holder),
            Self::Block(who, _) => *who == Who::Holder,
            Self::Redis(fault, _) => fault.groups().concat().contains(&Place::Clients(Who::Holder)),
        }
    }
}

impl Line {
    /// The event of Redis that it happens `on`.
    pub(crate) fn event(&self) -> Option<&str> {
        let Trigger::Point { name, .. } = &self.when else { return None };
        name.strip_prefix(ON).filter(|event| EVENTS.contains(event))
    }

    /// Whether it can happen only on a simulated Redis.
    pub(crate) fn needs_redis(&self) -> bool {
        !matches!(self.what, What::Action(_)) || self.event().is_some()
    }

    pub(super) fn of(Fault { action, when }: Fault) -> Self {
        Self { what: What::Action(action), when, from: Span::ZERO, plus: Span::ZERO }
    }

    /// The line as a fault. `text` is what it was read from.
    pub(super) fn into_fault(self, text: &str) -> Fault {
        match self {
            Self { what: What::Action(action), when, from: Span::ZERO, plus: Span::ZERO } => {
                Fault { action, when }
            }
            _ => {
                let name = text.split_whitespace().collect::<Vec<_>>().join(" ");
                Fault { action: AS_TEXT, when: Trigger::Point { name, nth: 1, client: None } }
            }
        }
    }
}

impl Fault {
    /// The text of the line, if that is how this fault keeps it.
    pub(super) fn text(&self) -> Option<&str> {
        match (self.action, &self.when) {
            (AS_TEXT, Trigger::Point { name, .. }) if name.contains(' ') => Some(name),
            _ => None,
        }
    }

    pub(crate) fn line(&self) -> Line {
        let read = self.text().and_then(|text| read::line(&mut Words::of(text, 1, 1)).ok());
        read.unwrap_or_else(|| Line::of(self.clone()))
    }
}
