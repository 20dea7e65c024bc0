//! Parses a server's `INFO`, and checks its version.

use leasehold::{Error, Result};
use redis::{Cmd, RedisResult, Value};

use crate::{error, reply, scripts::constants::EPOCH_HALF_LEN};

/// The `INFO` that every new connection reads first, in one round trip.
#[derive(Debug)]
pub(crate) struct ServerInfo {
    /// The sections `server`, `replication` and `memory` of `INFO`. The last one is missing if this
    /// user may not read it.
    pub(crate) text: String,
}

impl ServerInfo {
    /// The commands to send. If `name` is given, the last one sets the connection's name.
    pub(crate) fn commands(name: Option<&str>) -> Vec<Cmd> {
        let sections = ["server", "replication", "memory"]
            .map(|section| redis::cmd("INFO").arg(section).clone());
        let naming = name.map(|name| redis::cmd("CLIENT").arg("SETNAME").arg(name).clone());
        sections.into_iter().chain(naming).collect()
    }

    /// Reads the responses to the [`commands`](Self::commands).
    pub(crate) fn read(results: Vec<RedisResult<Value>>) -> Result<Self> {
        // The last two commands may be rejected, but each must get a response.
        let mut errors = results.iter().filter_map(|result| result.as_ref().err());
        if let Some(error) = errors.find(|error| error.code().is_none()) {
            return Err(error::connecting(error.clone()));
        }

        let mut results = results.into_iter().map(|result| result.map_err(error::connecting));
        let mut next = || results.next().unwrap_or_else(|| Err(unexpected_info()));
        let mut info = String::new();
        for section in [next()?, next()?] {
            info.push_str(reply::text(&section).ok_or_else(unexpected_info)?);
        }
        if let Ok(memory) = next() {
            info.push_str(reply::text(&memory).unwrap_or_default());
        }
        Ok(Self { text: info })
    }

    pub(crate) fn is_replica(&self) -> bool {
        field(&self.text, "role") == Some("slave")
    }

    pub(crate) fn is_cluster_node(&self) -> bool {
        mode(&self.text) == Some("cluster")
    }

    /// The `run_id` of the server's process. Empty if `INFO` does not have it.
    pub(crate) fn process(&self) -> &str {
        field(&self.text, "run_id").unwrap_or_default()
    }

    /// The id of the server's epoch: the first digits of `run_id` and `master_replid`. A restart
    /// or a failover changes it.
    pub(crate) fn epoch_id(&self) -> Option<String> {
        let digits = |name| field(&self.text, name)?.get(..EPOCH_HALF_LEN);
        Some([digits("run_id")?, digits("master_replid")?].concat())
    }

    /// The prefix of `id` that is stable throughout its epoch. The rest changes when the first
    /// replica attaches, and also in a promotion, which begins a new epoch.
    pub(crate) fn stem_of<'a>(&self, id: &'a str) -> &'a str {
        let was_promoted = field(&self.text, "second_repl_offset") != Some("-1");
        id.get(..EPOCH_HALF_LEN).filter(|_| !was_promoted).unwrap_or(id)
    }
}

fn unexpected_info() -> Error {
    Error::unsupported("the server does not answer INFO as Redis does")
}

/// One field of `INFO`.
pub(crate) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// The kind of server: `standalone`, `cluster` or `sentinel`. From version 8 on, Valkey has another
/// name for this field.
pub(crate) fn mode(info: &str) -> Option<&str> {
    field(info, "redis_mode").or_else(|| field(info, "server_mode"))
}

/// Rejects a server that is too old. Returns whether it supports script flags, as Redis 7 and
/// Valkey do.
pub(crate) fn check_server(info: &str) -> Result<bool> {
    let Some(redis) = field(info, "redis_version").and_then(version) else {
        return Err(Error::unsupported("the server's INFO names no redis_version"));
    };
    match field(info, "valkey_version").and_then(version) {
        Some(valkey) => at_least(valkey, (7, 2), "Valkey")?,
        // The scripts need `ZADD … GT` and `SET … GET` from 6.2. Without them most locks still
        // work, but recovery does not, and a flush gives a key two holders.
        None => at_least(redis, (6, 2), "Redis")?,
    }

    if field(info, "arch_bits") == Some("32") {
        let message = "a 32-bit server can't count microseconds exactly in a script";
        return Err(Error::unsupported(message));
    }
    Ok(redis >= (7, 0))
}

fn version(text: &str) -> Option<(u32, u32)> {
    let mut parts = text.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

fn at_least(version: (u32, u32), min: (u32, u32), name: &str) -> Result<()> {
    if version >= min {
        return Ok(());
    }
    Err(Error::unsupported(format!(
        "{name} {}.{} is older than the oldest supported, {}.{}",
        version.0, version.1, min.0, min.1
    )))
}

#[cfg(test)]
mod tests {
    use leasehold::ErrorKind;

    use super::*;

    #[test]
    fn redis_6_2_and_valkey_7_2_or_newer_are_supported() {
        // The result is whether the server supports script flags.
        assert!(!check_server("redis_version:6.2.14\r\narch_bits:64\r\n").unwrap());
        assert!(check_server("redis_version:7.0.15\r\n").unwrap());
        assert!(
            check_server("redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:9.1.2\r\n")
                .unwrap()
        );
    }

    #[test]
    fn cluster_mode_is_read_from_redis_and_valkey_fields() {
        assert_eq!(mode("redis_version:7.0.15\r\nredis_mode:cluster\r\n"), Some("cluster"));
        assert_eq!(mode("valkey_version:9.1.0\r\nserver_mode:cluster\r\n"), Some("cluster"));
    }

    #[test]
    fn old_or_32_bit_server_is_rejected_with_the_reason() {
        for (info, reason) in [
            ("redis_version:6.0.16\r\n", "Redis 6.0"),
            ("redis_version:7.2.4\r\nvalkey_version:7.1.0\r\n", "Valkey 7.1"),
            ("redis_version:7.0.1\r\narch_bits:32\r\n", "32-bit"),
        ] {
            let error = check_server(info).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unsupported);
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
