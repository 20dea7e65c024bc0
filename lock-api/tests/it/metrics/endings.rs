//! Tests that a lease is reported as lost exactly if it was, whatever its kind and however it ends.

use std::{convert::Infallible, time::Duration};

use futures::future::join;
use leasehold::{Locker, VirtualClock};
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::Log;

use super::with_recorder;
use crate::support::{ms, poll_until_stalled, secs};

/// What happens to a lease of 30 s before its end, and the cause under which that counts as a loss.
const EVENTS: [(&str, Option<&str>); 8] = [
    ("nothing", None),
    ("short pause", None),
    ("long pause", Some("expired")),
    ("outage", Some("expired")),
    ("revocation", Some("revoked")),
    ("revocation of the grant", Some("revoked")),
    ("deletion", Some("refused")),
    ("revocation after a long pause", Some("expired")),
];

const KINDS: [&str; 6] = ["lock", "read", "permit", "lock_all", "reentrant", "leader"];
const ENDINGS: [&str; 4] = ["drop", "finish", "release", "shutdown"];

struct Case {
    server: MemoryBackend,
    clock: VirtualClock,
    locker: Locker,
    event: &'static str,
}

impl Case {
    /// No task runs between a pause and the end of the lease, so the keeper comes too late.
    async fn disturb(&self) {
        let pause = |duration| self.clock.jump_to(self.locker.runtime().now() + duration);
        match self.event {
            "short pause" => pause(secs(20)),
            "long pause" => pause(secs(60)),
            "outage" => {
                self.server.set_down(true);
                self.clock.advance(secs(60)).await;
                self.server.set_down(false);
            }
            "revocation" => assert_eq!(self.locker.revoke("k").await.unwrap().leases, 1),
            "deletion" => assert_eq!(self.server.expire("k").unwrap(), 1),
            "revocation after a long pause" => {
                // The server still has the lease at this instant, but its holder no longer does.
                pause(ms(29_900));
                assert_eq!(self.locker.revoke("k").await.unwrap().leases, 1);
            }
            _ => {}
        }
    }

    /// Returns whether the holder got an error for a loss, if this ending can return one.
    async fn run(&self, kind: &str, ending: &str) -> Option<bool> {
        let locker = &self.locker;
        macro_rules! hold {
            ($request:expr) => {
                hold!($request, release)
            };
            ($request:expr, $release:ident) => {{
                let guard = $request.await.unwrap();
                self.disturb().await;
                match ending {
                    "finish" => return Some(guard.finish().await.is_err()),
                    "release" => drop(guard.$release().await),
                    "shutdown" => drop(
                        join(locker.shutdown(Duration::ZERO), self.clock.advance(secs(5))).await,
                    ),
                    _ => drop(guard),
                }
            }};
        }

        match kind {
            "lock" if self.event == "revocation of the grant" => {
                let other = locker.acquire("k").await.unwrap();
                let mut waiting = Box::pin(locker.acquire("k"));
                assert!(poll_until_stalled(waiting.as_mut()).is_none());
                other.finish().await.unwrap();
                assert_eq!(locker.revoke("k").await.unwrap().leases, 1);
                hold!(waiting);
            }
            "lock" => hold!(locker.lock("k").keep_alive()),
            "read" => hold!(locker.read("k")),
            "permit" => hold!(locker.semaphore("k", 2).permits(1).min_hold(secs(100))),
            "lock_all" => hold!(locker.lock_all(["k", "l"])),
            "reentrant" => hold!(locker.reentrant().lock("k")),
            "leader" => hold!(locker.election("k").campaign(), resign),
            "detach" => {
                let guard = locker.acquire("k").await.unwrap();
                self.disturb().await;
                return Some(guard.detach().await.is_err());
            }
            "with" => drop(locker.with("k", |_| self.disturb()).await),
            _ => {
                let work = async |_| {
                    self.disturb().await;
                    Ok::<_, Infallible>(())
                };
                drop(locker.job("k", secs(3600)).once("1", work).await);
            }
        }
        None
    }
}

#[tokio::test]
async fn each_lease_ends_once_and_counts_as_lost_only_if_it_was() {
    let guards = KINDS.into_iter().flat_map(|kind| ENDINGS.map(|ending| (kind, ending)));
    for (kind, ending) in
        guards.chain([("detach", "detach"), ("with", "return"), ("job", "return")])
    {
        for (event, cause) in EVENTS {
            // Only a waiter's grant can be overtaken. A body can't run the clock: it is cancelled.
            if (event == "revocation of the grant" && kind != "lock")
                || (event == "outage" && ending == "return")
            {
                continue;
            }
            // A shutdown takes away what its holder still relies on.
            let cause = match ending {
                "shutdown" => cause.filter(|cause| *cause != "refused").or(Some("shutdown")),
                _ => cause,
            };

            with_recorder(async |mut recorded| {
                let case = format!("{kind}: {event}, then {ending}");
                let log = Log::start();
                let (server, clock) = MemoryBackend::manual(1);
                let locker = Locker::new(server.clone());
                let scenario = Case { server, clock, locker, event };
                let got_error = scenario.run(kind, ending).await;
                scenario.clock.advance(secs(120)).await;

                let ended = ["released", "lost"].map(|end| format!("hold_seconds {end}"));
                let ended: usize = ended.iter().map(|name| recorded.samples(name).len()).sum();
                assert_eq!(ended as u64, recorded.count("acquisitions_total granted"), "{case}");
                assert_eq!(recorded.gauge("active_leases"), 0.0, "{case}");
                for name in ["expired", "refused", "revoked", "shutdown", "unconfirmed"] {
                    let count = recorded.count(&format!("lost_total {name}"));
                    assert_eq!(count, u64::from(cause == Some(name)), "{case}: {name}");
                }

                let mut lines = log.lines();
                lines.retain(|line| line.starts_with("WARN lease lost") && line.contains("key=k"));
                assert_eq!(lines.len(), usize::from(cause.is_some()), "{case}: {lines:?}");
                assert!(got_error.is_none_or(|got_error| got_error == cause.is_some()), "{case}");
            })
            .await;
        }
    }
}
