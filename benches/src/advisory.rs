//! PostgreSQL's advisory locks. They belong to a session, so each request needs its own session.

use leasehold::async_trait;
use tokio::sync::{Mutex, Semaphore};
use tokio_postgres::{Client, NoTls, Statement};

use crate::{
    Outcome,
    lock::{Lock, Work},
};

/// The size of a process's pool.
const SESSIONS: usize = 16;

struct Session {
    client: Client,
    lock: Statement,
    unlock: Statement,
}

pub(crate) struct Advisory {
    idle: Mutex<Vec<Session>>,
    /// A permit for each idle session.
    available: Semaphore,
}

impl Advisory {
    pub(crate) async fn connect(url: &str) -> Outcome<Self> {
        let mut idle = Vec::new();
        for _ in 0..SESSIONS {
            let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
            tokio::spawn(connection);

            let lock = client.prepare("SELECT pg_advisory_lock(hashtext($1))").await?;
            let unlock = client.prepare("SELECT pg_advisory_unlock(hashtext($1))").await?;
            idle.push(Session { client, lock, unlock });
        }
        Ok(Self { idle: Mutex::new(idle), available: Semaphore::new(SESSIONS) })
    }
}

#[async_trait]
impl Lock for Advisory {
    async fn hold(&self, key: &str, work: Work<'_>) -> Outcome<()> {
        let _permit = self.available.acquire().await?;
        let session = self.idle.lock().await.pop().ok_or("a session has failed")?;

        session.client.execute(&session.lock, &[&key]).await?;
        work.await;
        session.client.execute(&session.unlock, &[&key]).await?;

        self.idle.lock().await.push(session);
        Ok(())
    }
}
