//! `LISTEN` and `UNLISTEN` on the main connection, without a round trip of their own.
//!
//! The worker says whether it wants notifications ([`Channel::listen_if`]). The link then sends the
//! change together with its next statement ([`Channel::send_change_before`]).

use futures::future::join;
use tokio_postgres::Client;

/// Whether the main connection receives notifications.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Listening {
    /// The connection can't listen: a pooler may share its session, a `listen_url` has a connection
    /// of its own, the user may not call `pg_notify`, or a `LISTEN` or `UNLISTEN` has failed.
    #[default]
    Never,
    /// The connection can listen, but nothing needs notifications now.
    Off,
    On,
}

/// A connection's subscription to this process's notification channel.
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
        match self.listening {
            Listening::Off if is_wanted => {
                self.listening = Listening::On;
                self.pending_sql = Some(format!("LISTEN {name}"));
            }
            Listening::On if !is_wanted => {
                self.listening = Listening::Off;
                self.pending_sql = Some(format!("UNLISTEN {name}"));
            }
            _ => {}
        }
    }

    /// Runs `statement`, and sends a pending change just before it, in a transaction of its own.
    /// So no notification is lost between the two, and neither can fail the other.
    pub(super) async fn send_change_before<T: Send>(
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

        // The driver sends statements in the order in which they are first polled.
        let ((), response) = join(change, statement).await;
        response
    }
}
