//! The programs of a run. They use only the public interface.

mod checks;
mod direct;
mod entry;
mod flaky;
mod flood;
mod handovers;
mod holding;
mod incidents;
mod jobs;
mod lone_jobs;
mod masses;
mod planned;
mod private;
mod round;
mod several;
mod steady;

use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use leasehold::{Config, Guard, LockRequest, Locker, Semaphore, timeout_at};
use leasehold_redis::FencedRedis;
use leasehold_testkit::harness::Node;

use self::entry::Entry;
use crate::{
    book::{Book, DEFAULT_WAIT, How, LIMIT, Process, Revocation, Terms, Time, millis},
    dice::Dice,
    habits::{COLLECTING, PROBED, Role, WorkloadConfig},
    jobs::JOBS,
    share::Share,
};

/// How long an idle process waits for its only lock.
const ONCE: Duration = Duration::from_secs(2);

const RENEW_TIMEOUT: Duration = Duration::from_millis(400);

/// How many leases a hoarder has.
const HOARD: usize = 140;

/// One process, until it crashes.
struct Program {
    node: Node,
    locker: Locker,
    store: Option<FencedRedis>,
    process: Process,
    habits: WorkloadConfig,
    book: Book,
    /// When it stops to take locks.
    until: Time,
}

pub(crate) async fn program(
    node: Node,
    seed: u64,
    habits: WorkloadConfig,
    book: Book,
    until: Time,
) {
    let process = (node.number(), node.life());
    let mut dice = Dice::new(seed, 1 << 32 | u64::from(process.0) << 16 | u64::from(process.1));
    let role = habits.role(process.0);
    let config = book.open().stores.remove(&process.0);
    let store = config.map(FencedRedis::connect_lazy).transpose().unwrap_or_else(|error| {
        node.fail(error.to_string());
        None
    });
    let locker = node.locker_with(locker_config(&habits));
    let program = Program { node, locker, store, process, habits, book, until };
    program.book.open().processes.push((process, program.now(), Time::MAX));
    let mut tasks = FuturesUnordered::new();
    match role {
        Role::Planned { .. } => {
            // A process that starts again does not repeat the requests of the last one.
            let its = program.habits.requests.iter().filter(|it| {
                it.clients.contains(&process.0) && (process.1 == 0 || it.at >= program.now())
            });
            tasks.extend(its.map(|request| program.follow(request).boxed()));
        }
        Role::Busy(count) => {
            tasks.extend((0..count).map(|_| program.work(dice.split(), &[5, 300, 1_500]).boxed()));
        }
        Role::Sporadic => tasks.push(program.work(dice.split(), &[4_000, 9_000]).boxed()),
        Role::Direct => tasks.push(program.work(dice.split(), &[6_000]).boxed()),
        Role::Hasty => tasks.push(program.work(dice.split(), &[1_000, 4_000]).boxed()),
        Role::Probe => tasks.push(program.probe(dice.split()).boxed()),
        Role::Reader => tasks.push(program.read(dice.span(&[2_000, 2_000, 11_000])).boxed()),
        Role::Leader => {
            let keys = 0..program.habits.keys.len();
            tasks.extend(keys.map(|key| program.keep(key, Share::All, until).boxed()));
        }
        Role::Hoarder => {
            tasks.extend((0..HOARD).map(|_| program.read(dice.span(&[6_000])).boxed()));
        }
        Role::Bulk => tasks.push(program.hold_in_bulk().boxed()),
        Role::Crowd => {
            tasks.push(program.wait_in_a_crowd().boxed());
            tasks.push(program.probe(dice.split()).boxed());
        }
        Role::Collector { from } => {
            tasks.extend(
                (0..program.habits.keys.len()).map(|key| program.collect(key, from).boxed()),
            );
        }
        Role::Flood { waits } => tasks.push(program.flood(waits).boxed()),
        Role::Host => {
            tasks.extend(JOBS.map(|job| program.host(job, dice.split()).boxed()));
            tasks.push(program.host_lone_jobs(dice.split()).boxed());
        }
        Role::Survivor { asks } => tasks.push(program.survive_incidents(asks).boxed()),
        Role::Newcomer => tasks.push(program.come_and_idle().boxed()),
        Role::Steady => tasks.push(program.ask_steadily().boxed()),
        Role::Idle if dice.percent(60) => _ = program.try_a_free_key(&mut dice, ONCE).await,
        Role::Idle => {}
    }
    // As a leader does, it keeps one lease beside its other work.
    if matches!(role, Role::Busy(_)) && !program.habits.is_simple && dice.percent(40) {
        tasks.push(program.read(dice.span(&[9_000])).boxed());
    }
    if program.habits.revokes && role.has_locker() && (dice.percent(50) || process.0 == 2) {
        tasks.push(program.revoke(dice.split()).boxed());
    }
    if program.habits.relocks && process.0 == 2 {
        tasks.push(program.relock(dice.split()).boxed());
    }
    while tasks.next().await.is_some() {}
    program.sleep(until).await;
    if role != Role::Reader {
        program.get_in(&mut dice).await;
    }
}

impl Program {
    fn now(&self) -> Time {
        Time::from_nanos(self.node.true_time().as_nanos())
    }

    fn role(&self) -> Role {
        self.habits.role(self.process.0)
    }

    /// Sleeps, but not beyond the end of the work.
    async fn sleep(&self, time: Duration) {
        self.node.runtime().sleep(time.min(self.until.saturating_sub(self.now()))).await;
    }

    async fn sleep_until(&self, time: Time) {
        self.sleep(time.saturating_sub(self.now())).await;
    }

    async fn within<T>(&self, time: Duration, future: impl Future<Output = T> + Send) -> Option<T> {
        let runtime = self.node.runtime();
        timeout_at(runtime.clock(), runtime.now() + time, future).await
    }

    fn key(&self, key: usize) -> String {
        self.book.open().keys[key].0.clone()
    }

    async fn work(&self, mut dice: Dice, pauses: &[u32]) {
        // A process that has just started often asks at once.
        let mut pause = if dice.percent(50) { Duration::ZERO } else { dice.span(pauses) };
        while self.now() + pause < self.until {
            self.sleep(pause).await;
            // Dice for each round, so that a fault changes no later choice.
            let dice_of_round = &mut dice.split();
            if self.role().has_locker() {
                self.round(dice_of_round).await;
            } else {
                let _goes_on = self.direct_round(dice_of_round).await;
            }
            pause = Duration::from_millis(20) + dice.span(pauses);
        }
    }

    fn request(&self, locker: &Locker, key: usize, share: Share) -> LockRequest {
        match share {
            Share::All => locker.lock(self.key(key)),
            Share::Read => locker.read(self.key(key)),
            Share::Permits(permits) => self.semaphore(locker, &self.key(key)).permits(permits),
        }
    }

    fn semaphore(&self, locker: &Locker, name: &str) -> Semaphore {
        let semaphore = locker.semaphore(name, LIMIT);
        if self.habits.is_resizable { semaphore.resizable() } else { semaphore }
    }

    async fn acquire(
        &self,
        request: LockRequest,
        key: usize,
        terms: Terms,
        patience: Duration,
    ) -> Option<(Entry<'_>, Guard)> {
        let entry = self.enter(&[key], terms);
        let request = with_terms(request, terms).label(entry.request.to_string());
        let guard = entry.take(self.within(patience, request.acquire()).await?)?;
        Some((entry, guard))
    }

    async fn read(&self, after: Duration) {
        self.sleep(after).await;
        self.keep(self.habits.keys.len() + PROBED, Share::Read, self.habits.longest_ttl() / 3)
            .await;
    }

    /// Takes a key when its turn has come, and keeps it.
    async fn collect(&self, key: usize, from: u32) {
        let after = u64::from(COLLECTING) * (key as u64 + 1) / self.habits.keys.len() as u64;
        let at = Time::from_millis(u64::from(from) + after);
        self.sleep_until(at).await;

        let wait = Duration::from_secs(1);
        match self.habits.mix.min_holds {
            100 => self.leave_a_hold(key, wait).await,
            _ => self.keep(key, Share::All, wait).await,
        }
    }

    /// Takes a lease and releases it, so that only its minimum hold keeps the key.
    async fn leave_a_hold(&self, key: usize, wait: Duration) {
        let min_hold = millis(self.habits.mix.min_hold);
        let terms = Terms {
            min_hold,
            may_stay: true,
            ..Terms::of(Share::All, self.habits.longest_ttl(), wait)
        };
        let request = self.request(&self.locker, key, terms.share).min_hold(min_hold);
        if let Some((entry, guard)) = self.acquire(request, key, terms, wait * 3).await {
            entry.end(How::Done);
            entry.answered(&guard.release().await);
        }
    }

    /// Takes a lease, and has it renewed until the end.
    async fn keep(&self, key: usize, share: Share, wait: Duration) {
        let terms = Terms { renews: true, ..Terms::of(share, self.habits.longest_ttl(), wait) };
        self.visit(key, terms, self.sleep(self.until)).await;
    }

    /// Takes a lease, and drops its guard when `work` is done.
    async fn visit(&self, key: usize, terms: Terms, work: impl Future<Output = ()> + Send) {
        let request = self.request(&self.locker, key, terms.share);
        if let Some((entry, _guard)) = self.acquire(request, key, terms, self.until * 3).await {
            work.await;
            entry.end(How::Done);
        }
    }

    async fn probe(&self, mut dice: Dice) {
        while self.now() < self.until {
            self.try_a_free_key(&mut dice, Duration::from_secs(1)).await;
            self.sleep(dice.span(&[1_000])).await;
        }
    }

    async fn try_a_free_key(&self, dice: &mut Dice, wait: Duration) -> bool {
        let key = self.habits.keys.len() + dice.number(0..PROBED.try_into().unwrap_or(1)) as usize;
        let ttl = Duration::from_secs(3);
        let terms = Terms { must_get_a_free_key: true, ..Terms::of(Share::All, ttl, wait) };
        let acquired = self.acquire(self.locker.lock(self.key(key)), key, terms, wait * 10).await;
        let Some((entry, guard)) = acquired else { return false };
        entry.end(How::Done);
        entry.answered(&guard.release().await);
        true
    }

    /// When the faults are over, every process gets a lock again. Otherwise the run does not end.
    async fn get_in(&self, dice: &mut Dice) {
        while !self.try_a_free_key(dice, Duration::from_secs(10)).await {
            self.node.runtime().sleep(Duration::from_secs(1)).await;
        }
    }

    /// As an operator, revokes what a dead process has left, and now and then any lock.
    async fn revoke(&self, mut dice: Dice) {
        loop {
            self.sleep(dice.span(&[1_000])).await;
            if self.now() >= self.until {
                return;
            }
            let any = self.habits.draw_key(&mut dice);
            let stuck = self.book.open().left_by_the_dead.pop();
            let Some(key) = stuck.or(dice.percent(self.habits.mix.revocations).then_some(any))
            else {
                continue;
            };
            self.revoke_key(key).await;
        }
    }

    async fn revoke_key(&self, key: usize) {
        let revocation =
            Revocation { key, by: self.process, requested_at: self.now(), responded_at: None };
        let number = self.book.open().revocations.len();
        self.book.open().revocations.push(revocation);
        if self.locker.revoke(self.key(key)).await.is_ok() {
            self.book.open().revocations[number].responded_at = Some(self.now());
        }
    }

    fn enter(&self, keys: &[usize], terms: Terms) -> Entry<'_> {
        let request = self.book.open().ask(keys, self.process, terms, self.now());
        Entry { program: self, request }
    }
}

#[expect(clippy::expect_used, reason = "the value is a constant")]
fn locker_config(habits: &WorkloadConfig) -> Config {
    if !habits.has_renew_timeout {
        return Config::default();
    }
    Config::builder()
        .renew_timeout(RENEW_TIMEOUT)
        .build()
        .expect("the timeout is within its bounds")
}

fn with_terms(request: LockRequest, terms: Terms) -> LockRequest {
    let runs_once = terms.share == Share::All && !terms.min_hold.is_zero() && !terms.resumes;
    let default = if runs_once { Duration::ZERO } else { DEFAULT_WAIT };
    let request =
        if terms.wait == default { request } else { request.wait(terms.wait) }.ttl(terms.ttl);
    if terms.renews { request.keep_alive() } else { request.without_keep_alive() }
}

impl Drop for Program {
    fn drop(&mut self) {
        let mut pages = self.book.open();
        let mine = pages.processes.iter_mut().filter(|(process, ..)| *process == self.process);
        mine.for_each(|(.., ended)| *ended = self.now());
    }
}
