//! The drill's events and their expected effects.

use std::time::Duration;

use crate::{
    MINUTE,
    prometheus::Prometheus,
    report::Report,
    service::{RunningService, Service, pause},
};

pub(crate) struct Event {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    inject: fn(&mut RunningService),
    recover: fn(&mut RunningService),
    pub(crate) required_alerts: &'static [&'static str],
    /// Alerts that may or may not fire, depending on timing.
    pub(crate) allowed_alerts: &'static [&'static str],
}

/// The record of a key that the service locks.
const RECORD: &str = "lh:{job:cleanup}";

pub(crate) const EVENTS: [Event; 7] = [
    Event {
        name: "ordinary",
        description: "an ordinary day: every instance is replaced, one after the other",
        inject: RunningService::deploy,
        recover: |_| {},
        required_alerts: &[],
        allowed_alerts: &[],
    },
    Event {
        name: "full",
        description: "the server has no memory left",
        inject: |service| drop(service.server.command(&["CONFIG", "SET", "maxmemory", "1"])),
        recover: |service| drop(service.server.command(&["CONFIG", "SET", "maxmemory", "0"])),
        required_alerts: &["LeaseholdLocksUnavailable"],
        allowed_alerts: &[],
    },
    Event {
        name: "frozen",
        description: "the server stands still",
        inject: |service| service.server.pause(),
        recover: |service| service.server.resume(),
        required_alerts: &["LeaseholdLocksUnavailable", "LeaseholdLeaseLost"],
        allowed_alerts: &[],
    },
    Event {
        name: "restarted",
        description: "the server is started again, without its data",
        inject: |service| service.server.restart_empty(),
        recover: |_| {},
        required_alerts: &["LeaseholdServerRestarted"],
        allowed_alerts: &["LeaseholdLocksUnavailable", "LeaseholdLeaseLost"],
    },
    Event {
        name: "killed",
        description: "the instance that leads is killed",
        inject: RunningService::kill_the_leader,
        recover: |_| {},
        required_alerts: &["LeaseholdInstanceDown"],
        allowed_alerts: &[],
    },
    Event {
        name: "denied",
        description: "somebody takes a permission away",
        inject: |service| drop(service.server.command(&["ACL", "SETUSER", "default", "-evalsha"])),
        recover: |service| drop(service.server.command(&["ACL", "SETUSER", "default", "+evalsha"])),
        required_alerts: &["LeaseholdLocksRefused"],
        allowed_alerts: &["LeaseholdLeaseLost"],
    },
    Event {
        name: "foreign",
        description: "another program writes to a lock's place",
        inject: |service| drop(service.server.command(&["SET", RECORD, "mine"])),
        recover: |service| drop(service.server.command(&["DEL", RECORD])),
        required_alerts: &["LeaseholdLocksRefused"],
        allowed_alerts: &["LeaseholdLeaseLost"],
    },
];

const SECOND: Duration = Duration::from_secs(1);

impl Event {
    /// Starts the service, injects the event, and reports its effects.
    pub(crate) fn run(&'static self, service: Service, prometheus: &Prometheus) -> Report {
        let mut service = service.start();
        prometheus.wait_for_scrapes(self.name);

        let began = service.lines.now();
        (self.inject)(&mut service);
        // No alert rule waits longer.
        pause(MINUTE * 2);

        let all_fired = || {
            let fired = prometheus.fired(self.name);
            self.required_alerts.iter().all(|alert| fired.iter().any(|name| name == alert))
        };
        let mut timeout = MINUTE * 2;
        while !all_fired() && !timeout.is_zero() {
            pause(SECOND);
            timeout -= SECOND;
        }

        (self.recover)(&mut service);
        pause(MINUTE * 2);
        service.stop();

        Report {
            name: self.name,
            description: self.description,
            required_alerts: self.required_alerts,
            allowed_alerts: self.allowed_alerts,
            lines: service.lines.since(began),
            counted: prometheus.counted(self.name),
            fired: prometheus.fired(self.name),
        }
    }
}
