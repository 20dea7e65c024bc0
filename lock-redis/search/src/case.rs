//! One run: its servers, its clients and its faults, all drawn from a seed.

use std::{fmt, sync::Arc, time::Duration};

use leasehold_testkit::{
    __internal::{Observer, on_tuned_redis},
    harness::{FaultPlan, Run, Sim, SimRedis},
    sim::Attempt,
};

use crate::{
    book::Book,
    dice::Dice,
    habits::{SHORT_TTLS, WorkloadConfig},
    judge::{self, Covered, Watcher},
    request::{PLANNED, Request},
    setup::Setup,
    site::Deployment,
    storms,
    theme::Theme,
    work,
};

#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(crate) seed: u64,
    pub(crate) site: Deployment,
    habits: WorkloadConfig,
    pub(crate) plan: FaultPlan,
    /// When the last fault of the drawn plan is over.
    storms_end: Duration,
    /// How long the programs go on after that. Only a long time shows what is slow to recover.
    calm: Duration,
}

impl Case {
    pub(crate) fn draw(seed: u64) -> Self {
        let site = Deployment::draw(&mut Dice::new(seed, 1), Theme::draw(seed));
        let habits = WorkloadConfig::draw(&mut Dice::new(seed, 2), &site);
        let (plan, storms_end) = storms::draw(&mut Dice::new(seed, 3), &site, &habits);
        let calm = Duration::from_secs(match site.theme {
            Theme::Fleet
            | Theme::Masses
            | Theme::Contract
            | Theme::Repeats
            | Theme::Restarts
            | Theme::Revocations
            | Theme::FullQuarantine
            | Theme::WornConnections
            | Theme::Resharding
            | Theme::Refusals
            | Theme::Incidents
            | Theme::Jobs
            | Theme::Overload => 0,
            Theme::Rewind => 10,
            _ => Dice::new(seed, 4).pick(&[1, 10]),
        });
        Self { seed, site, habits, plan, storms_end, calm }
    }

    /// One run of a fixed plan.
    pub(crate) fn planned(
        seed: u64,
        site: Deployment,
        requests: &[Request],
        plan: FaultPlan,
    ) -> Self {
        let habits = WorkloadConfig::planned(requests, &site);
        Self { seed, site, habits, plan, storms_end: PLANNED, calm: Duration::ZERO }
    }

    /// The same servers and programs under another plan.
    pub(crate) fn under(self, plan: FaultPlan) -> Self {
        Self { plan, storms_end: PLANNED, ..self }
    }

    /// Whether these words are in its description, or in a line of its plan.
    pub(crate) fn has(&self, words: &str) -> bool {
        self.to_string().contains(words)
            || self.plan.faults.iter().any(|fault| fault.to_string().contains(words))
    }

    pub(crate) fn attempt(&self) -> Attempt {
        Attempt { seed: self.seed, plan: self.plan.clone(), choices: None }
    }

    /// Runs the programs of this case under the plan of `attempt`, and judges the run. `also` sees
    /// the servers too.
    pub(crate) fn run(&self, attempt: &Attempt, also: Option<Arc<dyn Observer>>) -> Run {
        self.run_and_count(attempt, also).0
    }

    /// The same. It also returns how many leases the promises have covered.
    pub(crate) fn run_and_count(
        &self,
        attempt: &Attempt,
        also: Option<Arc<dyn Observer>>,
    ) -> (Run, Covered) {
        let (site, until) = (self.site, self.storms_end + self.calm);
        let book = Book::new(&site, &self.habits);
        let watcher = Arc::new(Watcher::new(site, book.clone(), also));
        let redis = match site.setup {
            Setup::One => SimRedis::one_server(),
            Setup::Address => SimRedis::replicas_behind_one_address(),
            Setup::Sentinels => SimRedis::sentinels(),
            Setup::Cluster => SimRedis::cluster(),
            Setup::Quorum => SimRedis::quorum(),
        };
        let redis = if site.plain_keys { redis.on_plain_keys() } else { redis };
        let redis = redis.settings(move |mut config| {
            if site.full_quarantine {
                config = config.full_quarantine().max_ttl(SHORT_TTLS);
            }
            if let Some(timeout) = site.response_timeout {
                config = config.response_timeout(timeout);
            }
            if let Some(retention) = site.retention {
                config = config.retention(retention);
            }
            config.lanes(site.lanes)
        });
        let sim = Sim::new(0).clients(site.clients).latency(site.latency).attempt(attempt);
        let sim = on_tuned_redis(
            sim.phases(self.storms_end, Duration::from_secs(200)),
            redis,
            |tuning| {
                tuning.replicas = site.replicas as usize;
                tuning.failover_timeout = Duration::from_millis(site.failover_timeout.into());
                tuning.sentinels_in_url = site.sentinels_in_url;
                tuning.failover_step = site.failover_step;
                tuning.handshake = site.handshake;
                tuning.has_real_elections = true;
                tuning.catches_up =
                    matches!(site.theme, Theme::Slowness | Theme::Overload | Theme::Incidents);
                let mut dice = Dice::new(self.seed, 5);
                tuning.clock_leads = (0..3 * (1 + site.replicas))
                    .map(|_| dice.number(0..site.skew + 1).into())
                    .collect();
                tuning.needs_replica = site.needs_replica;
                tuning.may_evict = site.may_evict && !site.plain_keys;
                tuning.observer = Some(Arc::<Watcher>::clone(&watcher));
            },
        );
        let mut run = sim
            .run(|node| work::program(node, self.seed, self.habits.clone(), book.clone(), until));
        let covered = judge::judge(&mut run, &site, &self.habits, &book, &watcher);
        (run, covered)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}\n{:?}\n{:?}", self.seed, self.site, self.habits)
    }
}
