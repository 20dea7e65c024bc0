//! Which waiters get an offer, and which their whole lease at once.

use super::*;

const OTHER: &str = "lh:process:other";

/// The first word of the message to a waiter that came a second ago. Behind it are waiters of these
/// processes, who came so many ms ago.
async fn told(machine: &mut Scripted, seconds: u64, behind: &[(&str, u64)]) -> String {
    machine.server.command(&["FLUSHDB"]);
    machine.set_clock();
    let runtime = machine.backend.runtime().clone();
    let (key, ttl) = (LockKey::new("k").unwrap(), Ttl::new(Duration::from_secs(seconds)).unwrap());
    let request = || AcquireRequest::new(key.clone(), runtime.lease_id(), ttl);
    let (holder, end) = (request(), machine.now + 1_000_000);
    machine.call(&holder, None).await.unwrap();
    for &(channel, ago) in [(CHANNEL, 1_000)].iter().chain(behind) {
        machine.now = end - ago * 1_000;
        machine.set_clock();
        let ticket = Ticket { channel: channel.into(), ..ticket(Duration::from_secs(3)) };
        machine.call(&request(), Some(&ticket)).await.unwrap();
    }
    machine.now = end;
    machine.set_clock();
    machine.backend.release(&key, holder.id()).await.unwrap();
    machine.messages().concat().split(' ').next().unwrap().to_owned()
}

#[tokio::test]
async fn a_long_wait_needs_no_offer_if_its_process_has_just_added_a_waiter() {
    for path in [ScriptPath::Usual, ScriptPath::General] {
        let mut machine = Scripted::start(path).await;
        for (seconds, behind, message) in [
            (30, &[][..], "look"),
            (30, &[(CHANNEL, 250)], "grant"),
            (30, &[(CHANNEL, 251)], "look"),
            (30, &[(OTHER, 0)], "look"),
            (30, &[(CHANNEL, 251), (OTHER, 0)], "look"),
            (30, &[(CHANNEL, 9), (OTHER, 8), (OTHER, 7), (OTHER, 6)], "grant"),
            (61, &[(CHANNEL, 0)], "look"),
        ] {
            assert_eq!(told(&mut machine, seconds, behind).await, message, "{path:?}: {behind:?}");
        }
    }
}
