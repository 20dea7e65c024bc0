//! Passes commands through a connection of the `redis` crate, for TLS settings that only this crate
//! can read. It does not hand out the stream that it makes with them.

use std::pin::pin;

use futures::{
    StreamExt as _,
    future::{BoxFuture, Either, select},
    stream::poll_fn,
};
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionInfo, Msg, PushInfo, PushKind, RedisResult,
    aio::MultiplexedConnection,
};
use tokio::{sync::mpsc, task::unconstrained};

use super::wire::{Channels, Command};

/// How many commands the crate buffers before it has written them.
const BUFFERED: usize = 1024;

/// Connects, and returns the future that serves the channels until the connection ends. The crate
/// passes messages on only after a login of its own, which ours then repeats.
pub(super) async fn open(
    info: ConnectionInfo,
    Channels { mut commands, messages }: Channels,
) -> RedisResult<BoxFuture<'static, ()>> {
    let (sender, mut pushes) = mpsc::unbounded_channel::<PushInfo>();
    // `Dialer` and `Commands` have timeouts of their own.
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
        .set_pipeline_buffer_size(BUFFERED)
        .set_push_sender(sender);
    // The crate would ignore a refusal of `CLIENT SETINFO`, which the server logs as a denial.
    let settings = info.redis_settings().clone().set_skip_set_lib_name();
    let client = Client::open(info.set_redis_settings(settings))?;
    let connection = client.get_multiplexed_async_connection_with_config(&config).await?;
    let listening = async move {
        while let Some(push) = pushes.recv().await.filter(|it| it.kind != PushKind::Disconnection) {
            if let (Some(messages), Some(message)) = (&messages, Msg::from_push_info(push)) {
                drop(messages.send(message));
            }
        }
    };
    let sending = poll_fn(move |context| commands.poll_recv(context))
        .take_until(listening)
        .for_each_concurrent(None, move |command| pass(connection.clone(), command));
    // The first poll of a command must send it, or a later one could overtake it.
    Ok(Box::pin(unconstrained(sending)))
}

async fn pass(mut connection: MultiplexedConnection, Command { bytes, mut caller }: Command) {
    let answering = pin!(async {
        let words: Vec<Vec<u8>> = redis::from_redis_value(redis::parse_redis_value(&bytes)?)?;
        connection.send_packed_command(Cmd::new().arg(words)).await
    });
    // The crate leaves out a command whose future is dropped before its turn.
    let answer = match select(pin!(caller.closed()), answering).await {
        Either::Left(_gone) => return,
        Either::Right((answer, _)) => answer,
    };
    drop(caller.send(answer));
}
