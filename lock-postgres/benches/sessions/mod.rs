//! What the server spends on its clients. This needs Linux.

use std::fs;

use leasehold_test_servers::PostgresServer;

/// The process ids of sessions, one on each line.
pub(crate) struct Sessions(String);

impl Sessions {
    /// Those that are connected now.
    pub(crate) fn of(server: &PostgresServer) -> Self {
        Self(server.sql("SELECT pid FROM pg_stat_activity WHERE client_port IS NOT NULL"))
    }

    /// For how many microseconds they have run.
    pub(crate) fn processor_time(&self) -> f64 {
        let nanos = |pid| {
            let times = fs::read_to_string(format!("/proc/{pid}/schedstat")).ok()?;
            times.split(' ').next()?.parse::<f64>().ok()
        };
        self.0.lines().filter_map(nanos).sum::<f64>() / 1000.0
    }
}
