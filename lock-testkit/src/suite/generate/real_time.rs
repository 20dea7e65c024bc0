//! Runs a program on a real server, and records its history.

use std::sync::Arc;

use futures::future::join_all;
use leasehold::{LockBackend, Runtime};

use super::{
    interpreter::{Ids, Interpreter, Keys},
    network::Network,
    program::Program,
    virtual_time::client_name,
};
use crate::history::{History, Recorder, Recording};

/// Runs `program` on a server, and returns the recorded history.
///
/// Clients are assigned to `connections` round-robin, and all connections must use the clock of
/// `runtime`. The program's [link](super::Link), if any, adds to the real delays and losses. A
/// dropped call has an unknown outcome in the history, because its request may still arrive.
///
/// Every key starts with `prefix`, which must not have been used on the server. Lease ids are
/// random.
///
/// # Errors
///
/// Returns an error if `prefix` is not valid in a key, or `program` exceeds the
/// [limits](Program#limits).
pub async fn in_real_time(
    program: &Program,
    runtime: &Runtime,
    connections: &[Arc<dyn LockBackend>],
    prefix: &str,
) -> leasehold::Result<History> {
    program.check_limits()?;
    let keys = Keys::with_prefix(prefix)?;
    let interpreter = Interpreter::new(program, &keys, Ids::random(runtime));
    let recording = Recording::new(runtime);
    if connections.is_empty() {
        return Ok(recording.history());
    }

    let connect = |number: usize| {
        let connection = Arc::clone(&connections[number % connections.len()]);
        let name = client_name(number + 1);
        match program.link {
            None => erased(Recorder::over(connection, recording.clone(), name)),
            Some(link) => {
                let remote = Network::new(connection, link, number as u64 + 1);
                erased(Recorder::over(remote, recording.clone(), name))
            }
        }
    };
    let backends: Vec<_> = (0..program.clients.len()).map(connect).collect();

    let run_client = |(number, backend)| interpreter.play(number, backend);
    join_all(backends.iter().map(|backend| &**backend).enumerate().map(run_client)).await;

    let auditor = Recorder::over(Arc::clone(&connections[0]), recording.clone(), "audit");
    interpreter.audit(&auditor).await;
    Ok(recording.history())
}

fn erased(backend: impl LockBackend) -> Box<dyn LockBackend> {
    Box::new(backend)
}
