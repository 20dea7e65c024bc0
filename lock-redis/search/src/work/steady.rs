//! Steady load: requests for free keys that come at a fixed rate, whatever became of earlier ones.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};

use super::Program;

/// When the first request comes, and the time between two.
const START: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_millis(20);

impl Program {
    /// Nobody else asks for these keys, so the book need not know them.
    pub(super) async fn ask_steadily(&self) {
        let times = (0..).map(|number| START + INTERVAL * number).take_while(|at| *at < self.until);
        let each = times.map(|at| async move {
            self.sleep(at.saturating_sub(self.now())).await;
            let request = self.locker.lock(format!("steady:{}", at.as_millis()));
            request
                .acquire()
                .await
                .map(drop)
                .map_err(|error| format!("steady load is not served: at {at:?}, {error}"))
        });
        let mut requests: FuturesUnordered<_> = each.collect();
        while let Some(result) = requests.next().await {
            if let Err(failure) = result {
                return self.node.fail(failure);
            }
        }
    }
}
