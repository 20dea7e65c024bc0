//! Leases that share a key, or have several keys.

use super::*;
use crate::support::{Relay, server::until};

/// The keys take two scripts, and the connection ends between them.
#[test]
fn a_lease_on_several_keys_is_restated_whole_though_its_connection_ends() {
    let mut server = RedisServer::start();
    let relay = Relay::to(&server);
    let holder = Process::start(at(relay.url()));
    let names: Vec<_> = (0..5 * 63).map(|number| format!("{number:0>400}")).collect();
    for some in names.chunks(63) {
        let keys = some.iter().map(|name| key(name));
        let request = AcquireRequest::for_keys(keys, id(), ttl(60_000)).unwrap();
        holder.run(granted(&*holder.backend, &request));
    }
    server.restart_empty();
    // For each 16 KB, of which a script has four or more.
    let delay = SECOND / 10;
    relay.delay(delay);
    until("the first script has run", || {
        holder.live(Duration::from_millis(1));
        server.command(&["DBSIZE"]).int() > 100
    });
    holder.live(delay * 2);
    relay.disconnect();
    relay.delay(Duration::ZERO);
    holder.run(opens(&holder.backend));
    for name in &names {
        holder.run(is_held(&holder.backend, name));
    }
}
