//! `LISTEN` and `UNLISTEN` on the main connection. Each shares the round trip of another statement.

use futures::future::join;
use tokio_postgres::Client;

/// Whether the main connection receives notifications.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Listening {
    /// It can't listen: a pooler may share the session, a `listen_url` has a connection of its own,
    /// or the user may not call `pg_notify`.
    #[default]
    Never,
    /// It may listen, but has no need to.
    Off,
    On,
}

#[derive(Default)]
pub(crate) struct Channel {
    /// The state from the next statement on.
    pub(crate) listening: Listening,
    /// The `LISTEN` or `UNLISTEN` that must precede that statement.
    pending_sql: Option<String>,
}

impl Channel {
    /// Starts or stops listening on the channel `name`, from the next statement on.
    pub(crate) fn listen_if(&mut self, is_wanted: bool, name: &str) {
        (self.listening, self.pending_sql) = match (self.listening, is_wanted) {
            (Listening::Off, true) => (Listening::On, Some(format!("LISTEN {name}"))),
            (Listening::On, false) => (Listening::Off, Some(format!("UNLISTEN {name}"))),
            _ => return,
        };
    }

    /// Sends a pending change just before `statement`, in a transaction of its own. So no
    /// notification is lost between the two, and neither can fail the other.
    pub(super) async fn precede<T: Send>(
        &mut self,
        client: &Client,
        statement: impl Future<Output = T> + Send,
    ) -> T {
        let change = async {
            if let Some(sql) = self.pending_sql.take()
                && client.batch_execute(&sql).await.is_err()
            {
                self.listening = Listening::Never;
            }
        };
        join(change, statement).await.1
    }
}
