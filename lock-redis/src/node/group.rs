//! Sends operations that wait at the same moment as one script, which decides each of them for
//! itself.

use std::{
    iter,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use futures::poll;
use leasehold::{Effect, Error, ErrorKind, Result};
use redis::Value;
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::{
    args::AcquireArgs,
    config::ScriptPath,
    connection::{Connection, Dialer},
    error::unexpected_reply,
    reply,
    scripts::Op,
};

/// How many groups are in flight at once. With more, a slow server would get many small groups,
/// each of which costs it the start of a script. With fewer, callers would wait for a distant one's
/// answers.
const SENDERS: usize = 4;
/// How many operations one script takes at most, so that it does not block the server for long.
const MOST: usize = 64;

/// One operation of a group, as `group.lua` reads it.
#[derive(Debug)]
pub(crate) enum Part {
    /// A release: the name of the record, and the id with ` 0 ` behind it.
    Release { record: String, id: String },
    /// An acquire of one key. `terms` has the ttl, and the ticket if the request may wait.
    Acquire { args: Arc<AcquireArgs>, terms: String },
}

/// The answer of the script. `None` if it did nothing, and the operation needs a script of its own.
type Answer = Result<Option<Value>>;

/// A caller that waits until the senders take its operation.
struct Member {
    /// `None` for a caller that sends a command of its own, as soon as everything before it is
    /// written.
    part: Option<Part>,
    answer: oneshot::Sender<Answer>,
}

/// The operations on a connection: those in flight, and those that wait to be sent in a group.
#[derive(Debug)]
pub(crate) struct Groups {
    script_path: ScriptPath,
    under_way: AtomicUsize,
    shared: Arc<Shared>,
    waiting: mpsc::UnboundedSender<Member>,
    /// How long an operation waits for its answer at most. An executor that hangs would send
    /// nothing.
    timeout: Duration,
}

/// What callers share with the tasks that send groups.
#[derive(Debug)]
struct Shared {
    connection: Connection,
    /// How many operations wait.
    unsent: AtomicUsize,
    /// Whether the last group had several operations. Their callers tend to come back together.
    is_busy: AtomicBool,
}

/// Where the senders take waiting operations from.
type Waiting = Arc<Mutex<mpsc::UnboundedReceiver<Member>>>;

impl Groups {
    /// Starts the tasks that send the groups of a connection. They end when this value is dropped.
    pub(super) fn start(connection: &Connection, script_path: ScriptPath, dialer: &Dialer) -> Self {
        let (waiting, members) = mpsc::unbounded_channel();
        let members = Arc::new(Mutex::new(members));
        let (under_way, unsent, is_busy) = Default::default();
        let shared = Arc::new(Shared { connection: connection.clone(), unsent, is_busy });
        for _ in 0..SENDERS {
            dialer.runtime.spawn(Box::pin(send(Arc::clone(&shared), Arc::clone(&members))));
        }
        Self { script_path, under_way, shared, waiting, timeout: dialer.response_timeout * 3 }
    }
}

async fn send(shared: Arc<Shared>, waiting: Waiting) {
    loop {
        let mut members = waiting.lock().await;
        let Some(Taken { all, questions, group }) = next(&mut members).await else {
            return;
        };
        shared.is_busy.store(group.len() > 1, Relaxed);
        let (parts, mut callers): (Vec<_>, Vec<_>) =
            group.into_iter().filter_map(|member| Some((member.part?, member.answer))).unzip();
        // The first poll writes the group. `members` is still locked, so that no later operation
        // can overtake it.
        let mut deciding = pin!(decide(&shared.connection, &parts));
        let written = poll!(deciding.as_mut());
        shared.unsent.fetch_sub(all, Relaxed);
        drop(members);
        for question in questions {
            let _gone = question.answer.send(Ok(None));
        }
        let answers = match written {
            Poll::Ready(answers) => answers,
            Poll::Pending => deciding.await,
        };
        match answers {
            Ok(answers) => {
                for (caller, answer) in callers.into_iter().zip(answers) {
                    let _gone = caller.send(Ok(answer));
                }
            }
            Err(error) => {
                // The connection does not answer. Operations that still wait get the same error
                // now, not after another timeout.
                if let Ok(mut members) = waiting.try_lock() {
                    let sent = callers.len();
                    callers.extend(iter::from_fn(|| Some(members.try_recv().ok()?.answer)));
                    shared.unsent.fetch_sub(callers.len() - sent, Relaxed);
                }
                for caller in callers {
                    let _gone = caller.send(Err(error.clone()));
                }
            }
        }
    }
}

/// What a sender has taken from the waiting operations.
struct Taken {
    /// How many it has taken, including those whose caller is gone.
    all: usize,
    /// Callers that send a command of their own after the group.
    questions: Vec<Member>,
    /// The operations to send, releases first.
    group: Vec<Member>,
}

/// Takes the next operations to send. `None` when the connection is no longer used.
async fn next(waiting: &mut mpsc::UnboundedReceiver<Member>) -> Option<Taken> {
    let first = waiting.recv().await?;
    // Callers that were just answered can add their next operation to this group.
    tokio::task::yield_now().await;
    let others = iter::from_fn(|| waiting.try_recv().ok());
    let mut taken: Vec<_> = iter::once(first).chain(others).take(MOST).collect();
    let all = taken.len();
    // An acquire whose caller is gone is not sent. A release is sent in any case.
    taken.retain(|member| member.is_release() || !member.answer.is_closed());
    let (questions, mut group): (Vec<_>, Vec<_>) =
        taken.into_iter().partition(|member| member.part.is_none());
    // An acquire in the same group then finds a released key free.
    group.sort_by_key(|member| !member.is_release());
    Some(Taken { all, questions, group })
}

impl Member {
    const fn is_release(&self) -> bool {
        matches!(self.part, Some(Part::Release { .. }))
    }
}

impl Groups {
    /// Sends an operation to `group.lua`, which has the fast paths: at once if it is the only one,
    /// and otherwise together with others.
    pub(crate) async fn run_fast(&self, part: Part) -> Answer {
        let others = self.under_way.fetch_add(1, Relaxed);
        let _under_way = UnderWay(self);
        let Shared { unsent, is_busy, .. } = &*self.shared;
        let alone = match self.script_path {
            ScriptPath::General => return Ok(None),
            ScriptPath::Usual => others == 0 && !is_busy.load(Relaxed),
            ScriptPath::Alone => true,
            ScriptPath::Grouped => false,
        };
        if alone && unsent.load(Relaxed) == 0 {
            let mut answers = decide(&self.shared.connection, &[part]).await?;
            return Ok(answers.pop().flatten());
        }
        self.join(Some(part)).await
    }

    /// Waits until every operation that waits in a group is written. So the caller's command can't
    /// overtake an earlier release of this process.
    pub(crate) async fn flush(&self) {
        if self.shared.unsent.load(Relaxed) > 0 {
            // An error there is returned to the callers of those operations.
            let _written = Box::pin(self.join(None)).await.is_ok();
        }
    }

    async fn join(&self, part: Option<Part>) -> Answer {
        let (answer, answered) = oneshot::channel();
        self.shared.unsent.fetch_add(1, Relaxed);
        if self.waiting.send(Member { part, answer }).is_err() {
            return Err(silent());
        }
        #[allow(
            clippy::disallowed_methods,
            reason = "no deadline: as `redis` itself times an answer, at the lowest cost"
        )]
        let answered = tokio::time::timeout(self.timeout, answered).await;
        match answered {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(silent()),
            Err(_) => {
                // The senders would have reported a silent server by now, so their executor hangs.
                self.shared.connection.abandon();
                Err(silent())
            }
        }
    }
}

/// Sends these operations in one call of `group.lua`. Releases must come first.
pub(crate) async fn decide(connection: &Connection, parts: &[Part]) -> Result<Vec<Option<Value>>> {
    let epoch = connection.epoch();
    if parts.is_empty() || !epoch.is_open() {
        return Ok(parts.iter().map(|_| None).collect());
    }
    let head = epoch.record_head();
    let mut keys = Vec::with_capacity(parts.len());
    let mut args = Vec::with_capacity(1 + 2 * parts.len());
    args.push(head.as_bytes());
    for part in parts {
        match part {
            Part::Release { record, id } => {
                keys.push(record);
                args.push(id.as_bytes());
            }
            Part::Acquire { args: acquire, terms } => {
                keys.extend(&acquire.keys);
                args.extend([terms.as_bytes(), acquire.claim.as_bytes()]);
            }
        }
    }
    match connection.run(Op::Group, &keys, &args).await {
        Ok(answer) => read(&answer, parts.len()).ok_or_else(|| unexpected_reply(&answer)),
        // The server refused the group. Each operation is now sent separately, and succeeds or gets
        // its own error.
        Err(error) if error.effect() == Effect::None => Ok(parts.iter().map(|_| None).collect()),
        Err(error) => Err(error),
    }
}

struct UnderWay<'a>(&'a Groups);

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Relaxed);
    }
}

/// Reads the answer to each operation.
fn read(answer: &Value, size: usize) -> Option<Vec<Option<Value>>> {
    let (now, others) = match answer {
        Value::Array(parts) => parts.split_first()?,
        now => (now, [].as_slice()),
    };
    let now = i64::try_from(reply::number(now)?).ok()?;
    let mut answers = vec![Some(Value::Int(now)); size];
    for pair in others.chunks(2) {
        let number = usize::try_from(reply::number(pair.first()?)?).ok()?;
        let answer = pair.get(1)?;
        *answers.get_mut(number.checked_sub(1)?)? = (*answer != Value::Nil).then(|| answer.clone());
    }
    Some(answers)
}

fn silent() -> Error {
    let message = "the connection ended before the answer";
    Error::new(ErrorKind::Unavailable, Effect::Unknown, message)
}
