//! Clients with more leases or waiters than fit into one batch or script call.

use std::time::Duration;

use futures::future::{join, join_all, try_join_all};
use leasehold::{Error, Guard};

use super::Worker;
use crate::{client_log::RequestOptions, share::Share, workload_config::PROBE_KEYS};

const LEASES: usize = 700;
const WAITERS: usize = 140;
const START: Duration = Duration::from_secs(5);
const TTL: Duration = Duration::from_secs(15);
const SECOND: Duration = Duration::from_secs(1);

impl Worker {
    /// Holds many leases through the faults, and checks that none is lost.
    ///
    /// The oracle does not monitor these keys. If a new epoch misses one of the leases, its
    /// `finish` fails, because other keys are granted continuously.
    pub(super) async fn hold_in_bulk(&self) {
        self.sleep(START).await;

        // Long keys and labels spread the manifest over several pieces and heartbeats.
        let request = |number| {
            self.locker.lock(format!("bulk:{number:0>500}")).label("x".repeat(240)).ttl(TTL)
        };

        let holding = async {
            let mut guards =
                try_join_all((0..LEASES).map(|number| request(number).keep_alive())).await?;
            self.sleep(self.until).await;
            let is_valid = guards.iter().all(|guard| guard.is_valid());

            // Finish every tenth guard. The rest are dropped, and must be released in the
            // background.
            try_join_all(guards.drain(..).step_by(10).map(Guard::finish)).await?;
            try_join_all((1..LEASES).step_by(7).map(|number| request(number).wait(SECOND))).await?;
            Ok::<_, Error>(is_valid)
        };

        match holding.await {
            Ok(true) => {}
            Ok(false) => self.node.fail("one of many leases is lost"),
            Err(error) => self.node.fail(format!("one of many leases has failed: {error}")),
        }
    }

    /// Queues many readers behind one writer.
    pub(super) async fn wait_in_a_crowd(&self) {
        let readers = (0..WAITERS).map(|_| self.hold_briefly(Share::Read, START + SECOND / 2));
        join(self.hold_briefly(Share::All, START), join_all(readers)).await;
    }

    async fn hold_briefly(&self, share: Share, at: Duration) {
        self.sleep(at).await;
        let key = self.workload.keys.len() + PROBE_KEYS;
        let options =
            RequestOptions { expects_free_key: true, ..RequestOptions::new(share, TTL, TTL / 2) };
        self.hold_during(key, options, self.sleep(SECOND)).await;
    }
}
