//! The response to `CLUSTER SLOTS`: ranges of slots, each with its primary and its replicas.
//!
//! [`parse`] reads the response, and [`translate`] applies the user's `address_map` to it. The slot
//! map in `slots` is built from the result.

use std::{collections::HashMap, iter, num::NonZeroU16, ops::RangeInclusive};

use redis::{ConnectionAddr, Value};

use crate::{config::AddressMap, key::SLOTS, reply};

/// A range of slots, and the servers that have it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SlotRange {
    pub(super) slots: RangeInclusive<usize>,
    pub(super) primary: Member,
    pub(super) replicas: Vec<Member>,
}

/// One server, as the Cluster names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    /// The node id, which stays the same if the address changes.
    pub(super) id: String,
    host: Host,
    /// `None` if it is not known.
    port: Option<NonZeroU16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Host {
    Named(String),
    /// The host of the *announcer*: the server that sent the response.
    SameAsAnnouncer,
    Unknown,
}

impl SlotRange {
    pub(super) fn len(&self) -> usize {
        self.slots.end() - self.slots.start() + 1
    }

    /// The primary and the replicas.
    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        iter::once(&self.primary).chain(&self.replicas)
    }
}

impl Member {
    /// The member's address, if known. `announcer` is the server that announced it.
    pub(super) fn address(&self, announcer: &ConnectionAddr) -> Option<ConnectionAddr> {
        let (host, port) = self.host_and_port(announcer)?;
        Some(AddressMap::with_tls_of(announcer, host, port))
    }

    fn host_and_port(&self, announcer: &ConnectionAddr) -> Option<(String, u16)> {
        let port = self.port?.get();
        let host = match &self.host {
            Host::Named(host) => host,
            Host::SameAsAnnouncer => host_of(announcer),
            Host::Unknown => return None,
        };
        Some((host.to_owned(), port))
    }

    #[cfg(test)]
    pub(super) fn with_id(id: &str) -> Self {
        Self { id: id.to_owned(), host: Host::Named("here".to_owned()), port: NonZeroU16::new(1) }
    }
}

fn host_of(address: &ConnectionAddr) -> &str {
    match address {
        ConnectionAddr::Tcp(host, _) | ConnectionAddr::TcpTls { host, .. } => host,
        // A server behind a Unix socket runs on this machine.
        _ => "127.0.0.1",
    }
}

/// Parses a response to `CLUSTER SLOTS`. `None` if any part of it is malformed.
pub(super) fn parse(response: &Value) -> Option<Vec<SlotRange>> {
    let Value::Array(ranges) = response else { return None };
    ranges.iter().map(parse_range).collect()
}

fn parse_range(value: &Value) -> Option<SlotRange> {
    let Value::Array(parts) = value else { return None };
    let [first, last, primary, replicas @ ..] = parts.as_slice() else { return None };

    let first = usize::try_from(reply::number(first)?).ok()?;
    let last = usize::try_from(reply::number(last)?).ok()?;
    if first > last || last >= SLOTS {
        return None;
    }

    let primary = parse_member(primary)?;
    let replicas = replicas.iter().map(parse_member).collect::<Option<_>>()?;
    Some(SlotRange { slots: first..=last, primary, replicas })
}

fn parse_member(value: &Value) -> Option<Member> {
    let Value::Array(parts) = value else { return None };
    let [host, port, id, metadata @ ..] = parts.as_slice() else { return None };

    let host = match host {
        Value::Nil => Host::SameAsAnnouncer,
        host => match reply::text(host)? {
            "" => Host::SameAsAnnouncer,
            // The Cluster is configured to announce hostnames, but this node has none.
            "?" => metadata.first().and_then(ip_in).map_or(Host::Unknown, Host::Named),
            host => Host::Named(host.to_owned()),
        },
    };
    let port = u16::try_from(reply::number(port)?).ok()?;
    Some(Member { id: reply::text(id)?.to_owned(), host, port: NonZeroU16::new(port) })
}

/// The IP address in a node's networking metadata.
fn ip_in(metadata: &Value) -> Option<String> {
    let mut fields = redis::from_redis_value_ref::<HashMap<String, String>>(metadata).ok()?;
    fields.remove("ip").filter(|ip| !ip.is_empty())
}

/// Replaces the addresses that `announcer` has announced with those that this process can reach.
pub(super) async fn translate(
    ranges: &mut [SlotRange],
    announcer: &ConnectionAddr,
    map: &AddressMap,
) -> leasehold::Result<()> {
    if map.is_empty() {
        return Ok(());
    }

    // All addresses are translated in one call, since each call needs a blocking thread.
    let mut members = Vec::new();
    let mut announced = Vec::new();
    for SlotRange { primary, replicas, .. } in ranges {
        for member in iter::once(primary).chain(replicas) {
            if let Some(address) = member.host_and_port(announcer) {
                announced.push(address);
                members.push(member);
            }
        }
    }

    let translated = map.translate(announced).await?;
    for (member, (host, port)) in members.into_iter().zip(translated) {
        member.host = Host::Named(host);
        member.port = NonZeroU16::new(port);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Value {
        Value::BulkString(text.into())
    }

    /// The address of a member that the server at `asked:1` has announced with these values.
    fn address(host: Value, port: i64, metadata: &[&str]) -> Option<String> {
        let metadata = Value::Array(metadata.iter().copied().map(text).collect());
        let member =
            parse_member(&Value::Array(vec![host, Value::Int(port), text("id"), metadata]));
        let announcer = ConnectionAddr::Tcp("asked".to_owned(), 1);
        member.unwrap().address(&announcer).map(|address| address.to_string())
    }

    #[test]
    fn a_node_without_a_known_host_or_port_has_no_address() {
        assert_eq!(address(text("named"), 2, &[]).as_deref(), Some("named:2"));
        assert_eq!(address(Value::Nil, 2, &[]).as_deref(), Some("asked:2"));
        assert_eq!(address(text(""), 2, &[]).as_deref(), Some("asked:2"));
        assert_eq!(address(text("?"), 2, &["ip", "127.0.0.2"]).as_deref(), Some("127.0.0.2:2"));
        assert_eq!(address(text("?"), 2, &[]), None);
        assert_eq!(address(text("named"), 0, &[]), None);
    }

    #[test]
    fn malformed_cluster_slots_response_is_rejected() {
        let int = Value::Int;
        let node = Value::Array(vec![text("127.0.0.1"), int(7_000), text("id")]);
        let response = |first, last, node: &Value| {
            Value::Array(vec![Value::Array(vec![int(first), int(last), node.clone()])])
        };

        assert!(parse(&response(0, 16_383, &node)).is_some_and(|ranges| ranges.len() == 1));

        for malformed in [
            response(5, 4, &node),
            response(0, 16_384, &node),
            response(-1, 3, &node),
            response(0, 1, &Value::Nil),
            Value::Array(vec![Value::Array(vec![int(0)])]),
            Value::Okay,
        ] {
            assert_eq!(parse(&malformed), None, "{malformed:?}");
        }
    }
}
