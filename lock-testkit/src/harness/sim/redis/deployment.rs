//! Implements [`Deployment`] for the simulated Redis, which connects it to the rest of a run.

use std::{collections::BTreeSet, mem, sync::Arc};

use leasehold::{__internal::Mutex, FencingToken, Holder, LockBackend, Runtime, Timestamp};
use leasehold_redis::__internal::on_machine;

use super::{
    SimRedis, datacenter::Datacenter, faults::Scope, network::Host, records, setup::Topology,
    socket::ClientMachine,
};
use crate::harness::sim::{
    faults::triggers::{Sends, TriggerEvent},
    outcome::trace::Step,
    plan::{Fault, Point},
    server::{
        deployment::{Deploy, Deployment, Injection},
        warm_up::WARM_UP_CLIENT,
    },
    world::World,
};

#[derive(Debug)]
struct RedisDeployment(Arc<Mutex<Datacenter>>);

impl Deploy for SimRedis {
    fn deploy(&self, world: &World, seed: u64) -> Box<dyn Deployment> {
        Box::new(RedisDeployment(Arc::new(Mutex::new(Datacenter::new(self, world, seed)))))
    }

    fn validation_error(&self, line: &Fault) -> Option<String> {
        self.line_error(line).filter(|_| self.checks_plans)
    }
}

impl RedisDeployment {
    /// Runs `step`, and then forwards the resulting trace lines and trigger events to the world.
    fn step(&self, world: &World, step: impl FnOnce(&mut Datacenter)) {
        let mut datacenter = self.0.lock();
        step(&mut datacenter);
        let trace_lines = mem::take(&mut datacenter.trace_lines);
        let triggers = mem::take(&mut datacenter.triggers);
        let last_loss = datacenter.update_last_loss();
        drop(datacenter);

        for line in trace_lines {
            world.trace(Step::Servers(line.into()));
        }

        let mut state = world.state();
        state.server.last_data_loss = last_loss;
        for trigger in triggers.into_iter().filter(|trigger| trigger.client != Some(WARM_UP_CLIENT))
        {
            let client = trigger.client.or(state.last_granted).unwrap_or(1);
            let point = Point::Event(trigger.name);
            let event = TriggerEvent::Point(&point, Sends::Nothing);
            let _actions = world.fire_triggers(&mut state, event, client);
        }
    }
}

impl Deployment for RedisDeployment {
    fn backend(&self, client: u32, life: u32, runtime: &Runtime) -> Arc<dyn LockBackend> {
        let process = Holder::anonymous().with_host(Host::Client(client).name());
        let process = process.unwrap_or_default().with_pid(life);
        let machine = Arc::new(ClientMachine {
            datacenter: Arc::clone(&self.0),
            client,
            process,
            is_broken: false.into(),
        });

        let setup = self.0.lock().setup.clone();
        let backend = setup.backend(|config| {
            let config =
                on_machine(config.runtime(runtime.clone()), Arc::<ClientMachine>::clone(&machine));
            if let Some(observer) = &setup.tuning.observer {
                observer.configure(client, &config);
            }
            config
        });
        backend.unwrap_or_else(|error| panic!("invalid settings of the simulated Redis: {error}"))
    }

    fn next_event(&self) -> Timestamp {
        self.0.lock().next_event()
    }

    fn advance(&self, world: &World) {
        self.step(world, Datacenter::advance);
    }

    fn inject(&self, world: &World, injection: &Injection) {
        let clients = world.state().client_hosts.len().try_into().unwrap_or(u32::MAX);
        self.step(world, |datacenter| {
            datacenter.inject(injection, Scope { ttl: world.settings.ttl, clients });
        });
    }

    fn heal(&self, world: &World, number: usize) {
        self.step(world, |datacenter| datacenter.heal(number));
    }

    fn live_tokens(&self) -> BTreeSet<FencingToken> {
        let datacenter = self.0.lock();
        let leases_on = |shard| {
            let data = &datacenter.servers[datacenter.primary(shard)].process.data;
            let time = datacenter.wall_time(datacenter.primary(shard));
            data.iter(0).flat_map(move |(key, _)| records::leases(data, key, time))
        };
        let tokens: Vec<_> = (0..datacenter.layout.shards.len())
            .flat_map(leases_on)
            .filter(|lease| !lease.is_released)
            .map(|lease| lease.token)
            .collect();

        // In a quorum, a lease is live only if a majority of the servers has it.
        let min_copies = if datacenter.setup.topology == Topology::Quorum { 2 } else { 1 };
        let is_live =
            |token: &&u64| tokens.iter().filter(|other| other == token).count() >= min_copies;
        tokens.iter().filter(is_live).filter_map(|token| FencingToken::new(*token)).collect()
    }
}
