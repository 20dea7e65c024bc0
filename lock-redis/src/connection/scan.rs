//! Iterates over the keys of a server with `SCAN`.

use leasehold::Result;
use redis::Value;

use super::multiplexed::Connection;
use crate::{error::unexpected_reply, reply};

impl Connection {
    /// Runs `SCAN` once. Returns the next cursor, which is zero at the end, and the matching Redis
    /// keys.
    pub(crate) async fn scan(
        &self,
        cursor: u64,
        pattern: &str,
        count: usize,
    ) -> Result<(u64, Vec<String>)> {
        let mut command = redis::cmd("SCAN");
        command.arg(cursor).arg("MATCH").arg(pattern).arg("COUNT").arg(count);
        let value = self.command(&command).await?;
        parse_page(&value).ok_or_else(|| unexpected_reply(&value))
    }
}

fn parse_page(value: &Value) -> Option<(u64, Vec<String>)> {
    let Value::Array(parts) = value else { return None };
    let [cursor, Value::Array(names), ..] = parts.as_slice() else { return None };

    let next_cursor = reply::text(cursor)?.parse().ok()?;
    // Keys that are not UTF-8 are not Leasehold's.
    let names = names.iter().filter_map(reply::text).map(str::to_owned).collect();
    Some((next_cursor, names))
}
