//! An open-loop load: requests for free keys at a fixed rate, regardless of earlier responses.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};

use super::Worker;

/// When the first request is made.
const START: Duration = Duration::from_secs(5);
/// The time between two requests.
const INTERVAL: Duration = Duration::from_millis(20);

impl Worker {
    /// Fails the run if any request fails. The oracle does not monitor these keys.
    pub(super) async fn run_steady_load(&self) {
        let times = (0..).map(|number| START + INTERVAL * number).take_while(|at| *at < self.until);
        let scheduled = times.map(|at| async move {
            self.sleep(at.saturating_sub(self.now())).await;
            let request = self.locker.lock(format!("steady:{}", at.as_millis()));
            request
                .acquire()
                .await
                .map(drop)
                .map_err(|error| format!("steady load is not served: at {at:?}, {error}"))
        });

        let mut requests: FuturesUnordered<_> = scheduled.collect();
        while let Some(result) = requests.next().await {
            if let Err(failure) = result {
                return self.node.fail(failure);
            }
        }
    }
}
