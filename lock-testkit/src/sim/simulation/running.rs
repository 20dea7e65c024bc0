//! Makes the nodes of a run, drives it, and judges it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use leasehold::{
    __internal::{with_period_listener, with_simulated_thread},
    LockBackend, Runtime, Timestamp,
    runtime::{Entropy, SeededEntropy, Spawn},
};

use super::{Sim, stage::Stage};
use crate::{
    check::{Limits, lock::Options},
    generate::{self, Criteria, mix},
    model::lock::Slack,
    record::{Recorder, Recording},
    sim::{
        backend::SimBackend,
        choices::Chooser,
        clock::ClientClock,
        driver::{Body, Driver},
        node::Node,
        outcome::{Finding, Run, SimReplay},
        server::Server,
        thread::Thread,
        watched::Watched,
        world::{Tasks, World},
    },
};

impl Sim {
    pub(super) fn run_boxed(&self, body: &Body<'_>) -> Run {
        if tokio::runtime::Handle::try_current().is_ok() {
            // One runtime can't be driven from within another, such as that of `#[tokio::test]`.
            let ran = std::thread::scope(|scope| scope.spawn(|| self.run_boxed(body)).join());
            return ran.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
        let Stage { world, server, clients, executor } = self.stage();
        let incoming = executor.incoming().clone();
        let make = |client, life, host| {
            let (incoming, world) = (incoming.clone(), Arc::clone(&world));
            self.node(Tasks { incoming, world, client, life, host: Some(host) }, &server, &clients)
        };
        let mut driver = Driver {
            world: Arc::clone(&world),
            server: Arc::clone(&server),
            executor,
            body,
            make: &make,
            bodies: BTreeMap::new(),
            machines: BTreeMap::new(),
            last_poll: Timestamp::ORIGIN,
            handlers: BTreeSet::new(),
            busy: 0,
            next_look: Timestamp::ORIGIN,
        };
        driver.run();
        driver.end();
        drop(driver);
        self.judge(&world, &server, &clients)
    }

    fn node(&self, tasks: Tasks, server: &Arc<Server>, clients: &Recording) -> Node {
        let (world, client, life) = (&Arc::clone(&tasks.world), tasks.client, tasks.life);
        let mut state = world.state();
        // Every client has a link, so the fallback is never used.
        let link = state.link(client);
        let (clock, wall, listeners) = link.map_or_else(
            || (world.server_clock.clone(), world.server_clock.clone(), Arc::default()),
            |link| (link.clock.clone(), link.wall.clone(), Arc::clone(&link.listeners)),
        );
        drop(state);
        let entropy = self.entropy(u64::from(client) << 32 | u64::from(life));
        let clocks = Arc::new(ClientClock { monotonic: clock.clone(), wall: wall.clone() });
        let runtime_on = |spawner: Arc<dyn Spawn>| {
            let runtime = Runtime::new(clocks, entropy, spawner);
            match self.settings.jobs.clone() {
                Some(jobs) => with_period_listener(runtime, jobs.listener()),
                None => runtime,
            }
        };

        let (runtime, backend): (_, Arc<dyn LockBackend>) = match world.deployment.get() {
            Some(deployment) => {
                let thread = Arc::new(Thread::new(tasks));
                let runtime = runtime_on(Arc::<Thread>::clone(&thread));
                let runtime = with_simulated_thread(runtime, thread);
                let inner = deployment.backend(client, life, &runtime);
                let world = Arc::clone(world);
                (runtime, Arc::new(Watched { world, client, life, inner, listeners }))
            }
            None => {
                let runtime = leasehold::__internal::for_replays(runtime_on(Arc::new(tasks)));
                let backend = SimBackend {
                    world: Arc::clone(world),
                    client,
                    life,
                    clock,
                    runtime: runtime.clone(),
                    capabilities: server.backend().capabilities(),
                    votes: server.backend().voter().is_some(),
                    hands_over: server.backend().handover().is_some(),
                    listeners,
                };
                (runtime, Arc::new(backend))
            }
        };
        let recorder =
            Recorder::over(backend, clients.clone(), format!("c{client}")).forwarding_all();
        let (wall, backend) = (Arc::new(wall), Arc::new(recorder));
        Node { world: Arc::clone(world), client, life, runtime, wall, backend }
    }

    /// Randomness that the seed decides, with a separate stream for each `number`.
    pub(super) fn entropy(&self, number: u64) -> Arc<dyn Entropy> {
        Arc::new(SeededEntropy::new(mix(self.seed ^ mix(number))))
    }

    fn judge(&self, world: &World, server: &Server, clients: &Recording) -> Run {
        let mut state = world.state();
        let host = std::mem::take(&mut state.host);
        let mut findings = std::mem::take(&mut state.findings);
        let slack = Slack { rate_ppm: host.ppm, jitter_ns: host.stepped_ns, ..Slack::EXACT };
        let limits = Limits { explored: 5_000_000, alive: 20_000 };
        let options = Options { slack, limits, ..Options::default() };
        let ran = Criteria { options, ..Criteria::default() }.judge(server.history());
        let mut undecided = None;
        match ran.finding {
            Some(generate::Finding::Undecided(reached)) => undecided = Some(reached.to_string()),
            Some(finding) => findings.insert(0, Finding::Backend(finding)),
            None => {}
        }
        let chooser = std::mem::replace(&mut state.chooser, Chooser::seeded(0));
        let replay =
            SimReplay { seed: self.seed, plan: self.plan.clone(), choices: chooser.made() };
        Run {
            history: clients.history(),
            server: ran.history,
            options,
            faults: std::mem::take(&mut state.notes),
            missed: state.armed.missed(),
            coverage: std::mem::take(&mut state.coverage),
            trace: std::mem::take(&mut state.trace),
            findings,
            undecided,
            replay,
            ended_ns: world.now().as_nanos(),
        }
    }
}
