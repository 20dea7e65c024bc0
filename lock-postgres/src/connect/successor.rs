//! Avoids an old primary that has come back beside the standby that was promoted to replace it.
//!
//! Each promotion begins a new *timeline* in PostgreSQL's write-ahead log. If the URL has several
//! hosts, a new main or listening connection asks the others for their timelines, and moves to the
//! primary with the latest one.
//!
//! Refusing to work with two primaries would be simpler. But it would also block the safe move to a
//! promoted synchronous standby while the old primary still runs.

use futures::future::join_all;
use leasehold::{Result, observe};
use leasehold_net::Timeout;
use serde::Deserialize;

use super::{Dialer, Host, Link};

/// Returns the server's [`Lineage`]. It fails on a standby.
const LINEAGE: &str = "
SELECT pg_catalog.to_json(lineage)::text FROM (SELECT
    (pg_control_system()).system_identifier AS system,
    left(pg_walfile_name(pg_current_wal_lsn()), 8) AS timeline) AS lineage";

/// Another host gets the connection timeout divided by this, so a silent one costs little.
const TIMEOUT_DIVISOR: u32 = 5;

/// Which cluster a primary belongs to, and how far along its promotions it is.
#[derive(Deserialize)]
struct Lineage {
    /// The system identifier, which is the same for a primary and all of its standbys.
    system: i64,
    /// Eight hexadecimal digits, which each promotion increases. They compare correctly as text.
    timeline: String,
}

/// A connection to one of the other primaries.
struct Primary {
    lineage: Lineage,
    link: Link,
}

/// Returns `link`, or else a link to a host that was promoted after the host of `link`.
pub(crate) async fn latest_primary(mut link: Link, dialer: &Dialer) -> Link {
    if dialer.hosts.len() < 2 {
        return link;
    }
    let Ok(mut latest) = link.query::<Lineage>(LINEAGE, &[]).await else { return link };

    let other_hosts = dialer.hosts.iter().filter(|host| link.host.as_ref() != Some(host));
    let results = join_all(other_hosts.map(|host| connect_to_primary(host, dialer))).await;

    for other in results.into_iter().filter_map(Result::ok) {
        if other.lineage.system == latest.system && other.lineage.timeline > latest.timeline {
            observe::warn!(
                server = dialer.display_name,
                "a replaced primary accepts writes again, so its successor is used: stop the old \
                 primary, since processes that are connected to it don't share these locks"
            );
            latest = other.lineage;
            std::mem::replace(&mut link, other.link).close();
        } else {
            other.link.close();
        }
    }
    link
}

/// Fails if the host is no primary, is silent, or hides its timeline.
async fn connect_to_primary(host: &Host, dialer: &Dialer) -> Result<Primary> {
    let timeout = match dialer.timeout {
        Timeout::Default(step) => Timeout::Default(step / TIMEOUT_DIVISOR),
        Timeout::Set(total) => Timeout::Set(total / TIMEOUT_DIVISOR),
    };
    let host_dialer = Dialer { hosts: vec![host.clone()], timeout, ..dialer.clone() };
    host_dialer.dial(read_lineage).await
}

async fn read_lineage(mut link: Link) -> Result<Primary> {
    let lineage = link.query(LINEAGE, &[]).await?;
    Ok(Primary { lineage, link })
}
