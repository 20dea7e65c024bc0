//! The programs of a run. They use only the public interface.

mod direct;
mod entry;
mod planned;
mod steady;

use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use leasehold::{Config, Downgrade, Guard, Lease, LockRequest, Locker, timeout_at};
use leasehold_testkit::harness::Node;

use self::entry::Entry;
use crate::{
    book::{Book, Held, How, LIMIT, Process, Revocation, Terms, Time},
    dice::Dice,
    habits::{Habits, PROBED, READ, Role},
    share::Share,
};

/// For how long some holders go on after a storm.
const AFTER_A_STORM: Duration = Duration::from_secs(10);
/// How long an idle process waits for its only lock.
const ONCE: Duration = Duration::from_secs(2);

/// How many leases a hoarder has.
const HOARD: usize = 140;

/// One process, until it crashes.
struct Program {
    node: Node,
    locker: Locker,
    process: Process,
    habits: Habits,
    book: Book,
    /// When it stops to take locks.
    until: Time,
}

pub(crate) async fn program(node: Node, seed: u64, habits: Habits, book: Book, until: Time) {
    let process = (node.number(), node.life());
    let mut dice = Dice::new(seed, 1 << 32 | u64::from(process.0) << 16 | u64::from(process.1));
    let role = habits.role(process.0);
    let program =
        Program { locker: node.locker_with(Config::default()), node, process, habits, book, until };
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
        Role::Hoarder => {
            tasks.extend((0..HOARD).map(|_| program.read(dice.span(&[6_000])).boxed()));
        }
        Role::Steady => tasks.push(program.ask_steadily().boxed()),
        Role::Idle if dice.percent(60) => _ = program.try_a_free_key(&mut dice, ONCE).await,
        Role::Idle => {}
    }
    // As a leader does, it keeps one lease beside its other work.
    if matches!(role, Role::Busy(_)) && !program.habits.is_simple && dice.percent(40) {
        tasks.push(program.read(dice.span(&[9_000])).boxed());
    }
    if program.habits.revokes && role.has_locker() && dice.percent(50) {
        tasks.push(program.revoke(dice.split()).boxed());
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

    async fn round(&self, dice: &mut Dice) {
        let key = self.habits.draw_key(dice);
        let (name, is_simple) = (&self.habits.keys[key], self.habits.is_simple);
        let share = match &name[..1] {
            "r" if dice.percent(55) => Share::Read,
            "s" => Share::Permits(dice.pick(&[1, 1, 2])),
            _ => Share::All,
        };
        let wait = Duration::from_secs(dice.pick(&[0, 0, 1, 6, 10]));
        let ttl = Duration::from_millis(dice.pick(&self.habits.ttls).into());
        let mut terms = Terms {
            renews: dice.percent(75),
            must_get_a_free_key: wait.as_secs() > 5,
            ..Terms::of(share, ttl, wait)
        };
        let is_plain_lock = |key: &String| key.starts_with('k') && !is_simple;
        if is_plain_lock(name)
            && self.habits.keys.get(key + 1).is_some_and(is_plain_lock)
            && dice.percent(15)
        {
            return self
                .hold_two(key, Terms { must_get_a_free_key: false, renews: true, ..terms }, dice)
                .await;
        }
        let handed = self.book.open().handovers.pop_if(|(of, _)| *of == key);
        let (min_holds, least) = self.habits.min_holds;
        let (hands_over, min_hold) =
            (is_plain_lock(name) && dice.percent(5), !is_simple && dice.percent(min_holds));
        terms.may_stay = hands_over || min_hold;
        terms.must_get_a_free_key &= handed.is_none();
        terms.resumes = handed.is_some();
        let request = match handed {
            Some((_, handover)) => self.locker.resume(handover),
            None => self.request(name, share),
        };
        let least = Duration::from_millis(least.into());
        terms.min_hold = if min_hold { least } else { Duration::ZERO };
        let request = if min_hold { request.min_hold(least) } else { request };
        let patience = if dice.percent(8) { dice.span(&[3, 50, 2_000]) } else { self.until * 2 };
        let Some((entry, mut guard)) = self.acquire(request, key, terms, patience).await else {
            return;
        };
        let (hold, stops) = (dice.span(self.habits.holds), dice.percent(60));
        if dice.percent(40) {
            self.hold(guard.lease(), hold / 2, stops).await;
            self.change(&entry, &mut guard, dice).await;
        }
        self.hold(guard.lease(), hold, stops).await;
        if dice.percent(50) {
            self.hold_through_the_storm(guard.lease()).await;
        }
        entry.end(How::Done);
        match dice.number(0..10) {
            _ if hands_over => _ = self.hand_over(key, guard).await,
            0..2 => drop(guard),
            2 => drop(guard.finish().await),
            _ => entry.answered(&guard.release().await),
        }
    }

    fn request(&self, name: &str, share: Share) -> LockRequest {
        match share {
            Share::All => self.locker.lock(name),
            Share::Read => self.locker.read(name),
            Share::Permits(permits) => self.locker.semaphore(name, LIMIT).permits(permits),
        }
    }

    /// Leaves a lease to its next holder. Returns whether that has worked.
    async fn hand_over(&self, key: usize, guard: Guard) -> bool {
        let handover = guard.detach().await;
        handover.map(|handover| self.book.open().handovers.push((key, handover))).is_ok()
    }

    async fn acquire(
        &self,
        request: LockRequest,
        key: usize,
        terms: Terms,
        patience: Duration,
    ) -> Option<(Entry<'_>, Guard)> {
        let entry = self.enter(&[key], terms);
        let request = request.label(entry.request.to_string()).ttl(terms.ttl).wait(terms.wait);
        let request =
            if terms.renews { request.keep_alive() } else { request.without_keep_alive() };
        match self.within(patience, request.acquire()).await? {
            Ok(guard) => {
                entry.get(0, Held::Guarded(guard.lease().clone()));
                Some((entry, guard))
            }
            Err(error) => {
                entry.refused(&error);
                None
            }
        }
    }

    async fn hold_two(&self, first: usize, terms: Terms, dice: &mut Dice) {
        let (entry, keys) =
            (self.enter(&[first, first + 1], terms), &self.habits.keys[first..first + 2]);
        let request = self.locker.lock_all(keys).label(entry.request.to_string()).ttl(terms.ttl);
        let Ok(set) = request.wait(terms.wait).keep_alive().acquire().await else { return };
        let leases: Vec<_> = keys.iter().filter_map(|key| set.lease(key)).collect();
        for (place, &lease) in leases.iter().enumerate() {
            entry.get(place, Held::Guarded(lease.clone()));
        }
        self.hold(leases[0], dice.span(self.habits.holds), dice.percent(60)).await;
        entry.end(How::Done);
        drop(set.finish().await);
    }

    /// Works for a time. Some programs do not stop when they lose their lease.
    async fn hold(&self, lease: &Lease, time: Duration, stops: bool) {
        let (work, lost) = (self.sleep(time).boxed(), lease.lost().boxed());
        if stops { drop(futures::future::select(work, lost).await) } else { work.await }
    }

    fn is_stormy(&self) -> bool {
        let last = self.book.open().last_storm.get();
        last.is_some_and(|at| self.now() < self.until.min(at + AFTER_A_STORM))
    }

    /// Most faults can only harm a lease that is still held when the recovery is over.
    async fn hold_through_the_storm(&self, lease: &Lease) {
        while self.is_stormy() && lease.is_valid() {
            self.sleep(Duration::from_secs(1)).await;
        }
    }

    /// Narrows or extends a lease.
    async fn change(&self, entry: &Entry<'_>, guard: &mut Guard, dice: &mut Dice) {
        let Terms { share, renews, .. } = self.book.open().tenures[entry.request].terms;
        let is_writer = share == Share::All && guard.lease().key().as_str().starts_with('r');
        if is_writer || share == Share::Permits(2) {
            self.narrow(entry, guard).await;
        } else if !renews {
            entry.change(share);
            drop(guard.extend(Duration::from_millis(dice.pick(&self.habits.ttls).into())).await);
            entry.change(share);
        }
    }

    /// Downgrades an exclusive lease, or keeps one permit.
    async fn narrow(&self, entry: &Entry<'_>, guard: &mut Guard) {
        let share = self.book.open().tenures[entry.request].terms.share;
        let narrowed = if share == Share::All {
            entry.change(Share::Read);
            guard.downgrade().await
        } else {
            entry.change(Share::Permits(1));
            guard.keep_permits(1).await
        };
        if matches!(narrowed, Ok(Downgrade::Downgraded)) {
            self.book.open().tenures[entry.request].narrowed = Some(self.now());
        }
    }

    async fn read(&self, after: Duration) {
        self.sleep(after).await;
        let (key, ttl) = (self.habits.keys.len() + PROBED, self.habits.longest_ttl());
        let terms = Terms { renews: true, ..Terms::of(Share::Read, ttl, ttl / 3) };
        if let Some((entry, _guard)) = self.acquire(self.locker.read(READ), key, terms, ttl).await {
            self.sleep(self.until).await;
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
            let Some(key) = stuck.or(dice.percent(10).then_some(any)) else { continue };
            self.revoke_key(key).await;
        }
    }

    async fn revoke_key(&self, key: usize) {
        let revocation = Revocation { key, by: self.process, asked: self.now(), answered: None };
        let number = self.book.open().revocations.len();
        self.book.open().revocations.push(revocation);
        if self.locker.revoke(self.key(key)).await.is_ok() {
            self.book.open().revocations[number].answered = Some(self.now());
        }
    }

    fn enter(&self, keys: &[usize], terms: Terms) -> Entry<'_> {
        let request = self.book.open().ask(keys, self.process, terms, self.now());
        Entry { program: self, request }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let mut pages = self.book.open();
        let mine = pages.processes.iter_mut().filter(|(process, ..)| *process == self.process);
        mine.for_each(|(.., ended)| *ended = self.now());
    }
}
