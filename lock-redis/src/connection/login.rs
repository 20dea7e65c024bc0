//! The first commands of a connection, which choose its protocol, user and database.

use redis::{RedisConnectionInfo, RedisResult, cmd};

use super::commands::Commands;

/// Adds the commands now. The caller bounds the wait for their answers.
pub(super) fn log_in(
    commands: &Commands,
    login: &RedisConnectionInfo,
) -> impl Future<Output = RedisResult<()>> + use<> {
    let user = login.username().unwrap_or("default");
    let password = login.password().or((user != "default").then_some(""));
    let first = match (login.protocol().supports_resp3(), password) {
        (true, Some(password)) => Some(cmd("HELLO").arg(&["3", "AUTH", user, password]).clone()),
        (true, None) => Some(cmd("HELLO").arg("3").clone()),
        (false, Some(password)) => Some(cmd("AUTH").arg(user).arg(password).clone()),
        (false, None) => None,
    };
    let select = (login.db() != 0).then(|| cmd("SELECT").arg(login.db()).clone());
    let answers: Vec<_> =
        first.iter().chain(&select).map(|it| commands.ask_patiently(it)).collect();
    let (commands, without_user) = (commands.clone(), cmd("AUTH").arg(password).clone());
    async move {
        for answer in answers {
            match answer.await {
                // A Sentinel of version 5 has no users.
                Err(error)
                    if error.detail().is_some_and(|it| it.contains("arguments for 'auth'")) =>
                {
                    commands.ask_patiently(&without_user).await?
                }
                answer => answer?,
            };
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;
    use leasehold::Runtime;
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn a_sentinel_without_users_gets_the_password_alone() {
        let (queue, mut queued) = mpsc::unbounded_channel();
        let commands = Commands::new(queue, Duration::ZERO, &Runtime::tokio());
        let login = RedisConnectionInfo::default().set_username("default").set_password("secret");
        let mut logging_in = Box::pin(log_in(&commands, &login));
        for (words, answer) in [
            (&["default", "secret"][..], "-ERR wrong number of arguments for 'auth' command\r\n"),
            (&["secret"], "+OK\r\n"),
        ] {
            assert!((&mut logging_in).now_or_never().is_none());
            let command = queued.try_recv().unwrap();
            assert_eq!(command.bytes, cmd("AUTH").arg(words).get_packed_command());
            command.caller.send(redis::parse_redis_value(answer.as_bytes())).unwrap();
        }
        logging_in.now_or_never().unwrap().unwrap();
    }
}
