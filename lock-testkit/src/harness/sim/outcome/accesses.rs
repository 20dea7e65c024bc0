//! What became of each store access, including those that the store never executed.

use std::{sync::Arc, time::Duration};

use super::trace::Origin;

/// A moment of a run. Many steps can share an instant, so it also counts the steps before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Tick {
    pub(crate) at_ns: u64,
    /// How many steps had been recorded.
    pub(crate) serial: usize,
}

impl Tick {
    /// The time since the start of the run.
    pub(crate) const fn time(self) -> Duration {
        Duration::from_nanos(self.at_ns)
    }

    /// Whether this moment came after `step`, which is the moment of a step.
    pub(crate) const fn follows(self, step: Self) -> bool {
        self.serial > step.serial
    }
}

/// The part of a client's process that makes an access, or a call to the lock server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Caller {
    /// The request to the service with this index among the calls of the run.
    Request(usize),
    /// A spawned tokio task. Tasks are numbered from 1, in the order in which they first call the
    /// lock server or the store.
    Task(usize),
    /// Other code, such as that which starts the service.
    Other,
}

impl Caller {
    pub(crate) const fn is_task(self) -> bool {
        matches!(self, Self::Task(_))
    }

    /// What reports call it.
    pub(crate) const fn noun(self) -> &'static str {
        match self {
            Self::Request(_) => "request",
            Self::Task(_) => "task",
            Self::Other => "client",
        }
    }
}

/// How an access ended for its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Ending {
    Answered,
    /// A message was lost, and the caller got an error.
    Failed,
    /// The caller dropped the access, and its process kept running.
    Dropped,
    /// The caller was unwound by a panic.
    Unwound,
    /// A crash or a shutdown ended the caller's process.
    Killed,
}

/// One access, from the moment at which its client reached its point.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct AccessRecord {
    pub(crate) client: u32,
    pub(crate) life: u32,
    pub(crate) caller: Caller,
    pub(crate) name: Arc<str>,
    pub(crate) origin: Origin,
    /// The leases on which its caller relied when it sent the request, or else when it reached the
    /// point: its own, or else those of its process that it may have been given.
    pub(crate) held: Vec<u32>,
    pub(crate) reached: Tick,
    /// The faults between `reached` and this moment were triggered by this access.
    pub(crate) prepared: Tick,
    pub(crate) is_request_lost: bool,
    pub(crate) is_reply_lost: bool,
    pub(crate) sent: Option<Tick>,
    /// The moment of the step in which the store executed it.
    pub(crate) executed: Option<Tick>,
    /// `None` if the caller was still waiting at the end of the run.
    pub(crate) end: Option<(Tick, Ending)>,
}

impl AccessRecord {
    /// Whether this access triggered the fault whose step has this moment.
    pub(crate) const fn triggered(&self, fault: Tick) -> bool {
        fault.follows(self.reached) && self.prepared.follows(fault)
    }

    /// Identifies its caller among those of all processes.
    pub(crate) const fn owner(&self) -> (u32, u32, Caller) {
        (self.client, self.life, self.caller)
    }

    /// Whether the same request or task made both accesses.
    pub(crate) fn has_caller_of(&self, other: &Self) -> bool {
        self.owner() == other.owner()
    }

    pub(crate) fn ending(&self) -> Option<Ending> {
        self.end.map(|(_, ending)| ending)
    }
}
