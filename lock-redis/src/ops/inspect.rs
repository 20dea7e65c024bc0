//! Reads all leases and waiters of one key.

use leasehold::{KeyState, LockKey, Result};

use super::core::Core;
use crate::{node::RetryPolicy, reply, scripts::Op};

impl Core {
    pub(crate) async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        let record = &[self.keyspace.record(key)];
        let inspecting =
            self.nodes.call(key, &record[0], RetryPolicy::UntilTimeout, |link| async move {
                let value = link.queue().script(Op::Inspect, record, &[]).await?;
                let (value, epoch_state) = link.split_query(&value)?;
                link.check_response(reply::inspected(value)?, epoch_state).await
            });
        Ok(inspecting.await?.value)
    }
}
