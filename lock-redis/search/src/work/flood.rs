//! Overload: more requests for free keys than a slow server answers.

use std::time::Duration;

use futures::{
    TryStreamExt as _,
    future::{join, join_all, try_join, try_join_all},
    stream::FuturesUnordered,
};
use leasehold::{Config, ErrorKind, Locker};

use super::Program;
use crate::{
    book::{DEFAULT_WAIT, Time, millis},
    habits::{ANSWER_IN_A_FLOOD, FLOOD},
};

/// So many requests come at once, with so many ms between two bursts.
const BURST: u32 = 100;
const INTERVAL: usize = 250;

/// How many locks a connection serves in the time of one answer, as the manual gives it.
const CAPACITY: u32 = 120;
/// For the time of how many answers the grants are counted, at the end of the flood.
const COUNTED_ANSWERS: u32 = 9;

/// The documented minimum of eight round trips. The lease expires if its renewals queue behind the
/// flood.
const TTL: Duration = Duration::from_millis(8 * ANSWER_IN_A_FLOOD as u64);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// What has become of one request.
struct Outcome {
    key: String,
    requested_at: Time,
    responded_at: Time,
    is_granted: bool,
}

impl Program {
    /// Nobody else asks for these keys, so the book need not know them.
    pub(super) async fn flood(&self, waits: bool) {
        let wait = if waits { DEFAULT_WAIT } else { Duration::ZERO };
        if let Err(failure) = self.check_overload(wait).await {
            self.node.fail(format!("overload is not handled: {failure}"));
        }
    }

    async fn check_overload(&self, wait: Duration) -> Result<(), Failure> {
        // The manual asks for this timeout on a server that is always slow.
        let config =
            Config::builder().op_timeout(millis(ANSWER_IN_A_FLOOD * 3)).wait(wait).build()?;
        let locker = &self.node.locker_with(config);
        let kept = self.locker.lock("kept").ttl(TTL).keep_alive().await?;

        let flooding = self.ask_in_bursts(locker, FLOOD.step_by(INTERVAL).map(millis));
        let waits =
            FLOOD.step_by(INTERVAL * 4).map(|at| self.ask_at(&self.locker, millis(at), BURST));
        let (answers, dropped) =
            join(try_join(flooding, try_join_all(waits)), self.drop_waits()).await;
        let (outcomes, waits) = answers?;

        // A wait that comes at the onset of the flood may be just too late.
        let starved = waits.iter().filter(|outcome| !outcome.is_granted).count();
        if wait.is_zero() && starved > waits.len() / 10 {
            return Err(format!("the tries have starved {starved} of {} waits", waits.len()).into());
        }

        let counted = millis(FLOOD.end - ANSWER_IN_A_FLOOD * COUNTED_ANSWERS)..millis(FLOOD.end);
        let at_the_end =
            || outcomes.iter().filter(|outcome| counted.contains(&outcome.responded_at));
        let served = at_the_end().filter(|outcome| outcome.is_granted).count();
        let shed = at_the_end()
            .filter(|outcome| {
                !outcome.is_granted
                    && outcome.responded_at <= outcome.requested_at + millis(ANSWER_IN_A_FLOOD)
            })
            .count();
        self.node
            .say(format!("the end of the flood got {served} locks, and {shed} early refusals"));

        if !wait.is_zero() {
            let failed = outcomes
                .iter()
                .filter(|outcome| !outcome.is_granted && counted.contains(&outcome.requested_at));
            self.book.open().given_up =
                failed.map(|outcome| outcome.key.clone()).chain(dropped).collect();
        }

        // The backend misses this rate for tries: the releases of those that time out go first.
        if !wait.is_zero() && served < (CAPACITY * COUNTED_ANSWERS) as usize {
            return Err(format!("only {served} locks were granted in {counted:?}").into());
        }
        if wait.is_zero() && shed < at_the_end().count() / 4 {
            return Err(format!("only {shed} tries were refused early in {counted:?}").into());
        }
        if let Some(loss) = kept.loss() {
            return Err(format!("a renewed lease was lost: {loss:?}").into());
        }

        let outcomes = self.ask_in_bursts(locker, [self.until]).await?;
        let served = outcomes.iter().filter(|outcome| outcome.is_granted).count();
        if served < BURST as usize {
            return Err(format!("only {served} of {BURST} locks were granted afterwards").into());
        }
        Ok(())
    }

    /// Begins waits late in the flood, and drops them long before their turn. Returns their keys.
    async fn drop_waits(&self) -> Vec<String> {
        self.sleep_until(millis(FLOOD.end - ANSWER_IN_A_FLOOD * 2)).await;

        let keys: Vec<_> = (0..BURST * 3).map(|number| format!("dropped:{number}")).collect();
        self.within(millis(100), join_all(keys.iter().map(|key| self.locker.lock(key)))).await;
        keys
    }

    async fn ask_in_bursts(
        &self,
        locker: &Locker,
        times: impl IntoIterator<Item = Time> + Send,
    ) -> Result<Vec<Outcome>, Failure> {
        let requests = FuturesUnordered::new();
        for at in times {
            for number in 0..BURST {
                requests.push(self.ask_at(locker, at, number));
            }
        }
        requests.try_collect().await
    }

    async fn ask_at(&self, locker: &Locker, at: Time, number: u32) -> Result<Outcome, Failure> {
        self.sleep_until(at).await;
        let requested_at = self.now();
        let key = format!("flood:{}:{number}", at.as_millis());
        let is_granted = match locker.lock(&key).await {
            Ok(_guard) => true,
            Err(error) if error.kind() == ErrorKind::Unavailable => false,
            Err(error) => return Err(error.into()),
        };
        Ok(Outcome { key, requested_at, responded_at: self.now(), is_granted })
    }
}
