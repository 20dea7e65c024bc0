//! The first commands of a connection, which choose its protocol, user and database.

use redis::{ErrorKind, RedisConnectionInfo, RedisResult, cmd};

use super::commands::Commands;

/// Adds the first commands now. The caller bounds the wait for their answers.
pub(super) fn log_in(
    commands: &Commands,
    login: &RedisConnectionInfo,
) -> impl Future<Output = RedisResult<()>> + use<> {
    let (user, password) = (login.username().unwrap_or("default"), login.password());
    let first = match login.protocol().supports_resp3() {
        true => Some(cmd("HELLO").arg("3").arg(password.map(|it| vec!["AUTH", user, it])).clone()),
        false => password.map(|password| cmd("AUTH").arg(user).arg(password).clone()),
    };
    let select = (login.db() != 0).then(|| cmd("SELECT").arg(login.db()).clone());
    let answers: Vec<_> =
        first.iter().chain(&select).map(|it| commands.ask_patiently(it)).collect();
    let (commands, login) = (commands.clone(), login.clone());
    async move {
        for answer in answers {
            match answer.await {
                Err(error)
                    if error.detail().is_some_and(|it| it.contains("arguments for 'auth'")) =>
                {
                    log_in_without_user(&commands, &login).await?;
                }
                answer => drop(answer?),
            }
        }
        // Only now: in a url that lacks its colon this is the password, which the server would log.
        if let (Some(user), None) =
            (login.username().filter(|it| *it != "default"), login.password())
        {
            commands.ask_patiently(cmd("AUTH").arg(user).arg("")).await?;
        }
        Ok(())
    }
}

/// For a Sentinel of version 5, which has no users, and no code for a refused login.
async fn log_in_without_user(commands: &Commands, login: &RedisConnectionInfo) -> RedisResult<()> {
    match commands.ask_patiently(cmd("AUTH").arg(login.password())).await {
        Err(error) if error.code().is_some() => {
            Err((ErrorKind::AuthenticationFailed, "the password is refused").into())
        }
        answer => answer.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;
    use leasehold::Runtime;
    use tokio::sync::mpsc;

    use super::*;
    use crate::error;

    /// Logs in to a Sentinel of version 5, which gives this answer to the password.
    fn answered(answer: &str) -> RedisResult<()> {
        let (queue, mut queued) = mpsc::unbounded_channel();
        let commands = Commands::new(queue, Duration::ZERO, &Runtime::tokio());
        let login = RedisConnectionInfo::default().set_username("default").set_password("secret");
        let mut logging_in = Box::pin(log_in(&commands, &login));
        for (words, answer) in [
            (&["default", "secret"][..], "-ERR wrong number of arguments for 'auth' command\r\n"),
            (&["secret"], answer),
        ] {
            assert!((&mut logging_in).now_or_never().is_none());
            let command = queued.try_recv().unwrap();
            assert_eq!(command.bytes, cmd("AUTH").arg(words).get_packed_command());
            command.caller.send(redis::parse_redis_value(answer.as_bytes())).unwrap();
        }
        logging_in.now_or_never().unwrap()
    }

    #[test]
    fn a_sentinel_without_users_gets_the_password_alone() {
        answered("+OK\r\n").unwrap();
        let refused = answered("-ERR invalid password\r\n").unwrap_err();
        assert!(error::refuses_login(&error::connecting(refused)));
    }
}
