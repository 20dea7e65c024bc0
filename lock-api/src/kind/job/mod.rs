//! A job that one host runs in each period.
//!
//! Each host queues for the job's key. In its *turn* it looks for the [`mark`] of the period, and
//! works if there is none. [`mod@run`] is one host's part in one period, and [`schedule`] says when
//! periods begin. Only the calls of the work are here, since generic code is compiled in each
//! user's crate.

mod mark;
mod run;
mod schedule;
mod settings;

use std::{
    fmt::{self, Display},
    marker::PhantomData,
    time::{Duration, SystemTime},
};

use tokio_util::sync::CancellationToken;

use self::{run::Run, schedule::Schedule, settings::Settings};
use crate::{
    Contention, IntoLockKey, Lease, LockBackend, Locker, Result,
    locker::{Typed, unless},
};

/// A job that every host starts, and one host runs in each period. Made by [`Locker::job`].
///
/// - **Runs never overlap.** The work runs under the lock with the job's name, which has the ttl of
///   the [`Config`](crate::Config) and is renewed. If the lease is lost, the work is dropped at its
///   next await.
/// - **A run begins at most once**, so a crash or an error uses its period up. With
///   [`until_done`](Self::until_done) it is repeated instead.
/// - **A run may begin late.** Hosts keep trying while the period lasts, through outages and behind
///   an earlier run. A period that is over is not made up for.
///
/// A *mark* on the key `NAME:ID` tells later hosts that a period has had its run. If the server
/// loses the mark, the run can come again. The hosts' clocks must differ by less than 10 minutes.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// # use std::time::{Duration, SystemTime};
/// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
/// let job = locker.job("report", Duration::from_secs(3_600));
/// let reporting = tokio::spawn(job.run(async |lease, hour| write_report(&lease, hour).await));
/// # async fn write_report(_: &leasehold::Lease, _: SystemTime) -> std::io::Result<()> { Ok(()) }
/// # }
/// ```
#[must_use = "a job does nothing until `run` or `once` is awaited"]
pub struct Job<B: ?Sized = dyn LockBackend> {
    settings: Result<Settings>,
    backend: Typed<B>,
}

/// How a call of [`Job::once`] ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the work may have failed, or not have run"]
pub enum JobOutcome<T> {
    /// The work ran here, and returned this.
    Ran(T),
    /// Another host or an earlier call has begun this run, or with [`Job::until_done`] has
    /// completed it.
    DoneElsewhere,
    /// The run could not begin because of this holder. It had the job's key until the period was
    /// over, as a run does that hangs. Or it is no job, and has the key of the mark.
    Blocked(Contention),
}

impl<B: LockBackend + ?Sized> Locker<B> {
    /// The job of this name, which is a key like any other. The period is a whole number of
    /// seconds, from 1 s to 29 days, and the same on every host. A bad name or period is reported
    /// when the job is run.
    pub fn job(&self, name: impl IntoLockKey, period: Duration) -> Job<B> {
        let settings = Settings::new(self.erased(), name.into_lock_key(), period);
        Job { settings, backend: PhantomData }
    }
}

impl<B: ?Sized> Job<B> {
    /// Repeats a run until its work has returned `Ok` on some host, or its period is over. The work
    /// must be idempotent: it comes again after a crash, even one just after its last step.
    ///
    /// The next host takes over at once after an error, and within a ttl after a crash. The host
    /// that failed tries again after a pause, which grows from a second to a minute.
    pub fn until_done(mut self) -> Self {
        if let Ok(settings) = &mut self.settings {
            settings.until_done = true;
        }
        self
    }

    /// Takes no further run once `stop` is cancelled. A run that this host has taken goes on. A
    /// [`shutdown`](Locker::shutdown) does the same, but during that the work gets no other locks.
    pub fn stop_on(mut self, stop: &CancellationToken) -> Self {
        if let Ok(settings) = &mut self.settings {
            settings.stop = stop.clone();
        }
        self
    }

    /// Takes part in the current period and all later ones, so a new job runs at once. Returns when
    /// the job is [stopped](Self::stop_on) or the locker is shut down.
    ///
    /// `work` gets the lease and the start of its period. Periods are counted from 1970 in UTC, on
    /// the [clock](crate::Clock::system_time) of the locker's runtime. Work that fails and a period
    /// that is missed are logged as warnings, and [counted](crate::observe::metric::JOB_RUNS).
    ///
    /// # Errors
    /// [`Invalid`](crate::ErrorKind::Invalid) for a bad name or period;
    /// [`Unsupported`](crate::ErrorKind::Unsupported) on a backend without minimum holds, such as a
    /// quorum; or the backend failed in a way that does not pass, such as a missing permission.
    ///
    /// # Cancellation safety
    /// The work is dropped and the lease released in the background. The run counts as after a
    /// crash.
    pub fn run<E, F, Fut>(
        &self,
        mut work: F,
    ) -> impl Future<Output = Result<()>> + use<B, E, F, Fut>
    where
        E: Display,
        F: FnMut(Lease<B>, SystemTime) -> Fut,
        Fut: Future<Output = Result<(), E>>,
    {
        let schedule = self.settings.clone().map(Schedule::new);
        async move {
            let mut schedule = schedule?;
            while let Some((mut run, start)) = schedule.next().await? {
                while let Some(lease) = run.scheduled_turn().await? {
                    // The output is not kept, so it need not be `Send`.
                    let failure = {
                        let loss = schedule.watch(&lease);
                        failure_of(&unless(loss, Box::pin(work(lease.retype(), start))).await)
                    };
                    if run.end_turn(failure).await.is_break() {
                        break;
                    }
                }
            }
            Ok(())
        }
    }

    /// Takes part in one run, for a scheduler of your own. `id` names the run, such as `2027-01`.
    /// All hosts must call this with the same id, within 10 minutes of each other.
    ///
    /// Here the period is for how long after this call the run may begin, so a monthly job can give
    /// a day. The call waits while another host works.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> std::io::Result<()> {
    /// # use std::time::Duration;
    /// # use leasehold::JobOutcome;
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let billing = locker.job("billing", Duration::from_secs(86_400));
    /// match billing.once("2027-01", async |lease| send_bills(&lease).await).await? {
    ///     JobOutcome::Ran(sent) => println!("sent {} bills", sent?),
    ///     JobOutcome::DoneElsewhere => {}
    ///     JobOutcome::Blocked(by) => eprintln!("no bills were sent: {by}"),
    /// }
    /// # async fn send_bills(_: &leasehold::Lease) -> std::io::Result<u32> { Ok(3) }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Those of [`run`](Self::run); [`Unavailable`](crate::ErrorKind::Unavailable) if the server
    /// was away until the period was over; [`LeaseLost`](crate::ErrorKind::LeaseLost) if the work
    /// was dropped; [`Closed`](crate::ErrorKind::Closed) after a stop or a shutdown.
    ///
    /// # Cancellation safety
    /// As [`run`](Self::run).
    pub fn once<T, E, F, Fut>(
        &self,
        id: &str,
        mut work: F,
    ) -> impl Future<Output = Result<JobOutcome<Result<T, E>>>> + use<B, T, E, F, Fut>
    where
        E: Display,
        F: FnMut(Lease<B>) -> Fut,
        Fut: Future<Output = Result<T, E>>,
    {
        let run = self.settings.clone().and_then(|settings| Run::from_now(settings, id));
        async move {
            let mut run = run?;
            loop {
                let lease = match run.turn().await? {
                    JobOutcome::Ran(lease) => lease,
                    JobOutcome::DoneElsewhere => return Ok(JobOutcome::DoneElsewhere),
                    JobOutcome::Blocked(by) => return Ok(JobOutcome::Blocked(by)),
                };
                let output = unless(run::loss_of(&lease), Box::pin(work(lease.retype()))).await;
                if run.end_turn(failure_of(&output)).await.is_break() {
                    return output.map(JobOutcome::Ran);
                }
            }
        }
    }
}

/// Why the work was not completed, for the log.
fn failure_of<T, E: Display>(output: &Result<Result<T, E>>) -> Option<String> {
    match output {
        Ok(Ok(_)) => None,
        Ok(Err(error)) => Some(format!("{error:#}")),
        Err(loss) => Some(format!("{loss}")),
    }
}

impl<B: ?Sized> Clone for Job<B> {
    fn clone(&self) -> Self {
        Self { settings: self.settings.clone(), backend: PhantomData }
    }
}

impl<B: ?Sized> fmt::Debug for Job<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Job").field(&self.settings).finish()
    }
}
