//! Executes a run: creates its nodes, drives it to the end, and checks the server's history.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use leasehold::{
    __internal::{with_sim_listener, with_simulated_thread},
    LockBackend, Runtime, Timestamp,
    runtime::{Entropy, SeededEntropy, Spawn},
};

use super::{Sim, choices::Chooser, listener::ProcessListener, setup::Components};
use crate::{
    harness::sim::{
        driver::{Body, Driver},
        machine::{clock::ClientClock, thread::Thread},
        node::{Node, backend::SimBackend, traced_backend::TracedBackend},
        outcome::{Finding, Run, SimReplay},
        server::Server,
        world::{Spawner, World},
    },
    history::{
        Limits, Options, Recorder, Recording, Slack,
        criteria::{self, Criteria},
    },
    split_mix::mix,
};

impl Sim {
    pub(super) fn run_boxed(&self, body: &Body<'_>) -> Run {
        if tokio::runtime::Handle::try_current().is_ok() {
            // One runtime can't be driven from within another, such as that of `#[tokio::test]`.
            let result = std::thread::scope(|scope| scope.spawn(|| self.run_boxed(body)).join());
            return result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }

        let Components { world, server, recording, executor } = self.set_up();
        let incoming = executor.incoming().clone();
        let make_node = |client, life, tokio_context| {
            let spawner = Spawner {
                incoming: incoming.clone(),
                world: Arc::clone(&world),
                client,
                life,
                tokio_context: Some(tokio_context),
            };
            self.node(spawner, &server, &recording)
        };

        let mut driver = Driver {
            world: Arc::clone(&world),
            server: Arc::clone(&server),
            executor,
            body,
            make_node: &make_node,
            main_tasks: BTreeMap::new(),
            machines: BTreeMap::new(),
            last_poll: Timestamp::ORIGIN,
            handlers: BTreeSet::new(),
            steps_at_instant: 0,
            next_timer_check: Timestamp::ORIGIN,
        };
        driver.run();
        driver.end();
        drop(driver);

        self.finish(&world, &server, &recording)
    }

    /// Creates the node of a new client process, with its runtime and backend.
    fn node(&self, spawner: Spawner, server: &Arc<Server>, recording: &Recording) -> Node {
        let Spawner { client, life, .. } = spawner;
        let world = &Arc::clone(&spawner.world);

        let mut state = world.state();
        // Every client has a host, so the fallback is never used.
        let host = state.client_host(client);
        let (clock, wall, listeners) = host.map_or_else(
            || (world.server_clock.clone(), world.server_clock.clone(), Arc::default()),
            |host| (host.clock.clone(), host.wall.clone(), Arc::clone(&host.listeners)),
        );
        drop(state);

        let entropy = self.entropy(u64::from(client) << 32 | u64::from(life));
        let clocks = Arc::new(ClientClock { monotonic: clock.clone(), wall: wall.clone() });
        let runtime_on = |spawner: Arc<dyn Spawn>| {
            let listener = Arc::new(ProcessListener::new(Arc::clone(world)));
            with_sim_listener(Runtime::new(clocks, entropy, spawner), listener)
        };

        let (runtime, backend): (_, Arc<dyn LockBackend>) = match world.deployment.get() {
            Some(deployment) => {
                let thread = Arc::new(Thread::new(spawner));
                let runtime = runtime_on(Arc::<Thread>::clone(&thread));
                let runtime = with_simulated_thread(runtime, thread);
                let inner = deployment.backend(client, life, &runtime);
                let world = Arc::clone(world);
                (runtime, Arc::new(TracedBackend { world, client, life, inner, listeners }))
            }
            None => {
                let runtime = runtime_on(Arc::new(spawner));
                let backend = SimBackend {
                    world: Arc::clone(world),
                    client,
                    life,
                    clock,
                    runtime: runtime.clone(),
                    capabilities: server.backend().capabilities(),
                    has_voter: server.backend().voter().is_some(),
                    has_handover: server.backend().handover().is_some(),
                    listeners,
                };
                (runtime, Arc::new(backend))
            }
        };

        let recorder =
            Recorder::over(backend, recording.clone(), format!("c{client}")).forwarding_all();
        Node {
            world: Arc::clone(world),
            client,
            life,
            runtime,
            wall: Arc::new(wall),
            backend: Arc::new(recorder),
        }
    }

    /// Derives an independent random stream from the seed for each `number`.
    pub(super) fn entropy(&self, number: u64) -> Arc<dyn Entropy> {
        Arc::new(SeededEntropy::new(mix(self.seed ^ mix(number))))
    }

    /// Runs the lock checker on the server's history, and collects the results of the run.
    fn finish(&self, world: &World, server: &Server, recording: &Recording) -> Run {
        let mut state = world.state();
        let server_host = std::mem::take(&mut state.server);
        let mut findings = std::mem::take(&mut state.findings);
        // If the service did not catch the panic, it is already a finding.
        findings.extend(state.store_panic.take().filter(|panic| !findings.contains(panic)));

        // The checker must allow for what faults did to the server's clock.
        let slack =
            Slack { rate_ppm: server_host.ppm, jitter_ns: server_host.stepped_ns, ..Slack::EXACT };
        let limits = Limits { explored: 5_000_000, alive: 20_000 };
        let options = Options { slack, limits, ..Options::default() };

        let mut history = server.history();
        history.forget_positions(&server_host.departures.requeued(&history));
        let result = Criteria { options, ..Criteria::default() }.judge(history);

        let mut undecided = None;
        match result.finding {
            Some(criteria::Finding::Undecided(reached)) => undecided = Some(reached.to_string()),
            Some(finding) => findings.insert(0, Finding::Backend(finding)),
            None => {}
        }

        let chooser = std::mem::replace(&mut state.chooser, Chooser::seeded(0));
        let replay =
            SimReplay { seed: self.seed, plan: self.plan.clone(), choices: chooser.into_choices() };
        Run {
            history: recording.history(),
            server: result.history,
            options,
            faults: std::mem::take(&mut state.fault_notes),
            missed: state.triggers.missed(),
            coverage: std::mem::take(&mut state.coverage),
            trace: std::mem::take(&mut state.trace),
            findings,
            undecided,
            replay,
            ended_ns: world.now().as_nanos(),
        }
    }
}
