//! A connection for the statements before and after each run. Two `psql` would cost nearly as much
//! as the run.

use std::{sync::Arc, thread};

use futures::executor::block_on;
use leasehold_test_servers::PostgresServer;
use tokio::runtime::Builder;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

/// A session outside of the simulation, with a thread of its own.
#[derive(Clone)]
pub(crate) struct Session(Arc<Client>);

impl Session {
    pub(crate) fn open(server: &PostgresServer) -> Self {
        let (runtime, url) = (Builder::new_current_thread().enable_all().build(), server.url());
        let runtime = runtime.unwrap();
        let (client, connection) = runtime.block_on(tokio_postgres::connect(&url, NoTls)).unwrap();
        thread::spawn(move || runtime.block_on(connection));
        Self(Arc::new(client))
    }

    /// Runs SQL, and returns the first column of its rows.
    pub(crate) fn sql(&self, sql: &str) -> Vec<String> {
        let messages = block_on(self.0.simple_query(sql)).unwrap();
        let first = |message| match message {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        };
        messages.into_iter().filter_map(first).collect()
    }
}
