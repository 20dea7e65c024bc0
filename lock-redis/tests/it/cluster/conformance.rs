//! Runs the conformance suite on a Cluster of three primaries.

use leasehold_redis::RedisBackend;
use leasehold_testkit::suite::{Fixture, Running};

use crate::support::{cluster::Cluster, defaults};

struct OnACluster;

impl Fixture for OnACluster {
    type Backend = RedisBackend;

    async fn start(&self) -> Running<RedisBackend> {
        let cluster = Cluster::shared();
        // Each prefix has its own quarantine, so all cases share one prefix.
        let connect = || defaults(cluster.url()).prefix("suite").connect();
        let (first, second) = futures::try_join!(connect(), connect()).unwrap();
        Running::on_real_time(first).with_second_client(second).with_guard(cluster)
    }
}

leasehold_testkit::conformance!(OnACluster, without = [
    several_keys: "the keys of a Cluster are on different servers",
]);
