//! Which keys the programs of a run lock, how often, and for how long.

use std::time::Duration;

use crate::{case::Site, dice::Dice};

/// The longest ttl under a full quarantine.
pub(crate) const SHORT_TTLS: Duration = Duration::from_secs(10);
/// How many keys only probes ask for. In a Cluster they are on all shards.
pub(crate) const PROBED: usize = 3;
/// The last key, which only readers ask for.
pub(crate) const READ: &str = "read";

/// What the programs of a run have in common. Times are in ms.
#[derive(Clone, Debug)]
pub(crate) struct Habits {
    /// Those that begin with `rw` are read/write locks, and those with `sem` semaphores.
    pub(crate) keys: Vec<String>,
    pub(crate) ttls: Vec<u32>,
    pub(crate) holds: &'static [u32],
    /// The role of each client, from the first on, and again from the beginning.
    pub(crate) roles: Vec<Role>,
    pub(crate) revokes: bool,
    pub(crate) is_simple: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It has so many tasks that take locks all the time.
    Busy(u32),
    /// It takes a lock now and then, so the server forgets it in between.
    Sporadic,
    /// It asks for keys that nobody holds.
    Probe,
    /// It begins to hold a read lock at some time, and keeps it. So it stays in the registry.
    Reader,
    /// It never takes a lock.
    Idle,
}

impl Habits {
    pub(crate) fn draw(dice: &mut Dice, site: &Site) -> Self {
        use Role::{Busy, Idle, Probe, Reader, Sporadic};
        let kinds: &[_] = if site.is_simple() { &["k"] } else { &["k", "k", "k", "rw", "sem"] };
        let keys =
            (0..dice.pick(&[2, 4, 6, 10])).map(|it| format!("{}{it}", dice.pick(kinds))).collect();
        let ttls: &[_] = if site.full_quarantine { &[3, 10] } else { &[3, 5, 10, 10, 30, 30, 70] };
        let holds: &[&[_]] =
            &[&[100, 1_000, 10_000], &[5_000, 25_000], &[30, 300, 2_000, 20_000], &[2, 20_000]];
        let roles = match site.is_fleet() {
            true => [Busy(1)].into_iter().chain((1..site.clients).map(|_| Reader)).collect(),
            // Little happens, so a fault goes unnoticed for a while.
            false if dice.percent(30) => {
                let others = (1..site.clients).map(|_| dice.pick(&[Sporadic, Idle]));
                [Busy(2)].into_iter().chain(others).collect()
            }
            false => {
                let others = (1..site.clients).map(|_| {
                    dice.pick(&[Busy(1), Busy(2), Busy(4), Sporadic, Sporadic, Probe, Idle])
                });
                [Busy(3)].into_iter().chain(others).collect()
            }
        };
        Self {
            keys,
            ttls: (0..2).map(|_| dice.pick(ttls) * 1_000).collect(),
            holds: dice.pick(holds),
            roles,
            revokes: dice.percent(20),
            is_simple: site.is_simple(),
        }
    }

    pub(crate) fn all_keys(&self) -> impl Iterator<Item = String> {
        self.keys
            .iter()
            .cloned()
            .chain((0..PROBED).map(|number| format!("probe{number}")))
            .chain([READ.to_owned()])
    }
}
