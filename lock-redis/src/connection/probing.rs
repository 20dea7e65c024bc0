//! What a second connection to a server shows of a silent one.

use std::{pin::pin, time::Duration};

use futures::future::{BoxFuture, pending, select};
use leasehold::{
    __internal::{PROBE_DELAY, Patience, respite},
    Result, Runtime,
};
use redis::{RedisResult, Value};

use super::socket::Socket;
use crate::{info::field, reply};

/// For how long the first witness is asked. Each further one is asked for twice as long.
const FIRST_TESTIMONY: Duration = Duration::from_secs(3);

/// Whether the server answers a script on a new connection. It would have answered the silent one
/// before, had it got its commands.
///
/// A server that has paused its writes accepts the connection, and holds the script back like those
/// of the silent one. A third connection, the witness, then shows whether that server is still
/// there, and whether the address still leads to it.
pub(super) async fn answers_another<'a>(
    dial: impl Fn() -> BoxFuture<'a, Result<Socket>> + Send + Sync,
    patience: &Patience,
    runtime: &Runtime,
) -> bool {
    let began = runtime.now();
    let Ok(probe) = dial().await else { return false };

    let witnessing = async {
        if let Some(server) = run_id(&probe).await {
            runtime.sleep(runtime.now().since(began) / 2 + PROBE_DELAY).await;
            if watch_for_replacement(&server, &dial, patience, runtime).await {
                return true;
            }
        }
        pending().await
    };

    let script = async {
        is_answer(probe.commands.ask_patiently(redis::cmd("EVAL").arg("return 1").arg(0)).await)
    };

    // The question for the id goes first, so that no pause holds it back.
    let has_answered = select(pin!(witnessing), pin!(script)).await.factor_first().0;

    // With TLS, the probe has taken four round trips. The silent connection gets one more.
    respite(runtime.clock(), runtime.now().since(began) / 4).await;
    has_answered
}

/// Reports a stall for as long as witnesses reach this server. Returns whether one has reached
/// another.
async fn watch_for_replacement<'a>(
    server: &str,
    dial: &(impl Fn() -> BoxFuture<'a, Result<Socket>> + Sync),
    patience: &Patience,
    runtime: &Runtime,
) -> bool {
    let mut testimony = FIRST_TESTIMONY;
    while let Ok(witness) = dial().await {
        let until = runtime.now() + testimony;
        while runtime.now() < until {
            match run_id(&witness).await {
                Some(id) if id == server => patience.note_stall(runtime.now()),
                other => return other.is_some(),
            }
            runtime.sleep(PROBE_DELAY).await;
        }
        testimony *= 2;
    }
    false
}

/// Asks for the server's `run_id`. Empty if the server hides it, and `None` if the connection has
/// ended.
async fn run_id(socket: &Socket) -> Option<String> {
    let answer = socket.commands.ask_patiently(redis::cmd("INFO").arg("server")).await;
    let info = answer.as_ref().ok().and_then(reply::text).unwrap_or_default();
    let id = field(info, "run_id").unwrap_or_default().to_owned();
    is_answer(answer).then_some(id)
}

/// Whether the server has answered. A refusal counts too, such as that of a replica or a Sentinel.
fn is_answer(result: RedisResult<Value>) -> bool {
    result.err().is_none_or(|error| error.code().is_some())
}
