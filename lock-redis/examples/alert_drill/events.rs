//! The drill's events and their expected effects.

use std::time::Duration;

use crate::{
    MINUTE,
    prometheus::Prometheus,
    report::Report,
    service::{Running, Service, pause},
};

pub(crate) struct Event {
    pub(crate) name: &'static str,
    pub(crate) what: &'static str,
    begins: fn(&mut Running),
    ends: fn(&mut Running),
    /// The alerts that have to fire.
    pub(crate) must: &'static [&'static str],
    /// The alerts that may fire. That depends on how long other things take.
    pub(crate) may: &'static [&'static str],
}

/// The record of a key that the service locks.
const RECORD: &str = "lh:{job:cleanup}";

pub(crate) const EVENTS: [Event; 7] = [
    Event {
        name: "ordinary",
        what: "an ordinary day: every instance is replaced, one after the other",
        begins: Running::deploy,
        ends: |_| {},
        must: &[],
        may: &[],
    },
    Event {
        name: "full",
        what: "the server has no memory left",
        begins: |service| drop(service.server.command(&["CONFIG", "SET", "maxmemory", "1"])),
        ends: |service| drop(service.server.command(&["CONFIG", "SET", "maxmemory", "0"])),
        must: &["LeaseholdLocksUnavailable"],
        may: &[],
    },
    Event {
        name: "frozen",
        what: "the server stands still",
        begins: |service| service.server.pause(),
        ends: |service| service.server.resume(),
        must: &["LeaseholdLocksUnavailable", "LeaseholdLeaseLost"],
        may: &[],
    },
    Event {
        name: "restarted",
        what: "the server is started again, without its data",
        begins: |service| service.server.restart_empty(),
        ends: |_| {},
        must: &["LeaseholdServerRestarted"],
        may: &["LeaseholdLocksUnavailable", "LeaseholdLeaseLost"],
    },
    Event {
        name: "killed",
        what: "the instance that leads is killed",
        begins: Running::kill_the_leader,
        ends: |_| {},
        must: &["LeaseholdInstanceDown"],
        may: &[],
    },
    Event {
        name: "denied",
        what: "somebody takes a permission away",
        begins: |service| drop(service.server.command(&["ACL", "SETUSER", "default", "-evalsha"])),
        ends: |service| drop(service.server.command(&["ACL", "SETUSER", "default", "+evalsha"])),
        must: &["LeaseholdLocksRefused"],
        may: &["LeaseholdLeaseLost"],
    },
    Event {
        name: "foreign",
        what: "another program writes to a lock's place",
        begins: |service| drop(service.server.command(&["SET", RECORD, "mine"])),
        ends: |service| drop(service.server.command(&["DEL", RECORD])),
        must: &["LeaseholdLocksRefused"],
        may: &["LeaseholdLeaseLost"],
    },
];

const SECOND: Duration = Duration::from_secs(1);

impl Event {
    /// Makes the event happen to this service, and reports what came of it.
    pub(crate) fn happen(&'static self, service: Service, prometheus: &Prometheus) -> Report {
        let mut service = service.start();
        prometheus.wait_for(self.name);

        let began = service.lines.now();
        (self.begins)(&mut service);
        // No alert rule waits longer.
        pause(MINUTE * 2);

        let all_fired = || {
            let fired = prometheus.fired(self.name);
            self.must.iter().all(|alert| fired.iter().any(|name| name == alert))
        };
        let mut timeout = MINUTE * 2;
        while !all_fired() && !timeout.is_zero() {
            pause(SECOND);
            timeout -= SECOND;
        }

        (self.ends)(&mut service);
        pause(MINUTE * 2);
        service.stop();

        Report {
            name: self.name,
            what: self.what,
            must: self.must,
            may: self.may,
            lines: service.lines.since(began),
            counted: prometheus.counted(self.name),
            fired: prometheus.fired(self.name),
        }
    }
}
