//! Opens TCP connections, with the options by which the kernel notices a dead peer.
//!
//! Keepalive probes cover an idle connection. The *ACK timeout* covers one that has sent data: the
//! kernel drops the connection if that data stays unacknowledged for too long. This also keeps a
//! request from arriving long after its caller has given up.
//!
//! Both derive from the `user_timeout` setting, which is named after `TCP_USER_TIMEOUT`, Linux's
//! option for the ACK timeout.

use std::{io, time::Duration};

use futures::{FutureExt as _, future::select_ok};
use leasehold::{Clock as _, runtime::SystemClock};
use leasehold_net::Timeout;
use redis::io::tcp::{
    TcpSettings,
    socket2::{SockRef, TcpKeepalive},
};
use tokio::net::{TcpStream, lookup_host};

/// The default time that sent data may stay unacknowledged, on top of the TCP handshake's round
/// trip.
///
/// A rebooted host resets the connection when a retransmission reaches it. The kernel retransmits
/// after 0.2, 0.4, 0.9 and 1.7 s, and then waits for longer than a quarantine. A server that is
/// only slow still acknowledges what it receives.
const DEFAULT_ACK_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The options in the `redis` crate's format. That crate applies all of them to the connections
/// that it opens. [`connect`] applies them too, but computes its own ACK timeout.
pub(super) fn settings(user_timeout: Duration) -> TcpSettings {
    // The kernel counts whole seconds, and refuses zero.
    let interval = (user_timeout / 3).max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new().with_time(user_timeout).with_interval(interval);
    let tcp = TcpSettings::default().set_nodelay(true).set_keepalive(keepalive);

    #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
    let tcp = tcp.set_user_timeout(user_timeout);
    #[cfg(not(any(target_os = "android", target_os = "fuchsia", target_os = "linux")))]
    // Without an ACK timeout, unacknowledged data is at least dropped when the connection closes.
    let tcp = tcp.set_linger_time(Duration::ZERO);
    tcp
}

/// Connects to whichever address of the host responds first.
pub(super) async fn connect(
    host: &str,
    port: u16,
    settings: &TcpSettings,
    user_timeout: Timeout,
) -> io::Result<TcpStream> {
    let addresses = lookup_host((host, port)).await?;
    let clock = SystemClock::new();
    let began = clock.now();

    let attempts: Vec<_> = addresses.map(|address| TcpStream::connect(address).boxed()).collect();
    if attempts.is_empty() {
        return Err(io::Error::other("the host has no address"));
    }
    let (stream, _slower) = select_ok(attempts).await?;

    stream.set_nodelay(settings.nodelay())?;
    let socket = SockRef::from(&stream);
    if let Some(keepalive) = settings.keepalive() {
        socket.set_tcp_keepalive(keepalive)?;
    }
    let handshake_time = clock.now().since(began);
    set_ack_timeout(&socket, ack_timeout(user_timeout, handshake_time))?;
    Ok(stream)
}

/// How long sent data may stay unacknowledged, given the backend's `user_timeout` setting.
pub(super) fn ack_timeout(user_timeout: Timeout, handshake_time: Duration) -> Duration {
    match user_timeout {
        // The handshake may have spanned an outage, so the result is capped. A request must not
        // arrive after the server has forgotten that its lease id was released.
        Timeout::Default(limit) => (DEFAULT_ACK_TIMEOUT + handshake_time).min(limit),
        Timeout::Set(timeout) => timeout,
    }
}

#[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
fn set_ack_timeout(socket: &SockRef<'_>, after: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(after))
}

/// On these systems, the kernel drops unacknowledged data only when the connection is closed.
#[cfg(not(any(target_os = "android", target_os = "fuchsia", target_os = "linux")))]
fn set_ack_timeout(socket: &SockRef<'_>, _after: Duration) -> io::Result<()> {
    socket.set_linger(Some(Duration::ZERO))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::RedisConfig;

    /// Returns the ACK timeouts in ms after TCP handshakes of 0, 2 and 35 s.
    fn ack_timeouts(config: &RedisConfig) -> [u128; 3] {
        let handshake_times = [0, 2, 35].map(Duration::from_secs);
        handshake_times.map(|time| ack_timeout(config.user_timeout, time).as_millis())
    }

    #[test]
    fn default_ack_timeout_is_capped_after_a_long_dial() {
        let config = RedisConfig::new("redis://127.0.0.1");
        assert_eq!(ack_timeouts(&config), [2_500, 4_500, 5_000]);
    }

    #[test]
    fn explicit_user_timeout_is_the_ack_timeout() {
        let config = RedisConfig::new("redis://127.0.0.1").user_timeout(Duration::from_secs(20));
        assert_eq!(ack_timeouts(&config), [20_000; 3]);
    }
}
