//! A test case: the deployment, workload and faults that one seed generates, and how they are run.

use std::{fmt, sync::Arc, time::Duration};

use leasehold_testkit::{
    __internal::{Attempt, Observer, on_tuned_redis},
    harness::{FaultPlan, Run, Sim, SimRedis},
};

use crate::{
    client_log::SharedLog,
    deployment::Deployment,
    faults,
    figure::Figure,
    oracle::{self, Monitor, PromiseCoverage},
    request::{PLAN_DURATION, Request},
    rng::SeededRng,
    setup::Setup,
    theme::Theme,
    workload,
    workload_config::{QUARANTINE_MAX_TTL, WorkloadConfig},
};

#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(crate) seed: u64,
    pub(crate) deployment: Deployment,
    workload: WorkloadConfig,
    pub(crate) plan: FaultPlan,
    /// The exact costs that a fixed plan states.
    figures: Vec<Figure>,
    /// When the last fault of the generated plan ends.
    faults_end: Duration,
    /// How long the workload continues after that. Only a long cooldown exposes a slow recovery.
    cooldown: Duration,
}

impl Case {
    pub(crate) fn generate(seed: u64) -> Self {
        let deployment = Deployment::generate(&mut SeededRng::new(seed, 1), Theme::generate(seed));
        let workload = WorkloadConfig::generate(&mut SeededRng::new(seed, 2), &deployment);
        let (plan, faults_end) =
            faults::generate(&mut SeededRng::new(seed, 3), &deployment, &workload);

        let cooldown = Duration::from_secs(match deployment.theme {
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
            _ => SeededRng::new(seed, 4).pick(&[1, 10]),
        });

        Self { seed, deployment, workload, plan, figures: Vec::new(), faults_end, cooldown }
    }

    /// One run of a fixed plan.
    pub(crate) fn planned(
        seed: u64,
        deployment: Deployment,
        requests: &[Request],
        figures: Vec<Figure>,
        plan: FaultPlan,
    ) -> Self {
        let workload = WorkloadConfig::planned(requests, &deployment);
        let times =
            requests.iter().map(Request::last_time).chain(figures.iter().map(Figure::last_time));
        let faults_end = times.fold(PLAN_DURATION, Duration::max);
        Self { seed, deployment, workload, plan, figures, faults_end, cooldown: Duration::ZERO }
    }

    /// The same deployment and workload with another fault plan.
    pub(crate) fn with_plan(self, plan: FaultPlan) -> Self {
        Self { plan, faults_end: PLAN_DURATION, ..self }
    }

    /// Whether the description of this case, or a line of its plan, contains `text`.
    pub(crate) fn mentions(&self, text: &str) -> bool {
        self.to_string().contains(text)
            || self.plan.faults.iter().any(|fault| fault.to_string().contains(text))
    }

    pub(crate) fn attempt(&self) -> Attempt {
        Attempt { seed: self.seed, plan: self.plan.clone(), choices: None }
    }

    /// Runs the workload with the faults of `attempt`, and lets the oracle check the run.
    /// `extra_observer` receives the same server events as the oracle.
    pub(crate) fn run(&self, attempt: &Attempt, extra_observer: Option<Arc<dyn Observer>>) -> Run {
        self.run_and_count(attempt, extra_observer).0
    }

    /// Like [`run`](Self::run), but also counts the leases that the promises covered.
    pub(crate) fn run_and_count(
        &self,
        attempt: &Attempt,
        extra_observer: Option<Arc<dyn Observer>>,
    ) -> (Run, PromiseCoverage) {
        let log = SharedLog::new(&self.deployment, &self.workload);
        let monitor = Arc::new(Monitor::new(self.deployment, log.clone(), extra_observer));

        let until = self.faults_end + self.cooldown;
        let mut run = self
            .simulator(attempt, &monitor)
            .run(|node| workload::run(node, self.seed, self.workload.clone(), log.clone(), until));

        let covered = oracle::check(
            &mut run,
            &self.deployment,
            &self.workload,
            &self.figures,
            &log,
            &monitor,
        );
        (run, covered)
    }

    /// The simulated servers, and the settings of the backends that connect to them.
    fn redis(&self) -> SimRedis {
        let deployment = self.deployment;
        let redis = match deployment.setup {
            Setup::One => SimRedis::one_server(),
            Setup::Address => SimRedis::replicas_behind_one_address(),
            Setup::Sentinels => SimRedis::sentinels(),
            Setup::Cluster => SimRedis::cluster(),
            Setup::Quorum => SimRedis::quorum(),
        };
        let redis = if deployment.plain_keys { redis.on_plain_keys() } else { redis };

        redis.settings(move |mut config| {
            if deployment.full_quarantine {
                config = config.full_quarantine().max_ttl(QUARANTINE_MAX_TTL);
            }
            if let Some(timeout) = deployment.response_timeout {
                config = config.response_timeout(timeout);
            }
            if let Some(timeout) = deployment.connection_timeout {
                config = config.connection_timeout(timeout);
            }
            config.lanes(deployment.lanes)
        })
    }

    fn simulator(&self, attempt: &Attempt, monitor: &Arc<Monitor>) -> Sim {
        let deployment = self.deployment;
        let sim = Sim::new(0)
            .clients(deployment.clients)
            .latency(deployment.latency)
            .phases(self.faults_end, Duration::from_secs(200));

        on_tuned_redis(attempt.on(sim), self.redis(), |tuning| {
            tuning.replicas = deployment.replicas as usize;
            tuning.failover_timeout = Duration::from_millis(deployment.failover_timeout.into());
            tuning.sentinels_in_url = deployment.sentinels_in_url;
            tuning.failover_step = deployment.failover_step;
            tuning.handshake = deployment.handshake;
            tuning.catches_up = deployment.catches_up;

            let mut rng = SeededRng::new(self.seed, 5);
            tuning.clock_leads = (0..3 * (1 + deployment.replicas))
                .map(|_| rng.in_range(0..deployment.skew + 1).into())
                .collect();

            tuning.needs_replica = deployment.needs_replica;
            tuning.may_evict = deployment.may_evict && !deployment.plain_keys;
            tuning.observer = Some(Arc::<Monitor>::clone(monitor));
        })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}\n{:?}\n{:?}", self.seed, self.deployment, self.workload)
    }
}
