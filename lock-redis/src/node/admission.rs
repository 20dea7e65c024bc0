//! Decides whether a server may be used, and with which scripts.

use std::sync::Arc;

use leasehold::{Error, Result, observe};
use tokio::sync::Mutex;

use super::{
    settings::Settings,
    trial::{Trial, trial},
};
use crate::{
    config::{RedisConfig, Stores, UnsafeSettings},
    connection::Connection,
    fitness::{self, Facts, Finding},
    info::{ServerInfo, check_server},
    key::Keyspace,
    scripts::{self, Dialect, Scripts},
};

/// Checks the servers that an address leads to: the settings for each connection, and the scripts
/// once for each server process.
#[derive(Debug)]
pub(super) struct Admission {
    policy: UnsafeSettings,
    pub(super) stores: Stores,
    scripts: scripts::Settings,
    known: Mutex<AdmittedServer>,
}

#[derive(Debug, Default)]
struct AdmittedServer {
    /// The server process that was admitted last.
    process: Option<String>,
    /// What its trial has shown so far.
    tried: TrialResults,
    /// The findings that were logged for it.
    logged: Vec<Finding>,
    /// The scripts of the last connection.
    scripts: Option<Arc<Scripts>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct TrialResults {
    passed: bool,
    bulk: bool,
    no_flags: bool,
    no_info: bool,
    sharded: bool,
}

impl Admission {
    pub(super) fn new(config: &RedisConfig, in_cluster: bool) -> Self {
        Self {
            policy: config.unsafe_settings,
            stores: config.stores,
            scripts: config.script_settings(in_cluster),
            known: Mutex::default(),
        }
    }

    /// Returns the connection that `with` makes of the right scripts, or why the server is not fit
    /// for locks. Only the first server is refused for its settings. On a later one the leases of
    /// this process must go on, so only new ones are refused.
    pub(super) async fn admit(
        &self,
        info: &ServerInfo,
        keyspace: &Keyspace,
        with: impl Fn(Arc<Scripts>) -> Connection + Send,
    ) -> Result<(Connection, Settings)> {
        let knows_flags = check_server(&info.text)?;
        let facts = Facts { stores: self.stores, ..Facts::read(&info.text) };

        // Several connections are made at the same time. The first one tries the server for all.
        let mut known = self.known.lock().await;
        let is_first = known.process.is_none();
        if known.process.as_deref() != Some(info.process()) {
            (known.tried, known.logged) = Default::default();
        }

        // Scripts for a Cluster or for fenced values never declare keys of several slots.
        let mut extra_keys = !self.scripts.cluster && self.stores != Stores::FencedValues;

        // Try one dialect of the scripts after the other, until the server can run one.
        let found = fitness::at_connect(&facts, self.policy);
        let connection = loop {
            let dialect = Dialect {
                flags: knows_flags && !known.tried.no_flags,
                pinned: facts.needs_pinning(),
                stored_epoch_id: self.scripts.has_quarantine
                    && (known.tried.no_info || info.epoch_id().is_none()),
            };
            self.check(dialect)?;

            let cached = known.scripts.take().filter(|scripts| scripts.dialect == dialect);
            let scripts = cached.unwrap_or_else(|| Arc::new(Scripts::new(&self.scripts, dialect)));
            let connection = with(Arc::clone(known.scripts.insert(scripts)));

            let limits = Facts {
                stores: self.stores,
                stored_epoch_id: dialect.stored_epoch_id,
                sharded: known.tried.sharded,
                ..Facts::default()
            };
            let noted = [fitness::stored_epoch_id(&limits), fitness::sharding(&limits)];
            known.log(found.findings().iter().chain(noted.iter().flatten()), &connection);
            if is_first {
                found.clone().or_refuse().map(drop)?;
            }

            if known.tried.passed {
                break connection;
            }

            let epoch_id =
                info.epoch_id().filter(|_| self.scripts.has_quarantine && !dialect.stored_epoch_id);
            match trial(&connection, keyspace, &epoch_id.unwrap_or_default(), extra_keys).await? {
                Trial::Passed { bulk } => (known.tried.passed, known.tried.bulk) = (true, bulk),
                // The flags may not have been the reason for an earlier refusal, so they are tried
                // again.
                Trial::NotNow => known.tried.no_flags = false,
                // A Cluster can't be tried without them, so a passing refusal would count for good.
                Trial::NoFlags if self.scripts.cluster => {}
                Trial::NoFlags => {
                    known.tried.no_flags = true;
                    continue;
                }
                Trial::NoInfo => {
                    known.tried.no_info = true;
                    continue;
                }
                // Every heartbeat would fail, and so would every lock.
                Trial::Sharded if self.scripts.has_quarantine => {
                    return Err(fitness::sharding_error(self.stores));
                }
                Trial::Sharded => {
                    known.tried.sharded = true;
                    extra_keys = false;
                    continue;
                }
                Trial::NoExtraKeys => {
                    extra_keys = false;
                    continue;
                }
            }
            break connection;
        };

        known.process = Some(info.process().to_owned());
        let now = connection.runtime().now();
        let facts = Facts { sharded: known.tried.sharded, ..facts };
        let settings = Settings::new(facts, self.policy, known.tried.bulk, now);
        Ok((connection, settings))
    }

    /// Refuses what a Cluster can't do without.
    fn check(&self, dialect: Dialect) -> Result<()> {
        let lacks = match dialect {
            _ if !self.scripts.cluster => return Ok(()),
            Dialect { flags: false, .. } => "Redis 7.0 or later, or Valkey",
            Dialect { stored_epoch_id: true, .. } => {
                "`INFO` in scripts, with `run_id` and `master_replid`, to notice that it has lost data: allow it, or connect with `without_quarantine()` if that never happens"
            }
            Dialect { .. } => return Ok(()),
        };
        Err(Error::unsupported(format!("a Cluster needs {lacks}")))
    }
}

impl AdmittedServer {
    /// Logs the findings that are new.
    fn log<'a>(&mut self, findings: impl Iterator<Item = &'a Finding>, connection: &Connection) {
        let findings: Vec<_> = findings.cloned().collect();
        let new = findings.iter().filter(|finding| !self.logged.contains(finding));
        for Finding { reason, remedy, .. } in new {
            let server = connection.address().to_string();
            observe::warn!(server, reason, remedy, "unsafe server setting");
        }
        self.logged = findings;
    }
}
