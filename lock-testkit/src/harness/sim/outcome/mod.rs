//! The result of a run: its findings, trace, coverage and replay line.

pub(super) mod accesses;
pub(super) mod coverage;
pub(super) mod holdings;
pub(super) mod rounding;
pub(super) mod summary;
pub(super) mod trace;

use std::{fmt, sync::Arc, time::Duration};

use self::rounding::whole_millis;
use super::{Choices, Coverage, Fault, FaultPlan, Trace, Wait};
use crate::{
    bom::strip_bom,
    history::{History, Options, criteria},
};

/// The result of a simulation: what happened, and which checks failed.
#[derive(Clone, Debug)]
#[must_use]
pub struct Run {
    /// The lock requests and responses as the clients saw them, in true time.
    ///
    /// A history can't represent a handover, so a `resume` appears as a second holder's grant. Draw
    /// a run with [`Failure::html`](crate::harness::Failure::html), which knows the difference.
    pub history: History,
    /// The lock requests and responses as the server saw them, which the lock checker verifies.
    ///
    /// It ends where the specification no longer applies, for example at a failover or a backward
    /// step of the server's clock. Both can bring expired leases back.
    pub server: History,
    /// The options with which `server` was checked, including the slack for the server's clock.
    pub options: Options,
    /// The faults that were injected, in order.
    pub faults: Vec<FaultNote>,
    /// The faults of the plan that were not injected, because their trigger never fired or they had
    /// no target.
    pub missed: Vec<Fault>,
    /// What the clients exercised. A passing run with little coverage proves little.
    pub coverage: Coverage,
    /// The log of every step.
    pub trace: Trace,
    /// The failed checks. Reports explain the first.
    pub findings: Vec<Finding>,
    /// The limit at which a check gave up without a verdict, if one did.
    pub undecided: Option<String>,
    /// What is needed to replay this run.
    pub replay: SimReplay,
    /// When the run ended, in nanoseconds.
    pub ended_ns: u64,
}

impl Run {
    /// Returns the first of the [`findings`](Self::findings).
    #[must_use]
    pub fn finding(&self) -> Option<&Finding> {
        self.findings.first()
    }

    /// Returns whether the run has no findings.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.findings.is_empty()
    }

    /// Whether a [storm](super::Storm) paused a client or lost a message.
    pub(crate) fn stormed(&self) -> bool {
        let planned: Vec<_> = self.replay.plan.faults.iter().map(ToString::to_string).collect();
        self.faults.iter().any(|note| planned.iter().all(|fault| *fault != *note.words))
            || self.trace.steps().any(|(_, step)| matches!(step, super::Step::Lost { .. }))
    }

    /// Prepends a finding that says that the failure could not be reproduced.
    pub(super) fn mark_unrepeatable(&mut self) {
        let message = self.finding().map(ToString::to_string).unwrap_or_default();
        self.findings.insert(0, Finding::Unrepeatable(message));
    }

    /// Returns the first finding that describes a failure rather than nondeterminism.
    pub(crate) fn cause(&self) -> Option<&Finding> {
        self.findings
            .iter()
            .find(|finding| !matches!(finding, Finding::Unrepeatable(_) | Finding::Thread))
    }
}

/// The seed, fault plan and choices that reproduce a run.
///
/// Reports print it as `seed NUMBER / PLAN / CHOICES`. Parse that text and pass it to
/// [`Sim::again`](super::Sim::again), on a simulation with the same settings. Later releases read
/// the line too, but may give another trace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SimReplay {
    /// The seed of the lease ids and of the jitter.
    pub seed: u64,
    /// The fault plan.
    pub plan: FaultPlan,
    /// Every choice that the run made.
    pub choices: Choices,
}

impl fmt::Display for SimReplay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {} / {} / {}", self.seed, self.plan, self.choices)
    }
}

impl std::str::FromStr for SimReplay {
    type Err = ParseReplayError;

    fn from_str(text: &str) -> Result<Self, ParseReplayError> {
        let parts: Vec<&str> = strip_bom(text).split('/').map(str::trim).collect();
        let [seed, plan, choices] = parts[..] else { return Err(ParseReplayError::Parts) };
        let seed = seed.strip_prefix("seed ").and_then(|seed| seed.trim().parse().ok());
        Ok(Self {
            seed: seed.ok_or(ParseReplayError::Seed)?,
            plan: plan.parse()?,
            choices: choices.parse()?,
        })
    }
}

/// An error from parsing a [`SimReplay`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseReplayError {
    /// The text does not consist of three parts separated by `/`.
    #[error("invalid replay line: `seed NUMBER / PLAN / CHOICES` is expected")]
    Parts,
    /// The seed is missing, or is not a number.
    #[error("invalid replay line: `seed` and a number are expected first")]
    Seed,
    /// The plan is invalid.
    #[error(transparent)]
    Plan(#[from] super::ParsePlanError),
    /// The choices are invalid.
    #[error(transparent)]
    Choices(#[from] super::ParseChoicesError),
}

/// A record of an injected fault.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FaultNote {
    /// When it began, in nanoseconds of true time.
    pub from_ns: u64,
    /// When it ended, in nanoseconds of true time: equal to `from_ns` for a fault that takes no
    /// time, `u64::MAX` for one that never ended.
    pub to_ns: u64,
    /// The number of the affected client, from 1. `None` for the server, for several clients, and
    /// for a clock fault on `client N`.
    pub client: Option<u32>,
    /// The fault, in the syntax of plans.
    pub words: Arc<str>,
}

/// A failed check of a run. `G1` to `G9` refer to the guarantees in [`leasehold::guide`].
///
/// Three of the checks have limits:
///
/// - For a [`Deadlock`](Self::Deadlock), futures that are joined in one request count as one
///   holder. Spawn them if they share a key and can time out.
/// - A lease is not an [`Orphan`](Self::Orphan) if a handover explains it, or if a backward step of
///   the server's clock has revived it after its release. Tasks that hold their own leases, such as
///   leaders, are stopped first.
/// - The check of the [`Backend`](Self::Backend) stops at the first failover, backward step of the
///   server's clock, `resume`, `keep_permits` or raised token, and does not run on Redis.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finding {
    /// The server's responses violate the specification.
    Backend(criteria::Finding),
    /// G3: a client considered a lease valid after the server had ended it.
    NotHeld {
        /// The number of the client, from 1.
        client: u32,
        /// The key.
        key: String,
        /// The lease's token.
        token: u64,
        /// When, in nanoseconds.
        at_ns: u64,
    },
    /// G1: two clients believed at the same time that they held one key exclusively.
    TwoHolders {
        /// The key.
        key: String,
        /// The numbers of the clients, in the order of their tokens.
        clients: (u32, u32),
        /// Their tokens.
        tokens: (u64, u64),
        /// When the second client began to believe so, in nanoseconds.
        at_ns: u64,
    },
    /// G5: all clients have finished, but a lease is still on the server. Its client has not
    /// crashed, and no lost or duplicated message explains the lease.
    Orphan {
        /// The number of the client that was granted it, from 1.
        client: u32,
        /// The key.
        key: String,
        /// Its token.
        token: u64,
    },
    /// G7: these clients did not finish in time, although no more faults happened.
    Stuck {
        /// The numbers of the clients, from 1.
        clients: Vec<u32>,
        /// When the run stopped waiting for them, in nanoseconds.
        at_ns: u64,
    },
    /// These clients loop without letting any time pass.
    Spinning {
        /// The numbers of the clients, from 1.
        clients: Vec<u32>,
        /// When, in nanoseconds.
        at_ns: u64,
    },
    /// These clients wait for something outside the simulation, such as a thread. Nothing in the
    /// simulation woke them until the run ended.
    Foreign {
        /// The numbers of the clients, from 1.
        clients: Vec<u32>,
        /// When, in nanoseconds.
        at_ns: u64,
    },
    /// Another thread woke a task, or blocking work did not finish. Such a run can't be replayed.
    Thread,
    /// A failure did not reproduce when its run was replayed. Contains the original message.
    Unrepeatable(String),
    /// The code of a client or the server panicked.
    Panicked {
        /// The number of the client, from 1; 0 is the server.
        client: u32,
        /// The message of the panic.
        message: String,
    },
    /// Your own code reported this message, through [`Node::fail`](super::Node::fail) or
    /// [`Subject::holds`](crate::harness::Subject::holds).
    Failed(String),
    /// [`Subject::holds`](crate::harness::Subject::holds) panicked with this message, so it is
    /// unknown whether the service is correct.
    Unjudged(String),
    /// Without any fault, requests to a [harness](crate::harness)'s service waited for each other's
    /// keys for at least a sixth of a TTL. Only a timeout or an expiry could end the wait.
    Deadlock {
        /// The waits. Each is for the key that the next one holds.
        cycle: Vec<Wait>,
        /// When the first of them ended, in nanoseconds.
        at_ns: u64,
    },
    /// A request has left a lease behind by mistake.
    ///
    /// A harness looks for these ten TTLs after the client's last request, unless it is
    /// [lenient](crate::harness::Harness::lenient). It then replays the client's requests without
    /// faults or rivals. A lease is leaked in either of two cases:
    ///
    /// - In the replay, the request releases it.
    /// - It is still renewed, and a wait for its key failed in a run without faults. The harness
    ///   adds 100 generated requests to the replay: one of them waits for the key in vain, and none
    ///   releases it.
    ///
    /// So a client may keep a session that another request ends, or own a key for which it does not
    /// wait again. A key that is only ever tried, without a wait, counts as owned. The leases of
    /// spawned tasks are exempt.
    Leak {
        /// The number of the client, from 1.
        client: u32,
        /// The key.
        key: String,
    },
}

impl Finding {
    /// Returns a short name for the check that failed.
    ///
    /// Two runs with the same name probably show the same bug. For [`Failed`](Self::Failed), the
    /// name includes your message up to its first digit or colon.
    #[must_use]
    pub fn check(&self) -> String {
        match self {
            Self::Backend(finding) => finding.check(),
            Self::NotHeld { .. } => "validity".to_owned(),
            Self::TwoHolders { .. } => "two holders".to_owned(),
            Self::Orphan { .. } => "orphan".to_owned(),
            Self::Stuck { .. } => "stuck".to_owned(),
            Self::Spinning { .. } => "spinning".to_owned(),
            Self::Foreign { .. } | Self::Thread => "foreign".to_owned(),
            Self::Unrepeatable(_) => "unrepeatable".to_owned(),
            Self::Panicked { .. } => "panic".to_owned(),
            Self::Failed(message) => {
                let ends_prefix = |letter: char| letter == ':' || letter.is_ascii_digit();
                let (prefix, _) = message.split_once(ends_prefix).unwrap_or((message, ""));
                format!("failed {}", prefix.trim()).trim_end().to_owned()
            }
            Self::Deadlock { .. } => "deadlock".to_owned(),
            Self::Leak { .. } => "leak".to_owned(),
            Self::Unjudged(_) => "panic of the judgement".to_owned(),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Backend(finding) => write!(f, "the backend: {finding}"),
            Self::NotHeld { client, key, token, at_ns } => write!(
                f,
                "G3 client {client} still relied on its lease on {key:?} with token {token} at {:?}, but the server had ended it",
                Duration::from_nanos(*at_ns)
            ),
            Self::TwoHolders { key, clients: (one, other), tokens: (old, new), at_ns } => write!(
                f,
                "G1 clients {one} and {other} both relied on an exclusive lease on {key:?} at {:?}, with tokens {old} and {new}",
                Duration::from_nanos(*at_ns)
            ),
            Self::Orphan { client, key, token } => write!(
                f,
                "G5 client {client} has finished, but its lease on {key:?} with token {token} is still on the server: a guard was \
                 forgotten, or a task still has it. If that is intended, stop the task when the service is dropped, or in \
                 `Subject::stop`"
            ),
            Self::Stuck { clients, at_ns } => write!(
                f,
                "G7 {} hangs: it was still running at the time limit of {:?}, after all faults had ended. If it only \
                 needs more time, shorten its sleeps and periods, or set `Sim::phases`",
                describe_clients(clients), whole_millis(*at_ns)
            ),
            Self::Spinning { clients, at_ns } => write!(
                f,
                "{} is in a busy loop at {:?}, so simulated time cannot advance: back off between retries with \
                 `tokio::time::sleep`",
                describe_clients(clients), whole_millis(*at_ns)
            ),
            Self::Foreign { clients, at_ns } => write!(
                f,
                "{} hangs: since {:?}, it has been waiting for something that did not come within the simulation, such as a message \
                 that nobody sends, a thread, a connection made outside the run, or a timer beyond `Sim::phases`",
                describe_clients(clients), whole_millis(*at_ns)
            ),
            Self::Thread => f.write_str(
                "threads can't be simulated: another thread woke a task, or `spawn_blocking` took over 10 s. Use `tokio::spawn`, and \
                 `spawn_blocking` only for work that waits for no task",
            ),
            Self::Unrepeatable(message) => write!(
                f,
                "{message} (not reproducible: a replay of this run had a different result. Look for a `select!` without \
                 `biased;`, or a decision based on `HashMap` order or `SystemTime`)"
            ),
            Self::Panicked { client, message } => {
                match client {
                    0 => write!(f, "the server panicked: {message}")?,
                    _ => write!(f, "client {client} panicked: {message}")?,
                }
                if message.contains("IO is disabled") {
                    f.write_str(
                        " (sockets can't be simulated: reach a database through `SimStore::access_on`, `SimStore::postgres` or \
                         `SimStore::redis`, and call a router without a listener)",
                    )?;
                }
                Ok(())
            }
            Self::Failed(message) => f.write_str(message),
            Self::Deadlock { cycle, .. } => {
                let links: Vec<_> = cycle.iter().map(Wait::to_string).collect();
                write!(f, "deadlock: {}", links.join("; "))
            }
            Self::Leak { client, key } => write!(
                f,
                "leak: client {client} still holds {key:?} long after the end of the request that took it. Let that request \
                 own its guard, so that a drop or an early return releases the key too"
            ),
            Self::Unjudged(message) => write!(f, "the invariant check panicked: {message}"),
        }
    }
}

fn describe_clients(clients: &[u32]) -> String {
    let numbers: Vec<_> = clients.iter().map(u32::to_string).collect();
    match &numbers[..] {
        [one] => format!("client {one}"),
        many => format!("each of the clients {}", many.join(", ")),
    }
}
