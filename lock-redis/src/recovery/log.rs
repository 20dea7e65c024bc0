//! Writes the log messages and metrics of recovery. Decisions run under a mutex, so they only
//! collect [`Log`] events, which `Session::with` passes to [`write()`] afterwards. The timers,
//! which have no session, call the `giving_up_*` functions themselves.

use leasehold::{Holder, observe};
use redis::ConnectionAddr;

use super::decisions::Log;
use crate::{
    key::Keyspace,
    timing::{CONTACT_LOSS_LIMIT, MAX_PREPUBLISHED_TTL},
};

pub(super) fn write(log: Log, address: &ConnectionAddr, database: i64, keyspace: &Keyspace) {
    let server = address.to_string();
    match log {
        Log::QuarantineBegan { left, awaited_sample } => {
            observe::backend::quarantine(left);
            observe::info!(
                server,
                names = names(&awaited_sample),
                ?left,
                "the server restarted, was flushed, or is used for the first time: it is in quarantine, and grants no new locks while holders reclaim theirs"
            );
        }
        Log::QuarantineContinues { left } => observe::backend::quarantine_left(left),
        Log::QuarantineEnded { reclaimed, took } => {
            observe::backend::quarantine_over();
            observe::info!(
                server,
                restated = reclaimed,
                ?took,
                "the server grants new locks again"
            );
        }
        Log::QuarantineProlonged { left, awaited_count, awaited_sample } => {
            observe::warn!(
                server,
                awaited = awaited_count,
                names = names(&awaited_sample),
                ?left,
                "new locks wait for processes that may hold some and are not back. A process \
                 avoids this pause if it releases its locks and exits normally. Ending this \
                 quarantine gives their locks to others. Only if they have all exited, run: {}",
                end_quarantine_command(address, database, keyspace)
            );
        }
        Log::ReclaimRejected { record } => observe::warn!(
            record,
            "a lease can't be reclaimed: its key was granted again, or revoked"
        ),
        Log::ReclaimWasLate => observe::warn!(
            "a lease is lost: it was missing from the server for a while, so another process may \
             have held its key"
        ),
        Log::ReclaimedForAbsent { process, leases } => {
            observe::info!(server, %process, leases, "reclaimed for an absent process");
        }
        Log::ReclaimForAbsentFailed(error) => {
            let error = &error as &dyn std::error::Error;
            observe::debug!(server, error, "can't reclaim for an absent process");
        }
        Log::ReclaimForAbsentKeepsFailing(error) => {
            let error = &error as &dyn std::error::Error;
            observe::warn!(
                server,
                error,
                "new locks wait: the leases of an absent process can't be reclaimed, so the quarantine lasts until this error is fixed or they expire"
            );
        }
    }
}

fn names(holders: &[Holder]) -> String {
    holders.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The shell command that ends this quarantine. It names the server and the database, because the
/// defaults of `redis-cli` could end another application's quarantine.
fn end_quarantine_command(address: &ConnectionAddr, database: i64, keyspace: &Keyspace) -> String {
    let mut options = match address {
        ConnectionAddr::Tcp(host, port) => format!("-h {} -p {port}", shell_quote(host)),
        ConnectionAddr::TcpTls { host, port, .. } => {
            format!("--tls -h {} -p {port}", shell_quote(host))
        }
        socket => format!("-s {}", shell_quote(&socket.to_string())),
    };

    // In a Cluster, `redis-cli` must follow redirections.
    if keyspace.is_on_node() {
        options += " -c";
    }
    if database != 0 {
        options += &format!(" -n {database}");
    }
    format!("redis-cli {options} SET {} open", keyspace.epoch())
}

fn shell_quote(word: &str) -> String {
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:/".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

pub(super) fn giving_up_uncopied(leases: usize) {
    observe::warn!(
        leases,
        "the server has not been reached for {MAX_PREPUBLISHED_TTL:?}: giving up the long leases that \
         were granted or extended just before, since it may have restarted without them"
    );
}

pub(super) fn giving_up_unreplicated(leases: usize) {
    observe::warn!(
        leases,
        "the primary has been out of reach for {CONTACT_LOSS_LIMIT:?}: giving up the leases that its replicas \
         have not confirmed"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_quarantine_command_names_the_server_and_database() {
        let keyspace = Keyspace::new("shop").unwrap();
        let host = ConnectionAddr::Tcp("locks".to_owned(), 7000);
        let socket = ConnectionAddr::Unix("/ann's redis".into());

        assert_eq!(
            end_quarantine_command(&host, 3, &keyspace),
            "redis-cli -h locks -p 7000 -n 3 SET shop:life open"
        );
        assert_eq!(
            end_quarantine_command(&host, 0, &keyspace.on_node(5)),
            "redis-cli -h locks -p 7000 -c SET shop:life{5} open"
        );
        assert_eq!(
            end_quarantine_command(&socket, 0, &keyspace),
            r"redis-cli -s '/ann'\''s redis' SET shop:life open"
        );
    }
}
