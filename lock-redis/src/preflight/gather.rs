//! Collects the facts about a server that the preflight checks.

use std::time::Duration;

use leasehold::{Result, Runtime, runtime::wall_clock};
use redis::Value;

use crate::{
    connection::Connection,
    error::is_no_response,
    fitness::{Facts, Offset},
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

    let max_lag = setting(connection, "min-replicas-max-lag").await;
    let facts = Facts::read(&info);
    let node_timeout =
        if facts.cluster { setting(connection, "cluster-node-timeout").await } else { None };
    Ok(Facts {
        failover_timeout: node_timeout
            .and_then(|millis| Some(Duration::from_millis(millis.parse().ok()?))),
        needed_replicas: setting(connection, "min-replicas-to-write")
            .await
            .and_then(|count| count.parse().ok()),
        append_sync: setting(connection, "appendfsync").await,
        snapshots: setting(connection, "save").await,
        max_lag: max_lag.and_then(|lag| Some(Duration::from_secs(lag.parse().ok()?))),
        clock: clock_offset(connection, runtime).await,
        round_trip,
        ..facts
    })
}

/// The offset of the server's clock from ours, minus what network latency could explain.
async fn clock_offset(connection: &Connection, runtime: &Runtime) -> Option<Offset> {
    let sent = runtime.now();
    let before = wall_clock();
    let Value::Array(parts) = connection.command(&redis::cmd("TIME")).await.ok()? else {
        return None;
    };

    let after = before + runtime.now().since(sent);
    let [seconds, micros] = [0, 1].map(|at| parts.get(at).and_then(reply::number));
    let server = Duration::from_secs(seconds?) + Duration::from_micros(micros?);
    Some(if server > after {
        Offset::Ahead(server - after)
    } else {
        Offset::Behind(before.saturating_sub(server))
    })
}

async fn setting(connection: &Connection, name: &str) -> Option<String> {
    let response = connection.command(redis::cmd("CONFIG").arg("GET").arg(name)).await.ok()?;
    let words: Vec<_> = match &response {
        Value::Array(words) => words.iter().filter_map(reply::text).collect(),
        Value::Map(pairs) => {
            let flat = pairs.iter().flat_map(|(name, value)| [name, value]);
            flat.filter_map(reply::text).collect()
        }
        _ => return None,
    };
    words.get(1).map(|&value| value.to_owned())
}
