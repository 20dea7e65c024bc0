//! Generates the workload's configuration: which keys the clients lock, how often and for how long.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use crate::{
    deployment::Deployment,
    incident::{self, Incident},
    jobs::Calendar,
    mix::Mix,
    request::Request,
    rng::SeededRng,
    theme::Theme,
};

/// The `max_ttl` of a deployment with a full quarantine.
pub(crate) const QUARANTINE_MAX_TTL: Duration = Duration::from_secs(10);
/// How many keys are reserved for probes. In a Cluster, they cover all shards.
pub(crate) const PROBE_KEYS: usize = 3;
/// The last key, on which read locks are kept until the end.
const READ_KEY: &str = "read";

/// How long a full quarantine lasts with [`QUARANTINE_MAX_TTL`], in ms.
pub(crate) const FULL_QUARANTINE: u32 = 23_000;
/// How long a [`Role::Collector`] takes to acquire all keys, in ms.
pub(crate) const COLLECTION_TIME: u32 = 14_000;
/// When a [`Role::Flood`] overloads its server, in ms.
pub(crate) const FLOOD: Range<u32> = 9_000..45_000;
/// The longest round trip during a flood, in ms.
pub(crate) const FLOOD_ROUND_TRIP: u32 = 2_000;

/// The settings that all processes of a run share. Times are in ms.
///
/// `hunt --with` and the planted bugs select seeds by the `Debug` output of this type.
#[derive(Clone, Debug)]
pub(crate) struct WorkloadConfig {
    /// The contended keys. The prefix gives the kind: `k` for a mutex, `rw` for a read/write lock
    /// and `sem` for a semaphore.
    pub(crate) keys: Vec<String>,
    pub(crate) ttls: Vec<u32>,
    /// Upper bounds for how long a lease is held.
    pub(crate) holds: &'static [u32],
    /// The role of each client.
    roles: Vec<Role>,
    pub(crate) mix: Mix,
    /// Whether the semaphores are resizable ones.
    pub(crate) is_resizable: bool,
    /// Whether some requests have a `Locker` of their own, which is then shut down.
    pub(crate) shuts_down: bool,
    /// Whether read and write locks are also requested on the keys of semaphores.
    pub(crate) mixes_modes: bool,
    /// Whether some holders keep their leases until a storm is over.
    pub(crate) outlasts_storms: bool,
    /// Whether some clients also revoke leases, as an operator would.
    pub(crate) revokes: bool,
    /// Whether the second client also relocks keys right after dropping their guards.
    pub(crate) relocks: bool,
    /// Whether the lockers have a short `renew_timeout`.
    pub(crate) has_renew_timeout: bool,
    /// See [`Deployment::is_simple`].
    pub(crate) is_simple: bool,
    pub(crate) calendar: Calendar,
    /// Whether calls on the marks of jobs fail at random. The fault plan is then empty.
    pub(crate) has_flaky_marks: bool,
    pub(crate) incidents: Vec<Incident>,
    /// The requests of a fixed plan, which replace the generated ones.
    pub(crate) requests: Vec<Request>,
}

/// What a client does during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Takes locks continuously, in this many tasks.
    Busy(u32),
    /// Takes an occasional lock, and leaves the registry in between.
    Sporadic,
    /// Takes an occasional lock without a `Locker`.
    Direct,
    /// Like `Direct`, but never reads the response to an acquire, and releases the request later.
    Hasty,
    /// Requests keys that nobody holds.
    Probe,
    /// Takes a read lock at a random time and keeps it, so that it stays in the registry.
    Reader,
    /// Acquires all keys when it starts, and keeps them.
    Leader,
    /// Holds more read locks than one script call reclaims.
    Hoarder,
    /// Holds more keys than one batch renews, and must keep them all.
    Bulk,
    /// Has more waiters on one key than one script call serves.
    Crowd,
    /// Requests free keys at a constant rate, and must get them all.
    Steady,
    /// Acquires the keys one by one, starting at `from`, and then only holds them.
    Collector { from: u32 },
    /// Requests more free keys than its server can grant, with or without waiting.
    Flood { waits: bool },
    /// Runs every kind of job.
    Host,
    /// Holds leases through each incident. With `asks`, it also makes requests continuously.
    Survivor { asks: bool },
    /// Tries to lock a free key as soon as it starts, and is mostly idle afterwards.
    Newcomer,
    /// Takes at most one lock, when it starts. Without that lock, it subscribes to no messages.
    Idle,
    /// Makes the requests of a fixed plan.
    Planned { has_locker: bool },
}

impl Role {
    pub(crate) const fn has_locker(self) -> bool {
        !matches!(self, Self::Direct | Self::Hasty | Self::Planned { has_locker: false })
    }

    /// Picks a role for each client.
    fn generate_all(rng: &mut SeededRng, deployment: &Deployment) -> Vec<Self> {
        use Role::{
            Bulk, Busy, Collector, Crowd, Direct, Flood, Hasty, Hoarder, Host, Idle, Leader,
            Newcomer, Probe, Reader, Sporadic, Steady, Survivor,
        };
        const ANY: &[Role] = &[Busy(1), Busy(2), Busy(4), Sporadic, Sporadic, Direct, Probe, Idle];

        // In a quiet run, a fault goes unnoticed for a while.
        let is_quiet = rng.percent(if deployment.theme == Theme::Anything { 30 } else { 45 });
        let is_heavy = rng.percent(6) && !deployment.is_simple() && !deployment.full_quarantine;

        let choices = |client| -> &[Self] {
            match (deployment.theme, client) {
                (Theme::Incidents, 1) => &[Survivor { asks: true }],
                (Theme::Incidents, 2) => &[Survivor { asks: false }],
                (Theme::Incidents, _) => &[Newcomer],
                (Theme::Jobs, _) => &[Host],
                (Theme::Overload, _) => &[Flood { waits: true }, Flood { waits: false }],
                (Theme::FullQuarantine, 1) => &[Collector { from: FULL_QUARANTINE }],
                (Theme::FullQuarantine, _) if client == deployment.clients => &[Busy(1), Probe],
                (Theme::FullQuarantine, _) => &[Sporadic, Direct, Idle],
                (Theme::Resharding, 2) => &[Sporadic, Idle],
                (Theme::WornConnections | Theme::Resharding, 1) => &[Collector { from: 0 }],
                (Theme::WornConnections | Theme::Resharding, _) => &[Probe],
                (Theme::Refusals, 1) => &[Busy(2), Busy(3)],
                (Theme::Refusals, _) => &[Busy(1), Sporadic],
                (Theme::Fleet, 1) => &[Busy(1)],
                (Theme::Fleet, _) => &[Reader],
                (Theme::Masses, 1) => &[Bulk],
                (Theme::Masses, 2) if !deployment.is_simple() => &[Crowd],
                (Theme::Masses, _) => &[Probe],
                (Theme::Repeats | Theme::Restarts | Theme::Revocations, 1 | 2) => &[Busy(3)],
                (Theme::Repeats | Theme::Restarts | Theme::Revocations, _) => {
                    &[Sporadic, Direct, Probe]
                }
                (Theme::Contract, 1 | 2) => &[Busy(2), Busy(3)],
                (Theme::Contract, _) => &[Busy(1), Direct, Probe],
                (Theme::Slowness, 2) if is_heavy => &[Steady],
                (Theme::Absence | Theme::Replacement, 1) if is_heavy => &[Hoarder],
                (Theme::Absence, 1) if !deployment.is_simple() => {
                    &[Busy(3), Busy(3), Busy(3), Busy(3), Reader]
                }
                (Theme::Replacement, _) if client == deployment.clients => &[Busy(2)],
                (Theme::Replacement, 1) => &[Busy(1), Busy(2)],
                (Theme::Replacement, _) => &[Idle, Sporadic],
                (Theme::Resets, _) if is_quiet => &[Busy(1)],
                (Theme::Resets, _) => &[Busy(1), Busy(2), Busy(4)],
                (Theme::Lag, 1) if is_quiet => &[Direct],
                (Theme::Lag, 1) => &[Busy(6)],
                (Theme::Lag, _) => &[Busy(1), Busy(2), Sporadic, Probe],
                (Theme::Absence, _) if client == deployment.clients => &[Busy(2), Probe],
                (Theme::Absence, 2..) => &[Idle, Sporadic],
                (Theme::Votes, 1) => &[Leader, Busy(3)],
                (Theme::SplitBrain | Theme::OldPrimary | Theme::Votes, 2) => &[Busy(2)],
                (Theme::OldPrimary, 3..) => &[Busy(1), Direct, Hasty, Hasty, Probe],
                (Theme::Rewind, 2..) if is_quiet => &[Probe, Idle],
                (Theme::Anything | Theme::Slowness, 1) if is_quiet => &[Busy(2)],
                (Theme::Anything | Theme::Slowness, _) if is_quiet => &[Sporadic, Idle],
                (_, 1) => &[Busy(3)],
                _ => ANY,
            }
        };

        (1..=deployment.clients).map(|client| rng.pick(choices(client))).collect()
    }
}

impl WorkloadConfig {
    pub(crate) fn generate(rng: &mut SeededRng, deployment: &Deployment) -> Self {
        let key_prefixes: &[_] = match deployment.theme {
            _ if deployment.is_simple() => &["k"],
            Theme::FullQuarantine
            | Theme::WornConnections
            | Theme::Resharding
            | Theme::Incidents => &["k"],
            Theme::Rewind | Theme::SplitBrain | Theme::Refusals => &["k", "rw", "sem"],
            Theme::Contract => &["k", "k", "rw", "sem"],
            _ => &["k", "k", "k", "rw", "sem"],
        };

        let key_count = rng.pick(match deployment.theme {
            Theme::Rewind => &[1, 2, 4][..],
            Theme::Votes => &[1, 1, 2, 4],
            Theme::Resets => &[1, 2],
            Theme::OldPrimary => &[6, 16],
            Theme::Contract => &[1, 2, 3, 6],
            Theme::Repeats | Theme::Revocations => &[4, 8],
            Theme::Lag | Theme::Restarts | Theme::FullQuarantine => &[16],
            Theme::WornConnections | Theme::Resharding | Theme::Refusals => &[10],
            Theme::Jobs | Theme::Overload => &[1],
            Theme::Incidents => &[incident::KEYS],
            _ => &[2, 4, 6, 10],
        });

        let ttls: &[_] = match deployment.theme {
            _ if deployment.full_quarantine => &[3, 10],
            Theme::Fleet => &[30, 300],
            Theme::Masses | Theme::WornConnections | Theme::Resharding => &[30],
            Theme::Refusals => &[5, 10, 30, 70, 70],
            Theme::Contract | Theme::Repeats => &[2, 2, 3, 10, 10],
            Theme::Votes => &[3, 5, 5, 10, 10, 30],
            Theme::Absence | Theme::Rewind | Theme::Lag => &[10, 30, 30, 30, 70],
            _ => &[3, 5, 10, 10, 30, 30, 70],
        };

        let holds: &[&[_]] = match deployment.theme {
            Theme::Rewind => &[&[100, 600], &[30, 300, 2_000], &[300, 6_000]],
            Theme::Repeats => &[&[30, 300], &[100, 600]],
            Theme::Restarts | Theme::Refusals => &[&[300, 2_000], &[300, 6_000], &[300, 25_000]],
            Theme::Revocations => &[&[2_000, 20_000]],
            Theme::Resets => &[&[5, 30], &[30, 300], &[600, 2_000]],
            Theme::OldPrimary => &[&[100, 600], &[30, 300, 2_000]],
            Theme::Absence | Theme::Replacement => &[&[300, 2_000], &[1_000, 20_000], &[20_000]],
            Theme::Contract => &[&[30, 300, 1_000], &[100, 600, 5_000], &[300, 3_000, 16_000]],
            Theme::Lag => &[&[300, 4_000], &[4_000, 8_000]],
            _ => {
                &[&[100, 1_000, 10_000], &[5_000, 25_000], &[30, 300, 2_000, 20_000], &[2, 20_000]]
            }
        };

        let roles = Role::generate_all(rng, deployment);
        let mixes_modes = deployment.theme == Theme::Contract && rng.percent(70);

        Self {
            keys: (0..key_count)
                .map(|index| format!("{}{index}", rng.pick(key_prefixes)))
                .collect(),
            ttls: match deployment.theme {
                Theme::Incidents => vec![rng.pick(&[5_000, 10_000]), 30_000],
                _ => (0..2).map(|_| rng.pick(ttls) * 1_000).collect(),
            },
            holds: rng.pick(holds),
            is_resizable: rng.percent(25)
                && !mixes_modes
                && roles.iter().all(|role| role.has_locker()),
            roles,
            mix: Mix::generate(rng, deployment),
            // A shutdown also deregisters. With replicas, a process may do that only when it exits.
            shuts_down: matches!(deployment.theme, Theme::Contract | Theme::Incidents)
                && deployment.replicas == 0,
            mixes_modes,
            outlasts_storms: !matches!(
                deployment.theme,
                Theme::Repeats | Theme::Restarts | Theme::Refusals
            ),
            revokes: rng.percent(match deployment.theme {
                Theme::Revocations => 100,
                Theme::Jobs | Theme::Overload | Theme::WornConnections | Theme::Incidents => 0,
                Theme::Anything | Theme::Contract => 25,
                _ => 10,
            }),
            relocks: matches!(deployment.theme, Theme::Resets | Theme::Refusals)
                && !deployment.is_simple(),
            has_renew_timeout: matches!(deployment.theme, Theme::Contract | Theme::Revocations)
                && rng.percent(30),
            is_simple: deployment.is_simple(),
            calendar: rng.pick(&[Calendar::Regular, Calendar::Offset, Calendar::Function]),
            has_flaky_marks: deployment.theme == Theme::Jobs && rng.percent(20),
            incidents: match deployment.theme {
                Theme::Incidents => Incident::generate_all(rng, deployment),
                _ => Vec::new(),
            },
            requests: Vec::new(),
        }
    }

    /// The configuration for a fixed plan, in which nothing is random.
    pub(crate) fn planned(requests: &[Request], deployment: &Deployment) -> Self {
        let role = |client| {
            let mut own_requests =
                requests.iter().filter(|request| request.clients.contains(&client));
            Role::Planned { has_locker: own_requests.all(Request::has_locker) }
        };
        let keys: BTreeSet<_> = requests.iter().map(|request| request.key.clone()).collect();

        Self {
            keys: keys.into_iter().collect(),
            ttls: Vec::new(),
            holds: &[],
            roles: (1..=deployment.clients).map(role).collect(),
            mix: Mix::default(),
            is_resizable: false,
            shuts_down: false,
            mixes_modes: false,
            outlasts_storms: false,
            revokes: false,
            relocks: false,
            has_renew_timeout: false,
            is_simple: deployment.is_simple(),
            calendar: Calendar::Regular,
            has_flaky_marks: false,
            incidents: Vec::new(),
            requests: requests.to_vec(),
        }
    }

    pub(crate) fn has_steady_load(&self) -> bool {
        self.roles.contains(&Role::Steady)
    }

    pub(crate) fn longest_ttl(&self) -> Duration {
        Duration::from_millis(self.ttls.iter().copied().max().unwrap_or_default().into())
    }

    pub(crate) fn role(&self, client: u32) -> Role {
        self.roles[client as usize - 1]
    }

    /// Picks the index of a contended key.
    pub(crate) fn pick_key(&self, rng: &mut SeededRng) -> usize {
        rng.in_range(0..self.keys.len().try_into().unwrap_or(1)) as usize
    }

    /// All monitored keys in index order: the contended keys, those for probes, and the read key.
    pub(crate) fn all_keys(&self) -> impl Iterator<Item = String> {
        self.keys
            .iter()
            .cloned()
            .chain((0..PROBE_KEYS).map(|number| format!("probe{number}")))
            .chain([READ_KEY.to_owned()])
    }
}
