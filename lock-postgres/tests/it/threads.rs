//! Runs the `Locker` cases for threads and abandoned futures on PostgreSQL.

#[path = "../../../lock-api/tests/it/threads/cases.rs"]
mod cases;

use std::sync::Arc;

use crate::support::{Database, connect};

async fn two_clients() -> (Database, cases::Clients) {
    let database = Database::new();
    let (first, second) = tokio::join!(connect(database.url()), connect(database.url()));
    (database, [Arc::new(first), Arc::new(second)])
}

cases::enrol!(two_clients);
