//! Fencing in SQL, using a `WHERE` clause on both reads and writes.
//!
//! ```sh
//! cargo run -p leasehold-memory --example fenced_sql
//! ```
//!
//! Each protected row stores the newest fence in two extra columns, `token` and `owner`. A holder's
//! first statement updates them, even if it only reads. A statement with a stale fence matches no
//! rows, which tells the caller to stop. This works only for exclusive leases, because concurrent
//! readers would fence each other out.
#![allow(clippy::print_stdout, reason = "a program for people")]

use leasehold::{Locker, fenced::Fence};
use leasehold_memory::MemoryBackend;
use rusqlite::{Connection, OptionalExtension as _, named_params};

const SCHEMA: &str = "CREATE TABLE stock (
    name  TEXT PRIMARY KEY,
    items INTEGER NOT NULL,
    token INTEGER NOT NULL DEFAULT 0,
    owner TEXT    NOT NULL DEFAULT ''
)";

/// Raises the fence and reads. A stale holder gets no row.
const READ: &str = "UPDATE stock SET token = :token, owner = :owner
    WHERE name = :name AND (token < :token OR (token = :token AND owner = :owner))
    RETURNING items";

/// Raises the fence and writes. A stale holder changes no row.
const WRITE: &str = "UPDATE stock SET items = :items, token = :token, owner = :owner
    WHERE name = :name AND (token < :token OR (token = :token AND owner = :owner))";

struct Stock(Connection);

impl Stock {
    fn with(name: &str, items: i64) -> rusqlite::Result<Self> {
        let connection = Connection::open_in_memory()?;
        connection.execute(SCHEMA, [])?;
        connection.execute("INSERT INTO stock (name, items) VALUES (?1, ?2)", (name, items))?;
        Ok(Self(connection))
    }

    /// Returns `None` if the fence is stale, or if there is no such row.
    fn read(&self, name: &str, fence: Fence) -> rusqlite::Result<Option<i64>> {
        let (token, owner) = columns(fence);
        let parameters = named_params! { ":name": name, ":token": token, ":owner": owner };

        // `query_one` runs the statement to its end, and so reports a commit that has failed to
        // raise the fence.
        self.0.query_one(READ, parameters, |row| row.get(0)).optional()
    }

    /// Returns `false`, and writes nothing, if the fence is stale.
    fn write(&self, name: &str, fence: Fence, items: i64) -> rusqlite::Result<bool> {
        let (token, owner) = columns(fence);
        let parameters =
            named_params! { ":name": name, ":items": items, ":token": token, ":owner": owner };
        Ok(self.0.execute(WRITE, parameters)? == 1)
    }
}

/// Tokens are microseconds, on Redis since 1970, so they fit SQL's signed integers. The memory
/// backend's tokens restart with the process, which only suits an in-memory database.
fn columns(fence: Fence) -> (i64, String) {
    (i64::try_from(fence.token.get()).unwrap_or(i64::MAX), fence.owner.expose_hex())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let locker = Locker::new(MemoryBackend::new());
    let stock = Stock::with("apples", 10)?;

    // A holder reads, and then loses its lease, as in a long pause …
    let paused = locker.lock("apples").await?;
    let stale = paused.fence();
    let seen = stock.read("apples", stale)?.ok_or("the first read is not stale")?;
    locker.revoke("apples").await?;

    // … meanwhile another holder sells an apple …
    let next = locker.lock("apples").await?;
    let left = stock.read("apples", next.fence())?.ok_or("the newest read is not stale")?;
    let sold = stock.write("apples", next.fence(), left - 1)?;
    println!("the new holder read {left} and wrote {}: {sold}", left - 1);

    // … and the paused holder wakes up and writes what it had computed.
    let overwritten = stock.write("apples", stale, seen - 1)?;
    println!("the paused holder wanted to write {}: {overwritten}", seen - 1);
    if let Err(error) = paused.finish().await {
        println!("the paused holder learns of its loss: {error}");
    }

    let left = stock.read("apples", next.fence())?;
    println!("left: {left:?}");

    // The fenced write is valid even if the lease has ended since, so don't fail with `finish`.
    drop(next);

    if sold && !overwritten && left == Some(9) {
        Ok(())
    } else {
        Err("the fence admitted a stale write".into())
    }
}
