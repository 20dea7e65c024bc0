//! A PostgreSQL connection that resets and checks the data of each run. Starting `psql` twice would
//! take nearly as long as the run itself.

use std::{sync::Arc, thread};

use futures::executor::block_on;
use leasehold_test_servers::PostgresServer;
use tokio::runtime::Builder;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

/// A blocking connection outside the simulation, driven by its own thread.
#[derive(Clone)]
pub(crate) struct Session(Arc<Client>);

impl Session {
    pub(crate) fn open(server: &PostgresServer) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let url = server.url();

        let (client, connection) = runtime.block_on(tokio_postgres::connect(&url, NoTls)).unwrap();
        thread::spawn(move || runtime.block_on(connection));
        Self(Arc::new(client))
    }

    /// Runs SQL, and returns the first column of its rows.
    pub(crate) fn sql(&self, sql: &str) -> Vec<String> {
        let messages = block_on(self.0.simple_query(sql)).unwrap();
        let first_column = |message| match message {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        };
        messages.into_iter().filter_map(first_column).collect()
    }
}
