//! What a second connection to a server shows of a silent one.

use std::pin::pin;

use futures::future::{BoxFuture, pending, select};
use leasehold::{
    __internal::{PROBE_DELAY, Patience},
    Result, Runtime,
};
use redis::{RedisResult, Value};

use super::socket::Socket;

/// Whether the server answers a script on a new connection. It would have answered the silent one
/// before, had it got its commands.
///
/// A server that has paused its writes accepts the connection, and holds the script back like those
/// of the silent one. A third connection then shows whether that server is still there.
pub(super) async fn answers_another<'a>(
    dial: impl Fn() -> BoxFuture<'a, Result<Socket>> + Send + Sync,
    patience: &Patience,
    runtime: &Runtime,
) -> bool {
    let began = runtime.now();
    let Ok(probe) = dial().await else { return false };
    let script = async {
        is_answer(probe.commands.ask_patiently(redis::cmd("EVAL").arg("return 1").arg(0)).await)
    };
    let witnessing = async {
        runtime.sleep(runtime.now().since(began) + PROBE_DELAY).await;
        if let Ok(witness) = dial().await {
            while is_answer(witness.commands.ask_patiently(&redis::cmd("PING")).await) {
                patience.note_stall(runtime.now());
                runtime.sleep(PROBE_DELAY).await;
            }
        }
        pending().await
    };
    select(pin!(script), pin!(witnessing)).await.factor_first().0
}

/// A refusal is an answer too, such as that of a replica or a Sentinel.
fn is_answer(result: RedisResult<Value>) -> bool {
    result.err().is_none_or(|error| error.code().is_some())
}
