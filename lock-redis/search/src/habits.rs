//! Which keys the programs of a run lock, how often, and for how long.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use crate::{
    dice::Dice,
    incident::{self, Incident},
    jobs::Calendar,
    mix::Mix,
    request::Request,
    site::Deployment,
    theme::Theme,
};

/// The longest ttl under a full quarantine.
pub(crate) const SHORT_TTLS: Duration = Duration::from_secs(10);
/// How many keys only probes ask for. In a Cluster they are on all shards.
pub(crate) const PROBED: usize = 3;
/// The last key, on which read locks are kept until the end.
const READ: &str = "read";

/// How long a full quarantine lasts with the ttls of the search, in ms.
pub(crate) const FULL_QUARANTINE: u32 = 23_000;
/// For how long a [`Role::Collector`] takes keys, in ms.
pub(crate) const COLLECTING: u32 = 14_000;
/// When a [`Role::Flood`] asks for too much, in ms.
pub(crate) const FLOOD: Range<u32> = 9_000..45_000;
/// The longest time that an answer takes then, in ms.
pub(crate) const ANSWER_IN_A_FLOOD: u32 = 2_000;

/// What the programs of a run have in common. Times are in ms.
#[derive(Clone, Debug)]
pub(crate) struct WorkloadConfig {
    /// Those that begin with `rw` are read/write locks, and those with `sem` semaphores.
    pub(crate) keys: Vec<String>,
    pub(crate) ttls: Vec<u32>,
    pub(crate) holds: &'static [u32],
    /// The role of each client.
    roles: Vec<Role>,
    pub(crate) mix: Mix,
    /// Whether the semaphores are resizable ones.
    pub(crate) is_resizable: bool,
    /// Whether some requests have a `Locker` of their own, which is then shut down.
    pub(crate) shuts_down: bool,
    /// Whether readers and writers also ask for the keys of semaphores.
    pub(crate) mixes_modes: bool,
    /// Whether some holders keep their leases until a storm is over.
    pub(crate) outlasts_storms: bool,
    pub(crate) revokes: bool,
    /// Whether the second client also tries keys whose guards it has just dropped.
    pub(crate) relocks: bool,
    /// Whether the lockers give up a renewal that is not answered soon.
    pub(crate) has_renew_timeout: bool,
    pub(crate) is_simple: bool,
    pub(crate) calendar: Calendar,
    /// Whether single calls for the marks of jobs fail all the time. The run then has no plan.
    pub(crate) has_flaky_marks: bool,
    pub(crate) incidents: Vec<Incident>,
    /// The requests of a fixed plan. The programs then draw none.
    pub(crate) requests: Vec<Request>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It has so many tasks that take locks all the time.
    Busy(u32),
    /// It takes a lock now and then, so the server forgets it in between.
    Sporadic,
    /// It does that without a `Locker`.
    Direct,
    /// It has no `Locker` either, and reads no answer to an acquire. It gives each up later.
    Hasty,
    /// It asks for keys that nobody holds.
    Probe,
    /// It begins to hold a read lock at some time, and keeps it. So it stays in the registry.
    Reader,
    /// It takes all keys at its start, and keeps them.
    Leader,
    /// It holds more read locks than one script reclaims.
    Hoarder,
    /// It holds more keys than one batch renews, and must keep each.
    Bulk,
    /// It has more waiters for one key than one script serves.
    Crowd,
    /// It asks for free keys at a steady rate, and must get each.
    Steady,
    /// It takes one key after the other from this time on, and keeps them. Then it is quiet.
    Collector { from: u32 },
    /// It asks for more free keys than its server answers, by tries or by requests that wait.
    Flood { waits: bool },
    /// It takes part in each kind of job.
    Host,
    /// It holds leases through each incident. If it `asks`, it also tries and waits all the time.
    Survivor { asks: bool },
    /// It tries a free key as soon as it has started, and is idle from then on.
    Newcomer,
    /// It takes one lock at most, when it starts. Only then does it listen to its servers.
    Idle,
    /// It makes the requests of a fixed plan.
    Planned { has_locker: bool },
}

impl Role {
    pub(crate) const fn has_locker(self) -> bool {
        !matches!(self, Self::Direct | Self::Hasty | Self::Planned { has_locker: false })
    }

    fn draw_all(dice: &mut Dice, site: &Deployment) -> Vec<Self> {
        use Role::{
            Bulk, Busy, Collector, Crowd, Direct, Flood, Hasty, Hoarder, Host, Idle, Leader,
            Newcomer, Probe, Reader, Sporadic, Steady, Survivor,
        };
        const ANY: &[Role] = &[Busy(1), Busy(2), Busy(4), Sporadic, Sporadic, Direct, Probe, Idle];
        // Little happens, so a fault goes unnoticed for a while.
        let is_quiet = dice.percent(if site.theme == Theme::Anything { 30 } else { 45 });
        let is_heavy = dice.percent(6) && !site.is_simple() && !site.full_quarantine;
        let choices = |client| -> &[Self] {
            match (site.theme, client) {
                (Theme::Incidents, 1) => &[Survivor { asks: true }],
                (Theme::Incidents, 2) => &[Survivor { asks: false }],
                (Theme::Incidents, _) => &[Newcomer],
                (Theme::Jobs, _) => &[Host],
                (Theme::Overload, _) => &[Flood { waits: true }, Flood { waits: false }],
                (Theme::FullQuarantine, 1) => &[Collector { from: FULL_QUARANTINE }],
                (Theme::FullQuarantine, _) if client == site.clients => &[Busy(1), Probe],
                (Theme::FullQuarantine, _) => &[Sporadic, Direct, Idle],
                (Theme::Resharding, 2) => &[Sporadic, Idle],
                (Theme::WornConnections | Theme::Resharding, 1) => &[Collector { from: 0 }],
                (Theme::WornConnections | Theme::Resharding, _) => &[Probe],
                (Theme::Refusals, 1) => &[Busy(2), Busy(3)],
                (Theme::Refusals, _) => &[Busy(1), Sporadic],
                (Theme::Fleet, 1) => &[Busy(1)],
                (Theme::Fleet, _) => &[Reader],
                (Theme::Masses, 1) => &[Bulk],
                (Theme::Masses, 2) if !site.is_simple() => &[Crowd],
                (Theme::Masses, _) => &[Probe],
                (Theme::Repeats | Theme::Restarts | Theme::Revocations, 1 | 2) => &[Busy(3)],
                (Theme::Repeats | Theme::Restarts | Theme::Revocations, _) => {
                    &[Sporadic, Direct, Probe]
                }
                (Theme::Contract, 1 | 2) => &[Busy(2), Busy(3)],
                (Theme::Contract, _) => &[Busy(1), Direct, Probe],
                (Theme::Slowness, 2) if is_heavy => &[Steady],
                (Theme::Absence | Theme::Replacement, 1) if is_heavy => &[Hoarder],
                (Theme::Absence, 1) if !site.is_simple() => {
                    &[Busy(3), Busy(3), Busy(3), Busy(3), Reader]
                }
                (Theme::Replacement, _) if client == site.clients => &[Busy(2)],
                (Theme::Replacement, 1) => &[Busy(1), Busy(2)],
                (Theme::Replacement, _) => &[Idle, Sporadic],
                (Theme::Resets, _) if is_quiet => &[Busy(1)],
                (Theme::Resets, _) => &[Busy(1), Busy(2), Busy(4)],
                (Theme::Lag, 1) if is_quiet => &[Direct],
                (Theme::Lag, 1) => &[Busy(6)],
                (Theme::Lag, _) => &[Busy(1), Busy(2), Sporadic, Probe],
                (Theme::Absence, _) if client == site.clients => &[Busy(2), Probe],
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
        (1..=site.clients).map(|client| dice.pick(choices(client))).collect()
    }
}

impl WorkloadConfig {
    pub(crate) fn draw(dice: &mut Dice, site: &Deployment) -> Self {
        let kinds: &[_] = match site.theme {
            _ if site.is_simple() => &["k"],
            Theme::FullQuarantine
            | Theme::WornConnections
            | Theme::Resharding
            | Theme::Incidents => &["k"],
            Theme::Rewind | Theme::SplitBrain | Theme::Refusals => &["k", "rw", "sem"],
            Theme::Contract => &["k", "k", "rw", "sem"],
            _ => &["k", "k", "k", "rw", "sem"],
        };
        let keys = dice.pick(match site.theme {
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
        let ttls: &[_] = match site.theme {
            _ if site.full_quarantine => &[3, 10],
            Theme::Fleet | Theme::Masses | Theme::WornConnections | Theme::Resharding => &[30],
            Theme::Refusals => &[5, 10, 30, 70, 70],
            Theme::Contract | Theme::Repeats => &[2, 2, 3, 10, 10],
            Theme::Votes => &[3, 5, 5, 10, 10, 30],
            Theme::Absence | Theme::Rewind | Theme::Lag => &[10, 30, 30, 30, 70],
            _ => &[3, 5, 10, 10, 30, 30, 70],
        };
        let holds: &[&[_]] = match site.theme {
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
        let roles = Role::draw_all(dice, site);
        let mixes_modes = site.theme == Theme::Contract && dice.percent(70);
        Self {
            keys: (0..keys).map(|it| format!("{}{it}", dice.pick(kinds))).collect(),
            ttls: match site.theme {
                Theme::Incidents => vec![dice.pick(&[5_000, 10_000]), 30_000],
                _ => (0..2).map(|_| dice.pick(ttls) * 1_000).collect(),
            },
            holds: dice.pick(holds),
            is_resizable: dice.percent(25)
                && !mixes_modes
                && roles.iter().all(|it| it.has_locker()),
            roles,
            mix: Mix::draw(dice, site),
            // A shutdown also signs off, which a process beside replicas does only at its end.
            shuts_down: matches!(site.theme, Theme::Contract | Theme::Incidents)
                && site.replicas == 0,
            mixes_modes,
            outlasts_storms: !matches!(
                site.theme,
                Theme::Repeats | Theme::Restarts | Theme::Refusals
            ),
            revokes: dice.percent(match site.theme {
                Theme::Revocations => 100,
                Theme::Jobs | Theme::Overload | Theme::WornConnections | Theme::Incidents => 0,
                Theme::Anything | Theme::Contract => 25,
                _ => 10,
            }),
            relocks: matches!(site.theme, Theme::Resets | Theme::Refusals) && !site.is_simple(),
            has_renew_timeout: matches!(site.theme, Theme::Contract | Theme::Revocations)
                && dice.percent(30),
            is_simple: site.is_simple(),
            calendar: dice.pick(&[Calendar::Regular, Calendar::Offset, Calendar::Function]),
            has_flaky_marks: site.theme == Theme::Jobs && dice.percent(20),
            incidents: match site.theme {
                Theme::Incidents => Incident::draw_all(dice, site),
                _ => Vec::new(),
            },
            requests: Vec::new(),
        }
    }

    pub(crate) fn planned(requests: &[Request], site: &Deployment) -> Self {
        let role = |client| {
            let mut its = requests.iter().filter(|it| it.clients.contains(&client));
            Role::Planned { has_locker: its.all(Request::has_locker) }
        };
        let keys: BTreeSet<_> = requests.iter().map(|it| it.key.clone()).collect();
        Self {
            keys: keys.into_iter().collect(),
            ttls: Vec::new(),
            holds: &[],
            roles: (1..=site.clients).map(role).collect(),
            mix: Mix::default(),
            is_resizable: false,
            shuts_down: false,
            mixes_modes: false,
            outlasts_storms: false,
            revokes: false,
            relocks: false,
            has_renew_timeout: false,
            is_simple: site.is_simple(),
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

    /// One of the keys that busy programs use.
    pub(crate) fn draw_key(&self, dice: &mut Dice) -> usize {
        dice.number(0..self.keys.len().try_into().unwrap_or(1)) as usize
    }

    pub(crate) fn all_keys(&self) -> impl Iterator<Item = String> {
        self.keys
            .iter()
            .cloned()
            .chain((0..PROBED).map(|number| format!("probe{number}")))
            .chain([READ.to_owned()])
    }
}
