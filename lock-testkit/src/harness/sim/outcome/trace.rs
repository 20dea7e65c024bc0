//! The trace: a log of every step of a run, from which reports are built.

use std::{fmt, panic::Location, sync::Arc, time::Duration};

use leasehold::{LockKey, Mode};

use super::{
    accesses::{AccessRecord, Caller, Tick},
    rounding::round_span,
    summary::{CallOutcome, RequestSummary},
};
use crate::{
    escape::escape_controls,
    harness::sim::plan::{Change, Leg, Operation},
};

/// The log of everything that happened in a run, in order.
///
/// `Display` prints one line per step, with its time. Runs with the same seed and settings have
/// identical traces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Trace {
    lines: Vec<Line>,
    accesses: Vec<AccessRecord>,
    /// A rendering of the store's data before the first access.
    initial_data: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Line {
    at: Tick,
    step: Step,
}

/// How the server ended a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Ended {
    Expired,
    Released,
    Revoked,
    HandedOver,
    /// The server lost its data, or its clock was stepped.
    Forgotten,
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "expired",
            Self::Released => "was released",
            Self::Revoked => "was revoked",
            Self::HandedOver => "was handed over",
            Self::Forgotten => "was dropped by the server",
        })
    }
}

/// Why a client stops considering a lease valid before it runs out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Parting {
    Releases,
    Detaches,
    /// The server has rejected a renewal, or announced a revocation.
    Lost,
}

impl Parting {
    /// What the client does, as in `releases lease 2`.
    pub(crate) fn describe(self, lease: u32) -> String {
        match self {
            Self::Releases => format!("releases lease {lease}"),
            Self::Detaches => format!("detaches lease {lease}"),
            Self::Lost => format!("learns that lease {lease} has ended"),
        }
    }
}

/// One step of a run.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// A client process starts.
    Starts {
        client: u32,
        life: u32,
        /// How far its clocks were ahead of the server's at the start of the run.
        ahead: Duration,
    },
    /// A client's main task finishes.
    Finishes { client: u32 },
    /// Code of a client panics. Client 0 is the server.
    Panics { client: u32 },
    /// A crash or a shutdown ends a client's process.
    Stops { client: u32 },
    /// A client sends a request to the lock server.
    Sends {
        client: u32,
        call: u64,
        operation: Operation,
        about: Arc<RequestSummary>,
        caller: Caller,
    },
    /// The server receives a request.
    Arrives { call: u64 },
    /// The server sends a response.
    Responds { call: u64 },
    /// A client receives a response.
    Receives { client: u32, call: u64, about: Arc<RequestSummary>, outcome: CallOutcome },
    /// A client stops waiting for a response, because the call timed out or was dropped.
    GivesUp { client: u32, call: u64, about: Arc<RequestSummary> },
    /// A client uses a feature that the simulator does not support.
    Unsupported { client: u32, what: &'static str },
    /// A request or a response is lost.
    Lost { call: u64 },
    /// A call fails because its connection broke.
    Broken { call: u64 },
    /// A client reaches a named point or access.
    Point {
        client: u32,
        name: Arc<str>,
        /// Whether it is an access whose request or response can be lost.
        is_fallible: bool,
    },
    /// A delayed request of a client reaches a store.
    DelayedAccess { client: u32, name: Arc<str> },
    /// The server grants a lease. Later steps refer to it by the number `lease`.
    Granted {
        lease: u32,
        client: u32,
        keys: KeyList,
        token: u64,
        ttl: Duration,
        /// The code that requested it.
        caller: Caller,
        /// Whether it sets or checks the mark of a job, and so protects no access.
        is_mark: bool,
    },
    /// The server ends a lease.
    Ended { lease: u32, how: Ended },
    /// A client has received a grant or an extension of a lease.
    LeaseConfirmed { client: u32, lease: u32, until_ns: u64 },
    /// A client is notified that it can't rely on a lease, which the server still has.
    Unconfirmed { client: u32, lease: u32 },
    /// A client stops considering a lease valid.
    Parts { client: u32, lease: u32, how: Parting },
    /// A store executes an access.
    Access {
        client: u32,
        name: Arc<str>,
        origin: Origin,
        /// The leases on which it relied when it was sent. See [`AccessRecord::held`].
        held: Vec<u32>,
        /// Their mode, if all of them are read locks or permits.
        shared: Option<Mode>,
        /// The most relevant of them: one that had ended, or else the newest.
        lease: Option<u32>,
        /// Whether the server still has `lease`.
        live: bool,
        /// A rendering of the store's data after the access.
        shows: Option<Arc<str>>,
        /// Whether the access panicked, as when an assertion in it fails.
        panicked: bool,
    },
    /// A store's response is lost.
    AccessResponseLost { client: u32, name: Arc<str> },
    /// A client drops an access that it has sent.
    AccessDropped { client: u32, name: Arc<str> },
    /// A request to the service of a client is dropped. `request` is its index among the calls.
    RequestDropped { client: u32, request: usize },
    /// The fault with this description is injected.
    Fault(Arc<str>),
    /// The fault with this description ends.
    FaultEnded(Arc<str>),
    /// A storm changes a message of the call that this client has just sent.
    Storm { client: u32, leg: Leg, change: Change },
    /// The fault phase ends.
    FaultPhaseEnded,
    /// Something happens to the servers of a deployment.
    #[cfg_attr(not(feature = "redis"), expect(dead_code, reason = "only Redis is deployed"))]
    Servers(Arc<str>),
    /// A client logs a message.
    Log { client: u32, words: Arc<str>, author: Author },
}

/// Who wrote a log message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Author {
    /// Its backticks mark code.
    Harness,
    /// It is shown as it is.
    User,
}

/// The line of the user's code that makes an access, or that has opened its connection.
pub(crate) type CallSite = &'static Location<'static>;

/// Where an access comes from. Reports show it, but the text of a trace does not: that stays the
/// same when code is moved.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Origin {
    pub(in crate::harness::sim) code: CallSite,
    /// Whether a spawned tokio task made it.
    pub(crate) in_task: bool,
    pub(crate) content: Content,
}

/// What is known about the purpose of an access.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Content {
    /// Nothing beyond its name and call site.
    Unknown,
    /// The start of its SQL.
    Statement(Arc<str>),
    /// Work of a database driver that touches no data and so needs no lease, with a description.
    Overhead(&'static str),
}

impl Content {
    pub(crate) const LOGIN: Self = Self::Overhead("authenticates");
}

impl Origin {
    pub(in crate::harness::sim) fn here(code: CallSite, content: Content) -> Self {
        Self { code, in_task: tokio::task::try_id().is_some(), content }
    }

    /// Whether both have the same call site and statement.
    pub(crate) fn has_code_of(&self, other: &Self) -> bool {
        self.code == other.code && self.content == other.content
    }

    /// The file and the line of its call site.
    pub(crate) const fn site(&self) -> (&'static str, u32) {
        (self.code.file(), self.code.line())
    }

    /// The file and the line, as in `tests/shop.rs:12`, and the statement if there is one.
    pub(crate) fn line(&self) -> String {
        let statement = self.statement().map(|statement| format!(", {statement}"));
        format!("{}:{}{}", self.code.file(), self.code.line(), statement.unwrap_or_default())
    }

    /// The start of the statement, in quotes and with its control characters escaped.
    pub(crate) fn statement(&self) -> Option<String> {
        match &self.content {
            Content::Statement(statement) => Some(format!("{statement:?}")),
            Content::Unknown | Content::Overhead(_) => None,
        }
    }
}

/// The keys of a lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct KeyList(pub(crate) Vec<LockKey>);

impl KeyList {
    /// Whether the two have a key in common.
    pub(crate) fn intersects(&self, other: &Self) -> bool {
        self.0.iter().any(|key| other.0.contains(key))
    }
}

impl fmt::Display for KeyList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<_> = self.0.iter().map(|key| format!("{:?}", key.as_str())).collect();
        f.write_str(&keys.join(", "))
    }
}

/// Puts a name in backticks. As in Markdown, the fence is longer than any series of
/// backticks in the text.
pub(crate) fn quote_name(name: &str) -> String {
    let name = escape_controls(name);
    let longest = name.split(|letter| letter != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest + 1);
    if longest == 0 && !name.is_empty() {
        format!("`{name}`")
    } else {
        format!("{fence} {name} {fence}")
    }
}

/// Puts a request or its result in backticks.
pub(crate) fn quote_debug(value: &impl fmt::Debug) -> String {
    quote_name(&format!("{value:?}"))
}

/// What a client learns from a grant or a renewal.
pub(crate) fn describe_validity(lease: u32, until: Duration) -> String {
    format!("considers lease {lease} valid until {until:?}")
}

impl Trace {
    pub(in crate::harness::sim) fn add(&mut self, at_ns: u64, step: Step) {
        self.lines.push(Line { at: self.tick(at_ns), step });
    }

    /// Inserts a step at a past instant, before all other steps of that instant.
    pub(in crate::harness::sim) fn add_first(&mut self, at_ns: u64, step: Step) {
        let index = self.lines.partition_point(|line| line.at.at_ns < at_ns);
        self.lines.insert(index, Line { at: self.tick(at_ns), step });
    }

    /// The present moment, which is also that of the next step.
    pub(in crate::harness::sim) const fn tick(&self, at_ns: u64) -> Tick {
        Tick { at_ns, serial: self.lines.len() }
    }

    /// Adds the record of an access, and returns its index.
    pub(in crate::harness::sim) fn add_access(&mut self, record: AccessRecord) -> usize {
        self.accesses.push(record);
        self.accesses.len() - 1
    }

    pub(in crate::harness::sim) fn access_mut(
        &mut self,
        index: usize,
    ) -> Option<&mut AccessRecord> {
        self.accesses.get_mut(index)
    }

    /// The accesses, in the order in which their clients reached them.
    pub(crate) fn accesses(&self) -> &[AccessRecord] {
        &self.accesses
    }

    /// How the store's data looked before the first access, if the subject shows it.
    pub(crate) fn initial_data(&self) -> Option<&str> {
        self.initial_data.as_deref()
    }

    pub(crate) fn set_initial_data(&mut self, shows: Option<String>) {
        self.initial_data = shows;
    }

    /// Every step, with its instant.
    pub(crate) fn steps(&self) -> impl Iterator<Item = (u64, &Step)> {
        self.ticks().map(|(at, step)| (at.at_ns, step))
    }

    /// Every step, with its moment. The serial of an expiry tells when it was noticed.
    pub(crate) fn ticks(&self) -> impl Iterator<Item = (Tick, &Step)> {
        self.lines.iter().map(|line| (line.at, &line.step))
    }

    /// Returns the number of steps.
    #[must_use]
    pub fn len(&self) -> usize {
        self.lines.len()
    }

    /// Returns whether the trace has no steps.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at_ns, step) in self.steps() {
            writeln!(f, "{:?} {step}", Duration::from_nanos(at_ns))?;
        }
        Ok(())
    }
}

impl Step {
    /// For an access, its name, its client and its leases, followed by `data`.
    pub(crate) fn describe_access(&self, data: Option<&str>) -> Option<String> {
        let Self::Access { client, name, held, lease, live, panicked, .. } = self else {
            return None;
        };

        let leases = match (lease, &held[..]) {
            (None, _) => " without a lease".to_owned(),
            (Some(lease), _) if !live => format!(", whose lease {lease} has ended"),
            (Some(lease), [_]) => format!(", which holds lease {lease}"),
            (Some(_), _) => {
                let numbers: Vec<_> = held.iter().map(u32::to_string).collect();
                format!(", which holds leases {}", numbers.join(", "))
            }
        };
        let result = if *panicked { Some("the access panics") } else { data };
        let result = result.map(|result| format!(": {}", escape_controls(result)));
        let result = result.unwrap_or_default();
        Some(format!("{} for client {client}{leases}{result}", quote_name(name)))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Starts { client, life, ahead } => {
                let verb = if *life == 0 { "starts" } else { "restarts" };
                write!(f, "client {client} {verb}")?;
                if ahead.is_zero() || *life > 0 {
                    Ok(())
                } else {
                    write!(f, ", with its clock {:?} ahead", round_span(*ahead))
                }
            }
            Self::Finishes { client } => write!(f, "client {client}'s main task ends"),
            Self::Panics { client: 0 } => f.write_str("server panics"),
            Self::Panics { client } => write!(f, "client {client} panics"),
            Self::Stops { client } => write!(f, "the process of client {client} ends"),
            Self::Sends { client, call, operation, about, .. } => {
                write!(f, "client {client} sends {} #{call}: {about}", operation.word())
            }
            Self::Arrives { call } => write!(f, "server receives #{call}"),
            Self::Responds { call } => write!(f, "server responds to #{call}"),
            Self::Receives { client, call, about, outcome: CallOutcome::Granted(token) } => {
                write!(f, "client {client} is granted token {token} by #{call}: {about}")
            }
            Self::Receives { client, call, about, outcome } => {
                write!(f, "client {client} receives the response to #{call}, {about}: {outcome}")
            }
            Self::GivesUp { client, call, about } => {
                write!(f, "client {client} stops waiting for #{call}, {about}")
            }
            Self::Unsupported { client, what } => {
                write!(f, "client {client} calls `{what}`, which the simulator does not support")
            }
            Self::Lost { call } => write!(f, "a message of #{call} is lost"),
            Self::Broken { call } => write!(f, "the connection of #{call} breaks"),
            Self::Point { client, name, .. } => {
                write!(f, "client {client} reaches {}", quote_name(name))
            }
            Self::DelayedAccess { client, name } => {
                write!(f, "store receives client {client}'s delayed {}", quote_name(name))
            }
            Self::Granted { lease, client, keys, token, .. } => {
                write!(f, "server grants client {client} lease {lease} on {keys}, token {token}")
            }
            Self::Ended { lease, how } => write!(f, "lease {lease} {how}"),
            Self::LeaseConfirmed { client, lease, until_ns } => {
                let until = Duration::from_nanos(*until_ns);
                write!(f, "client {client} {}", describe_validity(*lease, until))
            }
            Self::Unconfirmed { client, lease } => {
                write!(f, "client {client} is told that lease {lease} is unconfirmed")
            }
            Self::Parts { client, lease, how } => {
                write!(f, "client {client} {}", how.describe(*lease))
            }
            Self::Access { shows, .. } => {
                let access = self.describe_access(shows.as_deref()).unwrap_or_default();
                write!(f, "store executes {access}")
            }
            Self::AccessResponseLost { client, name } => {
                write!(f, "client {client} gets no response to its {}", quote_name(name))
            }
            Self::AccessDropped { client, name } => {
                write!(f, "client {client} stops waiting for its {}", quote_name(name))
            }
            Self::RequestDropped { client, .. } => {
                write!(f, "client {client}: a request is cancelled")
            }
            Self::Fault(what) => write!(f, "fault: {}", escape_controls(what)),
            Self::FaultEnded(what) => write!(f, "fault ends: {}", escape_controls(what)),
            Self::Storm { client, leg, change } => {
                let message = match leg {
                    Leg::Request => format!("client {client}'s request to the lock server"),
                    Leg::Reply => format!("the lock server's response to client {client}"),
                };
                match change {
                    Change::Lose => write!(f, "fault: the storm drops {message}"),
                    Change::Delay(span) => write!(f, "fault: the storm delays {message} by {span}"),
                    Change::Reorder(span) => {
                        write!(f, "fault: the storm reorders {message} by {span}")
                    }
                    Change::Duplicate(_) => write!(f, "fault: the storm duplicates {message}"),
                }
            }
            Self::Servers(words) => f.write_str(words),
            Self::FaultPhaseEnded => f.write_str("fault injection ends"),
            Self::Log { client, words, .. } => {
                write!(f, "client {client}: {}", escape_controls(words))
            }
        }
    }
}
