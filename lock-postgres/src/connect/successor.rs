//! Avoids an old primary that has come back beside the standby that replaced it.
//!
//! Two primaries are not refused, because that would also block the safe move to a promoted
//! synchronous standby while the old primary still runs.
//!
//! Instead, a new connection asks the URL's other hosts for their timelines, and moves to the
//! primary with the latest one.

use futures::future::join_all;
use leasehold::{Result, observe};
use leasehold_net::Timeout;
use serde::Deserialize;

use super::{Dialer, Link, Server};

const LINEAGE: &str = "
SELECT pg_catalog.to_json(lineage)::text FROM (SELECT
    (pg_control_system()).system_identifier AS system,
    left(pg_walfile_name(pg_current_wal_lsn()), 8) AS timeline) AS lineage";

/// Another host gets the connection timeout divided by this, so a silent one costs little.
const TIMEOUT_DIVISOR: u32 = 5;

#[derive(Deserialize)]
struct Lineage {
    /// The same for a primary and all of its standbys.
    system: i64,
    /// Eight hexadecimal digits, which each promotion increases.
    timeline: String,
}

/// Returns `link`, or a connection to the host of the url that was promoted after its server.
pub(crate) async fn latest_primary(mut link: Link, dialer: &Dialer) -> Link {
    if dialer.servers.len() < 2 {
        return link;
    }
    let Ok(own) = link.query::<Lineage>(LINEAGE, &[]).await else { return link };

    let others = dialer.servers.iter().filter(|server| link.server.as_ref() != Some(server));
    let asked = join_all(others.map(|server| ask_primary(server, dialer))).await;

    let mut timeline = own.timeline;
    for (other, other_link) in asked.into_iter().flatten() {
        if other.system == own.system && other.timeline > timeline {
            observe::warn!(
                server = dialer.display_name,
                "a replaced primary accepts writes again, so its successor is used: stop the old \
                 primary, since processes that are connected to it don't share these locks"
            );
            timeline = other.timeline;
            std::mem::replace(&mut link, other_link).close();
        } else {
            other_link.close();
        }
    }
    link
}

/// Fails if the host is no primary, is silent, or hides its timeline.
async fn ask_primary(server: &Server, dialer: &Dialer) -> Result<(Lineage, Link)> {
    let timeout = match dialer.timeout {
        Timeout::Default(step) => Timeout::Default(step / TIMEOUT_DIVISOR),
        Timeout::Set(total) => Timeout::Set(total / TIMEOUT_DIVISOR),
    };
    let only = Dialer { servers: vec![server.clone()], timeout, ..dialer.clone() };
    only.dial(|mut link: Link| async move { Ok((link.query(LINEAGE, &[]).await?, link)) }).await
}
