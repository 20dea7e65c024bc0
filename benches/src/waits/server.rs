//! The server of one design.

use std::time::Duration;

use leasehold_test_servers::{PostgresServer, RedisServer};

use crate::{Outcome, delay, design::Design, lock::Kind, measure, report::Machine};

pub(super) enum Server {
    Redis(RedisServer),
    Postgres(PostgresServer),
}

impl Server {
    pub(super) async fn start(design: Design) -> Outcome<Self> {
        if !design.is_on_postgres() {
            let (server, _url) = measure::open_redis().await?;
            return Ok(Self::Redis(server));
        }

        let server = PostgresServer::start();
        // The first client installs the schema.
        Design::Postgres.connect(&server.url(), Kind::Exclusive).await?;
        Ok(Self::Postgres(server))
    }

    /// Starts a proxy that adds this time to each round trip, and returns its url.
    pub(super) fn start_proxy(&self, round_trip: Duration) -> Outcome<String> {
        Ok(match self {
            Self::Redis(server) => {
                format!("redis://{}", delay::start_proxy(server.listen(), round_trip)?)
            }
            Self::Postgres(server) => {
                let address = delay::start_proxy(server.port(), round_trip)?;
                format!("postgres://postgres@{address}/postgres")
            }
        })
    }

    /// The number of commands so far, including those in scripts. PostgreSQL has no such count.
    pub(super) fn commands(&self) -> Option<f64> {
        let Self::Redis(server) = self else { return None };
        server.info("stats", "total_commands_processed")?.parse().ok()
    }

    /// The machine with this server's name and version.
    pub(super) fn describe_machine(&self, machine: &Machine) -> Machine {
        let mut machine = machine.clone();
        if let Self::Postgres(server) = self {
            let version = server.sql("SELECT substring(version() FROM '^[^ ]+ [^ ]+')");
            machine.server = version.trim().to_owned();
        }
        machine
    }
}
