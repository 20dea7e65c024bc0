//! Restarts and failovers on every topology, with one process in some state: nobody holds a key
//! twice, new locks come in time, no other process loses a lease, and what was released is free.

mod partitions;
mod servers;
mod subject;

use futures::executor::block_on;
use leasehold::{Guard, Locker, backend::TryAcquire};

use self::{
    servers::{Event, Servers, Topology},
    subject::{Busy, State, Subject},
};
use super::*;

/// What a pause may take beyond its bound: half a second, and a second for a busy machine.
const ALLOWANCE: Duration = Duration::from_millis(1_500);

macro_rules! drill {
    ($($name:ident: $topology:ident, $event:ident, $state:ident => $seconds:expr;)*) => {$(
        #[test]
        fn $name() {
            drill(Topology::$topology, Event::$event, State::$state, SECOND * $seconds);
        }
    )*};
}

// The longest pause for unrelated keys, in seconds from the first sight of the new server.
drill! {
    restart_idle:             Single,    Restart,  KilledIdle  => 5;
    snapshot_cut_off:         Single,    Snapshot, CutOff      => 5;
    empty_frozen:             Single,    Empty,    Frozen      => 5;
    cluster_planned_off:      Cluster,   Planned,  SignedOff   => 1;
    cluster_crash_frozen:     Cluster,   Crash,    Frozen      => 5;
    sentinel_planned_present: Sentinels, Planned,  Present     => 4;
    sentinel_crash_killed:    Sentinels, Crash,    Killed      => 8;
    address_planned_present:  Address,   Planned,  Present     => 1;
    address_crash_frozen:     Address,   Crash,    Frozen      => 16;
}

fn drill(topology: Topology, event: Event, state: State, longest_pause: Duration) {
    let mut servers = Servers::start(topology);
    let connect = |config: RedisConfig| Locker::new(block_on(config.connect()).unwrap());
    let bystander = connect(servers.config());
    let [kept, released, free, short, long] = servers.keys();
    // Too short for renewals that are held back for the margin, where the topology allows that.
    let ttl = SECOND * if topology == Topology::Single { 9 } else { 30 };
    let take = |key: &str| block_on(bystander.lock(key).ttl(ttl).keep_alive().acquire()).unwrap();
    let (kept_guard, released_guard) = (take(&kept), take(&released));
    let _busy = Busy::begin(&bystander, &kept);
    let mut subject = Subject::start(&servers, state, [&short, &long]);
    // Replicas confirm within two seconds, and processes read each other's manifests every three.
    subject.live(SECOND * if event == Event::Empty { 7 } else { 3 });
    subject.stop(&servers);

    servers.split(event);
    // The next server may never see this.
    let _may_fail_but_goes_on = block_on(released_guard.release());
    servers.switch(event);

    let newcomer = connect(servers.config());
    let first = block_on(newcomer.lock(free).wait(SECOND * 60).acquire()).unwrap();
    // A token is the server's time of the grant.
    let pause = Duration::from_micros(first.token().get() - servers.epoch_began());
    assert!(pause <= longest_pause + ALLOWANCE, "new locks waited for {pause:?}");
    // A process that nobody knows may use the old primary until it next asks the Sentinels.
    let shortest_pause = SECOND * if topology == Topology::Sentinels { 4 } else { 1 };
    assert!(pause >= shortest_pause, "new locks came after {pause:?}");

    let try_once = |key: &str| -> Option<Guard> { block_on(newcomer.try_acquire(key)).unwrap() };
    for key in [&short, &long] {
        assert_eq!(try_once(key).is_none(), state.holds(), "{key}");
    }
    assert!(try_once(&released).is_some(), "a released lease is back");
    assert!(try_once(&kept).is_none(), "two hold one key");
    block_on(kept_guard.finish()).expect("another process has lost its lease");
    subject.finish(&servers);
    block_on(first.finish()).unwrap();
}
