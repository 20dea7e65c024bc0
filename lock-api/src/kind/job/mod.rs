//! A job that one host runs in each period.
//!
//! Each host queues for the job's lock. Once it has the lock, it looks for the [`mark`] of the
//! period, and works if there is none. That is one *attempt*.
//!
//! [`mod@run`] is one host's part in one period, [`calendar`] says when periods begin, and
//! [`schedule`] waits for them. Only the calls of the [`work`] are generic, since generic code is
//! compiled in each user's crate.

mod calendar;
mod custom;
mod mark;
mod run;
mod schedule;
mod settings;
mod work;

use std::{
    fmt::{self, Display},
    marker::PhantomData,
    time::{Duration, SystemTime},
};

use tokio_util::sync::CancellationToken;

pub use self::mark::is_for_job_mark;
use self::{
    run::Run,
    schedule::Schedule,
    settings::Settings,
    work::{OnPanic, failure_of, supervise},
};
use crate::{Contention, IntoLockKey, Lease, LockBackend, Locker, Result, locker::Typed};

/// A job that every host starts, and one host runs in each period. Made by [`Locker::job`].
///
/// - **Runs exclude each other as holders of a lock do.** The work has the lock with the job's
///   name, which has the ttl of the [`Config`](crate::Config) and is renewed. If the lease is lost,
///   the work is dropped at its next await, but another run may have begun by then. Where that
///   would do harm, [fence](crate::fenced) the writes.
/// - **A run begins at most once**, so a crash or an error uses its period up. With
///   [`until_done`](Self::until_done) it is repeated instead.
/// - **A run may begin late.** Hosts keep trying while the period lasts, through outages and behind
///   an earlier run. A period that is over is not made up for.
///
/// A *mark* on the key `NAME:ID` tells later hosts that a period has had its run. If the server
/// loses the mark, the run can come again. The hosts' clocks must differ by less than 10 minutes.
///
/// ```no_run
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> anyhow::Result<()> {
/// # use std::time::{Duration, SystemTime};
/// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
/// # struct Pool;
/// # let pool = Pool;
/// let job = locker.job("report", Duration::from_secs(3_600)).catch_panics();
/// let reporting = tokio::spawn(async move {
///     // The task owns the pool, and each run borrows it.
///     job.run(async |_lease, hour| {
///         write_report(&pool, hour).await?;
///         anyhow::Ok(())
///     })
///     .await
/// });
///
/// // Watch the task, so that the service does not go on without its job.
/// tokio::select! {
///     ended = reporting => ended??,
///     () = serve_requests() => {}
/// }
/// # async fn write_report(_: &Pool, _: SystemTime) -> std::io::Result<()> { Ok(()) }
/// # async fn serve_requests() {}
/// # Ok(()) }
/// ```
///
/// | If the compiler says | Do this |
/// |---|---|
/// | "type annotations needed" | Name the work's error, as `anyhow::Ok(())` does. |
/// | "async closure does not implement `FnMut` because it captures state from its environment" | Put `move` on the task, and not on the closure. The work may only borrow, and not mutably. |
#[must_use = "a job does nothing until `run` or `once` is awaited"]
pub struct Job<B: ?Sized = dyn LockBackend> {
    locker: Locker,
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
        Job { locker: self.erased(), settings, backend: PhantomData }
    }
}

impl<B: ?Sized> Job<B> {
    /// Takes part in the current period and all later ones, so a new job runs at once. Returns when
    /// the job is [stopped](Self::stop_on) or the locker is shut down.
    ///
    /// `work` gets the lease and the start of its period. Without an [`offset`](Self::offset) or a
    /// [`calendar`](Self::calendar), periods are counted from 1970 in UTC. They follow the
    /// [clock](crate::Clock::system_time) of the locker's runtime.
    ///
    /// Work that fails and a period that is missed are logged as warnings, and
    /// [counted](crate::observe::metric::JOB_RUNS). The job outlasts outages, and also a refused
    /// login once the server has accepted this process. An error or a panic that ends the job is
    /// logged as an error.
    ///
    /// # Errors
    /// [`Invalid`](crate::ErrorKind::Invalid) for a bad name, period, offset or calendar;
    /// [`Unsupported`](crate::ErrorKind::Unsupported) on a backend without minimum holds, such as a
    /// quorum; or the backend failed in a way that does not pass, such as a missing permission or
    /// a login that has never worked.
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
        let settings = Settings::for_call(&self.settings, &self.locker);
        async move {
            let mut schedule = Schedule::new(settings)?;
            while let Some((mut run, start)) = schedule.next().await? {
                while let Some(lease) = run.next_attempt().await? {
                    // The output is not kept, so it need not be `Send`.
                    let failure = {
                        let loss = schedule.watch(&run, &lease);
                        let working = Box::pin(async { work(lease.retype(), start).await });
                        failure_of(&supervise(loss, run.on_panic(), working).await)
                    };
                    if run.end_attempt(failure).await.is_break() {
                        break;
                    }
                }
            }
            Ok(())
        }
    }

    /// Lets each period of [`run`](Self::run) begin this much later. A daily job with an offset of
    /// three hours runs at 03:00 UTC. Without one, a day begins at midnight and a week on Thursday.
    ///
    /// The offset is a whole number of seconds below the period, and the same on every host.
    pub fn offset(mut self, offset: Duration) -> Self {
        self.settings = self.settings.and_then(|settings| settings.with_offset(offset));
        self
    }

    /// Lets a function name the starts of [`run`](Self::run), for a time zone, a month or a cron
    /// expression. `next_start` returns the first start after the instant that it is given, which
    /// may be in the past. The [guide](crate::guide#a-time-zone-a-month-or-a-cron-expression) has
    /// an example.
    ///
    /// The job's period then says for how long after its start a run may begin, at most until the
    /// next start. A host that starts within that time takes part.
    ///
    /// Starts are whole seconds, are the same on every host, and don't depend on when a host asks,
    /// as those of `|after| Some(after + HOUR)` would. `run` fails with
    /// [`Invalid`](crate::ErrorKind::Invalid) if it sees the function break these rules, if `None`
    /// leaves it without a further start, or if the job also has an [`offset`](Self::offset).
    #[doc(alias = "cron", alias = "schedule")]
    pub fn calendar(
        mut self,
        next_start: impl Fn(SystemTime) -> Option<SystemTime> + Send + Sync + 'static,
    ) -> Self {
        self.settings =
            self.settings.and_then(|settings| settings.with_calendar(Box::new(next_start)));
        self
    }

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

    /// Treats a panic of the work as a failed run, so that the job goes on. By default the panic
    /// reaches the caller, which ends the job on this host.
    ///
    /// The work is called again after its panic, so what it shares between runs must stay usable.
    /// Nothing is caught in a program that is built with `panic = "abort"`.
    pub fn catch_panics(mut self) -> Self {
        if let Ok(settings) = &mut self.settings {
            settings.on_panic = OnPanic::FailRun;
        }
        self
    }

    /// Names the job and its lock in the metrics. Under [`run`](Self::run), the alert
    /// `LeaseholdJobOverdue` then fires if a success is missing. Give each job its own family,
    /// since a success counts for all jobs that share one.
    pub fn family(mut self, name: &'static str) -> Self {
        if let Ok(settings) = &mut self.settings {
            settings.family = Some(name);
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

    /// Takes part in one run, which `id` names, such as `2027-01`. Unlike [`run`](Self::run), it
    /// does not outlive a restart: if all callers end, the run is lost until somebody calls again.
    ///
    /// Here the period is for how long after this call the run may begin, and an offset or a
    /// calendar has no effect. The run is remembered for that time and 10 minutes more, so a later
    /// call repeats it. The call waits while another host works.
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
    /// was dropped; [`Closed`](crate::ErrorKind::Closed) after a stop or a shutdown;
    /// [`Internal`](crate::ErrorKind::Internal) for a panic that was [caught](Self::catch_panics).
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
        let run = Settings::for_call(&self.settings, &self.locker)
            .and_then(|settings| Run::from_now(settings, id));
        async move {
            let mut run = run?;
            loop {
                let lease = match run.begin_attempt().await? {
                    JobOutcome::Ran(lease) => lease,
                    JobOutcome::DoneElsewhere => return Ok(JobOutcome::DoneElsewhere),
                    JobOutcome::Blocked(by) => return Ok(JobOutcome::Blocked(by)),
                };

                let loss = run::loss_of(&lease);
                let working = Box::pin(async { work(lease.retype()).await });
                let output = supervise(loss, run.on_panic(), working).await;
                if run.end_attempt(failure_of(&output)).await.is_break() {
                    return output.map(JobOutcome::Ran);
                }
            }
        }
    }
}

impl<B: ?Sized> Clone for Job<B> {
    fn clone(&self) -> Self {
        Self { locker: self.locker.clone(), settings: self.settings.clone(), backend: PhantomData }
    }
}

impl<B: ?Sized> fmt::Debug for Job<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Job").field(&self.settings).finish()
    }
}
