//! The three round trips that the pipeline's worker makes on the main connection: `call`, `sweep`
//! and `send_test`.
//!
//! Each gets the [`Link`] that the worker has taken from the [`Connection`], and in the end puts it
//! back or drops it. While `call` and `sweep` wait, a [`Probe`] watches for a dead link.

use std::{future::pending, pin::pin, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::join};
use leasehold::{Error, Result, Runtime, Timestamp, timeout_at};
use leasehold_net::{DIAL_INTERVAL, FailureDetector, SILENCE_TIMEOUT, Timeout};

use super::{Connection, denied, idle::IdleState};
use crate::{
    connect::{Link, ValidatedConfig, backoff::ReconnectBackoff, listener, probe::Probe, sweep},
    error::{INSUFFICIENT_PRIVILEGE, is_conflict, leaves_connection_usable},
    protocol::{Batch, Reply},
};

/// How the wait for a response has ended.
enum Waited<T> {
    Finished(Result<T>),
    /// The link is dead, or has been silent for too long.
    GaveUp,
}

impl<'a> Connection<'a> {
    /// Sends batches in one round trip, under this process's name on the server (`client`).
    /// Once the response is overdue, `when_overdue` runs beside the wait to time out callers.
    ///
    /// Any error but a lock conflict drops the link, since a new one may reach a healthy server.
    pub(crate) async fn call(
        &mut self,
        mut link: Link,
        client: &str,
        batches: &[Batch],
        when_overdue: impl Future<Output = ()> + Send,
    ) -> Result<Vec<Reply>> {
        let settings = &self.shared.settings;
        let sent = self.begin_round_trip(&link);

        let call = link.run(&settings.run_sql, client, batches);
        let waited = match self.await_response(&settings.run_sql, call, sent, when_overdue).await {
            Waited::Finished(Err(error)) if error.code() == Some(INSUFFICIENT_PRIVILEGE) => {
                let marked = denied::decide_on_retry(error, &mut link, settings).boxed().await;
                Waited::Finished(Err(marked))
            }
            other => other,
        };
        self.end_round_trip(link, sent, waited, is_conflict)
    }

    /// Like [`call`](Self::call), for a short [`sweep`](mod@sweep) of expired rows. If only the
    /// statement fails, the link is kept.
    pub(crate) async fn sweep(
        &mut self,
        mut link: Link,
        when_overdue: impl Future<Output = ()> + Send,
    ) -> Result<Reply> {
        let sql = sweep::statements(&self.shared.settings, sweep::SHORT_SWEEP_TIMEOUT);
        let sent = self.begin_round_trip(&link);

        let waited = self.await_response(&sql, link.query_script(&sql), sent, when_overdue).await;
        self.end_round_trip(link, sent, waited, leaves_connection_usable)
    }

    /// Sends a test notification to this process's [`listener`]. A failure only drops the link,
    /// since the listener asks for another test if none arrives.
    pub(crate) async fn send_test(&mut self, mut link: Link) {
        let ValidatedConfig { dialer, response_timeout, .. } = &self.shared.settings;
        let deadline = dialer.runtime.now() + response_timeout.silence();
        let sending = listener::send_test(&mut link, &self.shared.inbox.listening_name);

        match timeout_at(dialer.runtime.clock(), deadline, sending).await {
            Some(Ok(())) => self.put_back(link),
            Some(Err(_)) => {}
            None => self.abandon(link),
        }
    }

    /// Returns a function that says whether callers should wait beyond their timeout, because a
    /// probe has seen the server running the call. An explicit `response_timeout` rules that out.
    pub(crate) fn should_keep_waiting_fn(&self) -> impl Fn() -> bool + use<'a> {
        let settings = &self.shared.settings;
        let detector = Arc::clone(&self.detector);
        let has_default_timeout = matches!(settings.response_timeout, Timeout::Default(_));
        move || has_default_timeout && was_seen_running(&detector, &settings.dialer.runtime)
    }

    /// Records that the last call has waited for a commit.
    pub(crate) const fn note_commit(&mut self) {
        if let Some(link) = &mut self.link {
            link.latency.mark_last_as_commit();
        }
    }

    /// Tells the failure detector which latency to expect, and returns the time of sending.
    fn begin_round_trip(&self, link: &Link) -> Timestamp {
        self.detector.note_latency(link.latency.expected());
        self.shared.settings.dialer.runtime.now()
    }

    /// Waits for the `response` to `statement`, and probes the server if it is late.
    async fn await_response<T: Send>(
        &mut self,
        statement: &str,
        response: impl Future<Output = Result<T>> + Send,
        sent: Timestamp,
        when_overdue: impl Future<Output = ()> + Send,
    ) -> Waited<T> {
        let settings = &self.shared.settings;
        let runtime = &settings.dialer.runtime;
        let detector = &*self.detector;
        let probe = Probe { settings, detector, statement, sent };

        let logging = log_if_server_hangs(&mut self.backoff, detector, runtime, sent);
        let overdue_work = async {
            detector.overdue().await;
            join(when_overdue, logging).await;
            // This work only runs beside the wait, and must not end it.
            pending().await
        };

        // `wait` asks whether the caller has given the link up. Here the `select!` ends it instead.
        let is_given_up = || false;
        let response = pin!(response);
        let result = tokio::select! {
            biased;
            result = detector.wait(runtime.clock(), response, is_given_up) => result,
            () = detector.until_dead(runtime.clock(), || probe.finds_connection_dead()) => None,
            () = until_stale(settings, detector, sent), if self.idle.is_kept() => None,
            never = overdue_work => never,
        };
        result.map_or(Waited::GaveUp, Waited::Finished)
    }

    /// Keeps the link after a response, or after an error that `is_harmless` to the link.
    fn end_round_trip<T>(
        &mut self,
        link: Link,
        sent: Timestamp,
        waited: Waited<T>,
        is_harmless: fn(&Error) -> bool,
    ) -> Result<T> {
        let took = self.shared.settings.dialer.runtime.now().since(sent);
        let error = match waited {
            Waited::Finished(Err(error)) if !is_harmless(&error) => error,
            Waited::Finished(result) => {
                self.keep_working_link(link, took);
                return result;
            }
            Waited::GaveUp => {
                self.abandon(link);
                Error::no_answer("batch", in_whole_millis(took))
            }
        };

        self.record_lost_link(&error, took);
        Err(error)
    }

    fn keep_working_link(&mut self, mut link: Link, took: Duration) {
        link.latency.record(took);
        self.idle = IdleState::Active;
        self.put_back(link);
        self.report_listening();
        self.backoff.end_outage();
    }

    fn record_lost_link(&mut self, error: &Error, took: Duration) {
        self.report_listening();

        // The end of a link that was kept while the process was idle is no outage.
        if let IdleState::Kept(session) = self.idle {
            self.idle = IdleState::Stale { session, time_lost: took };
            self.backoff.record_close();
        } else {
            self.backoff.record_failure(error);
        }
    }

    /// Cancels the link's statement and closes the link, in a task of its own.
    fn abandon(&self, link: Link) {
        let dialer = &self.shared.settings.dialer;
        dialer.runtime.spawn(link.abandon(dialer.runtime.clone(), dialer.timeout.get()).boxed());
    }
}

/// Ends when a link that was kept during an idle period counts as dead.
///
/// A proxy has probably dropped such a link if it is silent. So its first statement gets only one
/// timeout, unless a probe has seen that statement running.
async fn until_stale(settings: &ValidatedConfig, detector: &FailureDetector, sent: Timestamp) {
    let runtime = &settings.dialer.runtime;
    runtime.sleep_until(sent + settings.response_timeout.get()).await;
    if was_seen_running(detector, runtime) {
        pending::<()>().await;
    }
}

/// Whether a probe has just seen the server running the call, which it reports as a stall.
fn was_seen_running(detector: &FailureDetector, runtime: &Runtime) -> bool {
    detector.is_stalled(runtime.now())
}

/// The link to a hung server is kept, but the outage still belongs in the log.
async fn log_if_server_hangs(
    backoff: &mut ReconnectBackoff<'_>,
    detector: &FailureDetector,
    runtime: &Runtime,
    sent: Timestamp,
) {
    runtime.sleep_until(sent + SILENCE_TIMEOUT).await;
    while !detector.is_server_silent() {
        runtime.sleep(DIAL_INTERVAL).await;
    }
    backoff.record_failure(&Error::no_answer("batch", SILENCE_TIMEOUT));
}

const fn in_whole_millis(duration: Duration) -> Duration {
    Duration::new(duration.as_secs(), duration.subsec_millis() * 1_000_000)
}
