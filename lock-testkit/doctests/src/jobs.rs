//! Runs the examples of `docs/jobs.md` as they are printed, with work that takes three seconds.
#![allow(clippy::disallowed_methods, clippy::print_stderr, reason = "examples are a user's code")]

use std::{
    cell::RefCell,
    time::{Duration, SystemTime},
};

use futures::future::join_all;
use jiff::Timestamp;
use leasehold::Locker;
use leasehold_memory::MemoryBackend;
use tokio::time::{Instant, sleep, timeout};

const HOUR: Duration = Duration::from_secs(3_600);

thread_local! {
    /// The work that the hosts of this test have completed.
    static COMPLETED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

async fn work(name: impl ToString + Send) -> anyhow::Result<()> {
    sleep(Duration::from_secs(3)).await;
    COMPLETED.with_borrow_mut(|completed| completed.push(name.to_string()));
    Ok(())
}

async fn settle(start: SystemTime) -> anyhow::Result<()> {
    work(Timestamp::try_from(start)?).await
}

fn time(text: &str) -> SystemTime {
    text.parse::<Timestamp>().unwrap().try_into().unwrap()
}

fn three_hosts_at(start: &str) -> [Locker; 3] {
    let server = MemoryBackend::paused_at(time(start));
    [(); 3].map(|()| Locker::new(server.clone()))
}

mod daily_report {
    use std::net::TcpListener;

    use super::{sleep, three_hosts_at};

    include!(concat!(env!("OUT_DIR"), "/serve_and_report.rs"));

    async fn serve_requests() {
        std::future::pending::<()>().await;
    }

    #[tokio::test(start_paused = true)]
    async fn run_ends_if_the_database_hangs_while_connecting() {
        let silent_database = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("postgres://shop@{}", silent_database.local_addr().unwrap());
        let [locker, ..] = three_hosts_at("2027-01-01T03:00:00Z");
        let current_token =
            async || locker.summary("report").await.unwrap().exclusive.map(|lease| lease.token);

        tokio::spawn(serve_and_report(locker.clone(), url));
        sleep(HOUR / 2).await;
        let hung_run = current_token().await.unwrap();

        sleep(HOUR).await;
        assert!(current_token().await > Some(hung_run), "the run was not retried");
    }
}

mod cron {
    use super::{COMPLETED, HOUR, join_all, settle, three_hosts_at, time};

    include!(concat!(env!("OUT_DIR"), "/settle_at.rs"));

    /// Expects exactly these runs. All hosts restart every 40 minutes, so also within the hour that
    /// comes twice.
    async fn assert_runs(expression: &str, starts: [&str; 3]) {
        let starts = starts.map(|start| format!("2027-{start}:00Z"));
        let hosts = three_hosts_at(&starts[0]);
        let span = time(&starts[2]).duration_since(time(&starts[0])).unwrap();

        let restarting = async {
            loop {
                let running = join_all(hosts.clone().map(|host| settle_at(host, expression)));
                tokio::time::timeout(HOUR * 2 / 3, running).await.unwrap_err();
            }
        };
        let _elapsed = tokio::time::timeout(span + HOUR / 4, restarting).await;
        assert_eq!(COMPLETED.take(), starts, "{expression}");
    }

    #[tokio::test(start_paused = true)]
    async fn single_time_runs_once_at_both_changes_of_the_clocks() {
        assert_runs("30 2 * * *", ["03-27T01:30", "03-28T01:00", "03-29T00:30"]).await;
        assert_runs("30 2 * * *", ["10-30T00:30", "10-31T00:30", "11-01T01:30"]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn lists_and_ranges_run_once_at_both_changes_of_the_clocks() {
        assert_runs("30 2,14 * * *", ["03-27T13:30", "03-28T01:00", "03-28T12:30"]).await;
        assert_runs("30 2,14 * * *", ["10-30T12:30", "10-31T00:30", "10-31T13:30"]).await;
        assert_runs("30 1-3 * * *", ["03-28T00:30", "03-28T01:00", "03-28T01:30"]).await;
        assert_runs("30 1-3 * * *", ["10-30T23:30", "10-31T00:30", "10-31T02:30"]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn wildcards_and_steps_run_in_each_hour_that_exists() {
        assert_runs("30 * * * *", ["03-28T00:30", "03-28T01:30", "03-28T02:30"]).await;
        assert_runs("30 */2 * * *", ["03-27T23:30", "03-28T02:30", "03-28T04:30"]).await;
        assert_runs("30 */2 * * *", ["10-31T00:30", "10-31T01:30", "10-31T03:30"]).await;
    }
}

mod schedule_change {
    use std::{
        sync::OnceLock,
        time::{Duration, SystemTime},
    };

    use croner::Cron;
    use jiff::{Timestamp, tz::TimeZone};
    use leasehold::{Job, Locker};
    use tokio::task::JoinSet;

    use super::{COMPLETED, HOUR, MemoryBackend, settle, sleep, time};

    const TODAY: &str = "2027-01-02";
    const TOMORROW: &str = "2027-01-03";

    /// A row of the page's table.
    #[derive(Debug)]
    struct Change {
        old_hour: u32,
        new_hour: u32,
        next_run: String,
    }

    impl Change {
        fn all() -> Vec<Self> {
            let page = include_str!("../../../docs/jobs.md");
            let changes: Vec<_> = page.lines().filter_map(Self::parse).collect();
            assert_eq!(changes.len(), 3);
            changes
        }

        fn parse(row: &str) -> Option<Self> {
            let words: Vec<_> = row.split(['|', ' ']).filter(|word| !word.is_empty()).collect();
            let (old, new, date, next) = match words[..] {
                [old, new, "today", "at", next] => (old, new, TODAY, next),
                [old, new, "tomorrow", "at", next] => (old, new, TOMORROW, next),
                _ => return None,
            };
            Some(Self {
                old_hour: old.strip_suffix(":00")?.parse().ok()?,
                new_hour: new.strip_suffix(":00")?.parse().ok()?,
                next_run: format!("{date}T{next}:00Z"),
            })
        }

        /// Deploys `new_job` from 10:00 to 11:00 today, with old and new hosts running meanwhile.
        async fn assert_next_run(&self, new_job: impl Fn(&MemoryBackend) -> Job) {
            let server = MemoryBackend::paused_at(time(&format!("{TODAY}T00:00:00Z")));
            let old_job = daily_job(&server).offset(HOUR * self.old_hour);
            let old_host = tokio::spawn(old_job.run(|_, start| settle(start)));
            sleep(HOUR * 10).await;
            COMPLETED.take();

            let mut new_hosts = JoinSet::new();
            for _ in 0..2 {
                new_hosts.spawn(new_job(&server).run(|_, start| settle(start)));
                sleep(HOUR / 2).await;
            }
            old_host.abort();

            let deployed = time(&format!("{TODAY}T11:00:00Z"));
            sleep(time(&self.next_run).duration_since(deployed).unwrap() + HOUR).await;
            assert_eq!(COMPLETED.take(), [&*self.next_run], "{self:?}");
        }
    }

    /// The page's calendar that begins with the change's next run.
    fn with_switch(job: Job, change: &Change) -> Job {
        let switch = time(&change.next_run) - Duration::from_secs(1);
        let cron: Cron = format!("0 {} * * *", change.new_hour).parse().unwrap();
        job.calendar(move |after| {
            let after = after.max(switch);
            let after = Timestamp::try_from(after).ok()?.to_zoned_datetime(TimeZone::UTC);
            SystemTime::try_from(cron.find_next_occurrence(&after, false).ok()?).ok()
        })
    }

    fn daily_job(server: &MemoryBackend) -> Job {
        Locker::new(server.clone()).job("settlement", HOUR * 24)
    }

    #[tokio::test(start_paused = true)]
    async fn each_change_has_the_next_run_of_the_table() {
        for change in Change::all() {
            change.assert_next_run(|server| daily_job(server).offset(HOUR * change.new_hour)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn switch_avoids_a_second_run_on_the_day_of_the_deployment() {
        let change =
            Change { old_hour: 3, new_hour: 15, next_run: format!("{TOMORROW}T15:00:00Z") };
        change.assert_next_run(|server| with_switch(daily_job(server), &change)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn job_on_another_server_begins_after_the_switch() {
        for change in Change::all() {
            let server = OnceLock::new();
            let new_server = || MemoryBackend::paused_at(time(&format!("{TODAY}T10:00:00Z")));
            let new_job = |_: &_| with_switch(daily_job(server.get_or_init(new_server)), &change);
            change.assert_next_run(new_job).await;
        }
    }
}

mod switching {
    use super::{COMPLETED, HOUR, settle, sleep, three_hosts_at, time};

    include!(concat!(env!("OUT_DIR"), "/on_tick.rs"));

    #[tokio::test(start_paused = true)]
    async fn a_switch_from_once_to_run_neither_repeats_a_run_nor_loses_one() {
        let starts = ["2027-01-01T03:00:00Z", "2027-01-02T03:00:00Z", "2027-01-03T03:00:00Z"];
        let [old, new, _] = three_hosts_at(starts[0]).map(|host| host.job("settlement", HOUR * 24));
        on_tick(&old, time(starts[0])).await.unwrap();

        sleep(HOUR * 12).await;
        tokio::spawn(new.offset(HOUR * 3).run(|_, start| settle(start)));
        sleep(HOUR * 12).await;
        on_tick(&old, time(starts[1])).await.unwrap();

        sleep(HOUR * 25).await;
        assert_eq!(COMPLETED.take(), starts);
    }
}

mod tenants {
    use super::{COMPLETED, Instant, join_all, three_hosts_at, work as bill};

    include!(concat!(env!("OUT_DIR"), "/bill_tenants.rs"));

    #[tokio::test(start_paused = true)]
    async fn three_hosts_bill_nine_tenants_within_ten_seconds() {
        let hosts = three_hosts_at("2027-01-01T00:00:00Z");
        let began = Instant::now();
        join_all(hosts.iter().map(|host| bill_tenants(host, (1..=9).collect(), "2027-01-01")))
            .await;
        assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());

        let mut billed = COMPLETED.take();
        billed.sort();
        assert_eq!(billed.concat(), "123456789");
    }
}

/// Follows the advice for two jobs that must not overlap.
mod third_key {
    use leasehold::Locker;
    use tokio::sync::Mutex;

    use super::{COMPLETED, Duration, HOUR, join_all, three_hosts_at, timeout, work};

    async fn run(host: &Locker, name: &str, period: Duration, orders: &Mutex<()>) {
        let job = host.job(name, period).run(async |_, _| {
            let lock = host.lock("orders").wait(Duration::from_secs(60));
            lock.with(async |_| {
                let _alone = orders.try_lock().expect("the other job is not working");
                work(name).await
            })
            .await?
        });
        job.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn two_jobs_lose_no_run_and_never_overlap() {
        let hosts = three_hosts_at("2027-01-01T00:00:00Z");
        let orders = Mutex::new(());
        let jobs = [("sync", HOUR / 12), ("settle", HOUR * 24)];

        let loops = hosts
            .iter()
            .flat_map(|host| jobs.map(|(name, period)| run(host, name, period, &orders)));
        timeout(HOUR * 48 - HOUR / 60, join_all(loops)).await.unwrap_err();

        let completed = COMPLETED.take();
        let runs = jobs.map(|(name, _)| completed.iter().filter(|run| *run == name).count());
        assert_eq!(runs, [2 * 24 * 12, 2]);
    }
}

/// Follows the advice for a blue/green deployment.
mod standby {
    use tokio_util::sync::CancellationToken;

    use super::{COMPLETED, Duration, HOUR, Instant, three_hosts_at, time, work};

    const MIDNIGHT: &str = "2027-01-01T00:00:00Z";

    #[tokio::test(start_paused = true)]
    async fn stop_on_leaves_every_period_to_the_active_host() {
        let [blue, green, _] = three_hosts_at(MIDNIGHT);
        let midnight = Instant::now();

        // The sides switch during a run, and then between two runs.
        let turns = [
            ("blue", &blue, HOUR + Duration::from_secs(1)),
            ("green", &green, HOUR * 7 / 2),
            ("blue", &blue, HOUR * 11 / 2),
        ];
        for (side, host, until) in turns {
            let stop = CancellationToken::new();
            let job = host.job("report", HOUR).stop_on(&stop);
            tokio::spawn(job.run(move |_, start| async move {
                let hour = start.duration_since(time(MIDNIGHT))?.as_secs() / HOUR.as_secs();
                work(format!("{side} {hour}")).await
            }));

            tokio::time::sleep_until(midnight + until).await;
            stop.cancel();
        }
        assert_eq!(
            COMPLETED.take(),
            ["blue 0", "blue 1", "green 2", "green 3", "blue 4", "blue 5"]
        );
    }
}
