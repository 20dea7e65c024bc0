//! Collects the facts about a server for the preflight, from `INFO`, `CONFIG GET` and `TIME`.
//!
//! The queries also measure the round trip and the offset of the server's clock. The user may lack
//! the permission for some of these commands. Their facts then stay unknown.

use std::{str::FromStr, time::Duration};

use leasehold::{Result, Runtime, runtime::wall_clock};
use redis::Value;

use crate::{
    connection::Connection,
    error::is_no_response,
    fitness::{ClockOffset, Facts},
    reply,
};

/// All facts that this user may read.
pub(super) async fn facts(connection: &Connection, runtime: &Runtime) -> Result<Facts> {
    let mut info = String::new();
    let mut round_trip = Duration::MAX;
    for section in ["server", "memory", "persistence", "replication", "keyspace"] {
        let sent = runtime.now();
        match connection.command(redis::cmd("INFO").arg(section)).await {
            Ok(value) => info.push_str(reply::text(&value).unwrap_or_default()),
            Err(error) if is_no_response(&error) => return Err(error),
            // The facts in this section stay unknown.
            Err(_) => {}
        }
        round_trip = round_trip.min(runtime.now().since(sent));
    }

    let mut facts = Facts { round_trip, ..Facts::read(&info) };
    let max_lag = setting(connection, "min-replicas-max-lag").await;
    facts.min_replicas_max_lag = number(max_lag).map(Duration::from_secs);
    if facts.is_cluster_node {
        let node_timeout = setting(connection, "cluster-node-timeout").await;
        facts.failover_timeout = number(node_timeout).map(Duration::from_millis);
    }
    facts.min_replicas_to_write = number(setting(connection, "min-replicas-to-write").await);
    facts.appendfsync = setting(connection, "appendfsync").await;
    facts.takes_snapshots = setting(connection, "save").await.map(|schedule| !schedule.is_empty());
    facts.clock = clock_offset(connection, runtime).await;
    Ok(facts)
}

/// The offset of the server's clock from ours, minus what network latency could explain.
async fn clock_offset(connection: &Connection, runtime: &Runtime) -> Option<ClockOffset> {
    let sent = runtime.now();
    let earliest = wall_clock();
    let response = connection.command(&redis::cmd("TIME")).await.ok()?;
    let latest = earliest + runtime.now().since(sent);

    // The server has read its clock between `earliest` and `latest` on ours.
    let server_time = parse_time(&response)?;
    Some(if server_time > latest {
        ClockOffset::Ahead(server_time - latest)
    } else {
        ClockOffset::Behind(earliest.saturating_sub(server_time))
    })
}

/// Parses the response to `TIME` into the time since the Unix epoch.
fn parse_time(response: &Value) -> Option<Duration> {
    let Value::Array(parts) = response else { return None };
    let [seconds, micros, ..] = parts.as_slice() else { return None };
    Some(
        Duration::from_secs(reply::number(seconds)?)
            + Duration::from_micros(reply::number(micros)?),
    )
}

/// The value of a server setting, if this user may read it.
async fn setting(connection: &Connection, name: &str) -> Option<String> {
    let response = connection.command(redis::cmd("CONFIG").arg("GET").arg(name)).await.ok()?;
    let name_and_value: Vec<_> = match &response {
        Value::Array(words) => words.iter().filter_map(reply::text).collect(),
        Value::Map(pairs) => {
            let words = pairs.iter().flat_map(|(name, value)| [name, value]);
            words.filter_map(reply::text).collect()
        }
        _ => return None,
    };
    let [_name, value, ..] = name_and_value[..] else { return None };
    Some(value.to_owned())
}

fn number<T: FromStr>(setting: Option<String>) -> Option<T> {
    setting?.parse().ok()
}
