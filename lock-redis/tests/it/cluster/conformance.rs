//! Every promise of the contract, on a Cluster of three primaries.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use leasehold_redis::RedisBackend;
use leasehold_testkit::suite::{Fixture, Running};

use crate::support::{cluster::Cluster, defaults};

struct OnACluster;

impl Fixture for OnACluster {
    type Backend = RedisBackend;

    async fn start(&self) -> Running<RedisBackend> {
        static CASES: AtomicUsize = AtomicUsize::new(0);
        let cluster = Cluster::shared();
        let prefix = format!("case-{}", CASES.fetch_add(1, Relaxed));
        let connect = || defaults(cluster.url()).prefix(&prefix).connect();
        let (first, second) = futures::try_join!(connect(), connect()).unwrap();
        Running::on_real_time(first).with_second_client(second).with_guard(cluster)
    }
}

leasehold_testkit::conformance!(OnACluster, without = [
    several_keys: "the keys of a Cluster are on different servers",
]);
