//! Joins the simulated Redis to the rest of a run.

use std::{collections::BTreeSet, mem, sync::Arc};

use leasehold::{__internal::Mutex, FencingToken, Holder, LockBackend, Runtime, Timestamp};
use leasehold_redis::__internal::on_machine;

use super::{
    SimRedis, faults::Scope, network::Host, setup::Topology, site::Site, socket::ClientMachine,
    stored,
};
use crate::sim::{
    armed::{Occasion, Sends},
    deployment::{Deploy, Deployment, Strike},
    first_use::FIRST_USER,
    plan::{Line, Point},
    trace::Step,
    world::World,
};

#[derive(Debug)]
struct Deployed(Arc<Mutex<Site>>);

impl Deploy for SimRedis {
    fn deploy(&self, world: &World, seed: u64) -> Box<dyn Deployment> {
        Box::new(Deployed(Arc::new(Mutex::new(Site::new(self, world, seed)))))
    }

    fn objection_to(&self, line: &Line) -> Option<String> {
        self.lack(line).filter(|_| self.checks_plans)
    }
}

impl Deployed {
    /// Lets the site take a step, and then tells the world what has come of it.
    fn step(&self, world: &World, step: impl FnOnce(&mut Site)) {
        let mut site = self.0.lock();
        step(&mut site);
        let (news, occasions) = (mem::take(&mut site.news), mem::take(&mut site.occasions));
        let last_loss = site.last_loss();
        drop(site);
        news.into_iter().for_each(|words| world.step(Step::Servers(words.into())));
        let mut state = world.state();
        state.host.last_data_loss = last_loss;
        for (event, client) in occasions.into_iter().filter(|(_, client)| *client != FIRST_USER) {
            let client = if client == 0 { state.last_granted.unwrap_or(1) } else { client };
            let point = Point::Event(event);
            let occasion = Occasion::Point(&point, Sends::Nothing);
            let _no_message = world.occur(&mut state, occasion, client);
        }
    }
}

impl Deployment for Deployed {
    fn backend(&self, client: u32, life: u32, runtime: &Runtime) -> Arc<dyn LockBackend> {
        let process = Holder::anonymous().with_host(Host::Client(client).name());
        let process = process.unwrap_or_default().with_pid(life);
        let (site, is_broken) = (Arc::clone(&self.0), false.into());
        let machine = Arc::new(ClientMachine { site, client, process, is_broken });
        let setup = self.0.lock().setup.clone();
        let made = setup.backend(|config| {
            let config =
                on_machine(config.runtime(runtime.clone()), Arc::<ClientMachine>::clone(&machine));
            setup.tuning.observer.iter().for_each(|it| it.configure(client, &config));
            config
        });
        made.unwrap_or_else(|error| panic!("invalid settings of the simulated Redis: {error}"))
    }

    fn next_event(&self) -> Timestamp {
        self.0.lock().next_event()
    }

    fn advance(&self, world: &World) {
        self.step(world, Site::advance);
    }

    fn strike(&self, world: &World, strike: &Strike) {
        let clients = world.state().links.len().try_into().unwrap_or(u32::MAX);
        self.step(world, |site| site.strike(strike, Scope { ttl: world.settings.ttl, clients }));
    }

    fn heal(&self, world: &World, number: usize) {
        self.step(world, |site| site.heal(number));
    }

    fn live_tokens(&self) -> BTreeSet<FencingToken> {
        let site = self.0.lock();
        let on = |shard| {
            let data = &site.servers[site.primary(shard)].process.data;
            let time = site.wall_time(site.primary(shard));
            data.iter(0).flat_map(move |(name, _)| stored::leases(data, name, time))
        };
        let all = (0..site.layout.shards.len()).flat_map(on).filter(|lease| !lease.is_released);
        let all: Vec<_> = all.map(|lease| lease.token).collect();
        let needed = if site.setup.topology == Topology::Quorum { 2 } else { 1 };
        let counts = |token: &&u64| all.iter().filter(|other| other == token).count() >= needed;
        all.iter().filter(counts).filter_map(|token| FencingToken::new(*token)).collect()
    }
}
