//! The methods by which a [`Connection`] runs Lua scripts.
//!
//! A script is called by its digest with `EVALSHA`. If the server replies `NOSCRIPT`, the next call
//! [uploads](super::uploads) it with `EVAL`. In a Cluster, a call also gets the additional Redis
//! keys that its script needs, such as the one with the epoch's state, and the *token floor*,
//! which keeps tokens growing after a lock's record was deleted.

use futures::future::BoxFuture;
use leasehold::{Error, Result};
use redis::{Arg, Cmd, RedisError, RedisWrite as _, ServerErrorKind, Value};

use super::{
    multiplexed::Connection,
    uploads::{UploadDecision, Uploads},
};
use crate::{error, scripts::Op};

impl Connection {
    /// Runs a script. Unlike [`run_once`](Self::run_once), this retries if the server lacks it.
    pub(crate) fn run<'a>(
        &'a self,
        op: Op,
        keys: &'a [String],
        args: &'a [&[u8]],
    ) -> BoxFuture<'a, Result<Value>> {
        Box::pin(retry_on_noscript(move || self.run_once(op, keys, args)))
    }

    /// Runs a script once, with the additional keys of a Cluster. It is sent on the first poll. If
    /// the server [lacks it](error::lacks_script), nothing has run, and the next call uploads it.
    pub(crate) fn run_once(
        &self,
        op: Op,
        keys: &[impl AsRef<str>],
        args: &[&[u8]],
    ) -> BoxFuture<'_, Result<Value>> {
        let keyspace = match &self.script_state().cluster_keyspace {
            Some(keyspace) if op.takes_records() => keyspace,
            _ => return self.send_script(op, keys, args),
        };

        // Each record is declared with a second Redis key. `Keyspace::declared_names` explains how
        // that keeps a script from failing halfway while its slot is migrating.
        let mut declared: Vec<_> =
            keys.iter().flat_map(|key| keyspace.declared_names(key.as_ref())).collect();
        if let Some(first) = keys.first() {
            declared.push(keyspace.floor_of(first.as_ref()));
        }

        // The epoch's key may be in another slot, so it is passed as an argument.
        let epoch_key = self.epoch_key_for(op);
        let epoch_arg = epoch_key.as_deref().map(str::as_bytes);
        let args: Vec<_> = args.iter().copied().chain(epoch_arg).collect();
        self.send_script(op, &declared, &args)
    }

    /// Runs a script that takes any number of records.
    pub(crate) async fn run_on_each(&self, op: Op, records: &[String]) -> Result<Value> {
        let keyspace = match &self.script_state().cluster_keyspace {
            Some(keyspace) if records.len() > 1 => keyspace,
            _ => return self.run(op, records, &[]).await,
        };

        // The records may be in different slots, so all Redis keys are passed as arguments.
        let floors: Vec<_> = records.iter().map(|record| keyspace.floor_of(record)).collect();
        let epoch_key = self.epoch_key_for(op);
        let args: Vec<_> =
            records.iter().chain(&floors).chain(&epoch_key).map(String::as_bytes).collect();
        let no_keys: [&str; 0] = [];
        retry_on_noscript(|| self.send_script(op, &no_keys, &args)).await
    }

    /// Whether the server seems to have this script.
    pub(crate) fn has_script(&self, op: Op) -> bool {
        self.script_state().uploads_of(op).seems_cached()
    }

    /// The Redis key with the epoch's state, if this script reads it.
    fn epoch_key_for(&self, op: Op) -> Option<String> {
        op.reads_epoch().then(|| self.epoch().epoch_key())
    }

    /// Sends exactly these keys and arguments with `EVALSHA`, or with `EVAL` after a `NOSCRIPT`.
    fn send_script(
        &self,
        op: Op,
        keys: &[impl AsRef<str>],
        args: &[&[u8]],
    ) -> BoxFuture<'_, Result<Value>> {
        let script = self.script_state().scripts.get(op);
        let uploads = self.script_state().uploads_of(op);

        // `EVALSHA`, the digest and the number of keys are three more arguments, of under 64 bytes.
        let key_bytes: usize = keys.iter().map(|key| key.as_ref().len()).sum();
        let arg_bytes: usize = args.iter().map(|arg| arg.len()).sum();
        let mut command =
            Cmd::with_capacity(3 + keys.len() + args.len(), 64 + key_bytes + arg_bytes);
        command.arg("EVALSHA").arg(script.sha()).arg(keys.len());
        keys.iter().for_each(|key| command.write_arg(key.as_ref().as_bytes()));
        args.iter().for_each(|arg| command.write_arg(arg));

        Box::pin(async move {
            let decision = uploads.begin_call();
            if decision.sends_source {
                command = with_source(&command, script.source());
            }

            match self.send(&command).await {
                Ok(value) => {
                    uploads.assume_cached();
                    Ok(value)
                }
                Err(error) => Err(self.handle_script_error(error, uploads, decision)),
            }
        })
    }

    /// Converts the error of a call, and records what it shows about the server's script cache.
    fn handle_script_error(
        &self,
        error: RedisError,
        uploads: &Uploads,
        decision: UploadDecision,
    ) -> Error {
        if error.kind() == redis::ErrorKind::Server(ServerErrorKind::NoScript) {
            uploads.record_noscript(decision);
            // A server that lacks one script may have forgotten all of them.
            for any_script in &self.script_state().uploads {
                any_script.assume_missing();
            }
            return error::no_script();
        }

        let error = self.handle_error(error);
        // Releases for a migrating slot are all redirected. Unless their script counts as cached,
        // the send queue would hold up the connection for a round trip after each.
        if error::may_have_another_server(&error) {
            uploads.assume_cached();
        }
        error
    }
}

/// Retries a script call after each `NOSCRIPT` error. Dropping the future stops the retries.
async fn retry_on_noscript<'a>(
    call: impl Fn() -> BoxFuture<'a, Result<Value>> + Send,
) -> Result<Value> {
    loop {
        match call().await {
            Err(error) if error::lacks_script(&error) => {}
            result => return result,
        }
    }
}

/// Converts an `EVALSHA` command into the equivalent `EVAL`.
fn with_source(by_digest: &Cmd, source: &str) -> Cmd {
    let mut call = redis::cmd("EVAL");
    call.arg(source);
    // Skip the command's name and the digest.
    for arg in by_digest.args_iter().skip(2) {
        if let Arg::Simple(arg) = arg {
            call.write_arg(arg);
        }
    }
    call
}
