//! Generates programs that use locks as a service does: wait, work under the lease, and release.
//!
//! In fully random programs, most steps act on a lease that was rejected or has expired. These
//! sessions make sure that live leases are exercised on a real server too.

use std::time::Duration;

use leasehold::{Capabilities, Capability};
use proptest::{collection::vec, prelude::*, sample::select};

use super::program::{Action, LeaseRef, LeaseSpec, Program, Sharing, Step};

/// The typical TTL in a program for a real server, before it is [scaled].
pub(super) const TTL: Duration = Duration::from_millis(40);

/// One acquisition and its use.
#[derive(Debug)]
struct Session {
    spec: LeaseSpec,
    work: Vec<Work>,
    /// Whether the client releases the lease. Otherwise it expires, as after a crash.
    releases: bool,
    /// The delay before the session, in eighths of the TTL.
    think: u32,
}

/// One call by the holder.
#[derive(Debug)]
struct Work {
    /// Selects the call in [`steps`].
    choice: u8,
    /// The delay before the call, in eighths of the TTL.
    eighths: u32,
}

/// Generates programs for three or four clients, using only the backend's capabilities.
pub(super) fn sessions(capabilities: &Capabilities) -> impl Strategy<Value = Program> + use<> {
    let session = (lease_spec(capabilities), vec(work(), 1..=3), 0_u8..8, 0_u32..3).prop_map(
        |(spec, work, ending, think)| Session { spec, work, releases: ending < 6, think },
    );

    vec(vec(session, 1..=2), 3..=4).prop_map(|clients| {
        let steps = |(client, sessions): (usize, Vec<_>)| {
            let lease = LeaseRef { client, back: 0 };
            sessions.into_iter().flat_map(|session| steps(lease, session)).collect()
        };
        Program {
            order: 0,
            link: None,
            clients: clients.into_iter().enumerate().map(steps).collect(),
        }
    })
}

fn work() -> impl Strategy<Value = Work> {
    (0_u8..12, select(vec![0, 0, 1, 1, 1, 2, 2, 2, 3, 8]))
        .prop_map(|(choice, eighths)| Work { choice, eighths })
}

fn lease_spec(capabilities: &Capabilities) -> impl Strategy<Value = LeaseSpec> + use<> {
    let plain = LeaseSpec {
        keys: 1,
        sharing: Sharing::Exclusive,
        permits: 1,
        ttl: TTL,
        hold: Duration::ZERO,
    };

    let mut specs = vec![plain, plain, plain, LeaseSpec { keys: 2, ..plain }];
    if capabilities.has(Capability::Shared) {
        specs.push(LeaseSpec { sharing: Sharing::Shared, ..plain });
        specs.extend([1, 2].map(|permits| LeaseSpec {
            sharing: Sharing::Limit(3),
            permits,
            ..plain
        }));
    }
    if capabilities.has(Capability::SeveralKeys) {
        specs.push(LeaseSpec { keys: 3, ..plain });
    }
    if capabilities.has(Capability::MinHold) {
        specs.push(LeaseSpec { hold: TTL / 2, ..plain });
    }

    select(specs)
}

fn steps(lease: LeaseRef, Session { spec, work, releases, think }: Session) -> Vec<Step> {
    let step = |eighths, action| Step { think: TTL * eighths / 8, action, cut: None };

    // The inspection records who is already waiting, which lets the checker verify FIFO order.
    let mut steps = vec![step(think, Action::Look(0)), step(0, Action::Wait(spec, TTL * 8))];

    steps.extend(work.into_iter().map(|Work { choice, eighths }| match choice {
        0..4 => step(eighths, Action::Extend(lease, TTL)),
        4 | 5 => step(eighths, Action::Extend(lease, TTL * 3 / 2)),
        6 => step(eighths, Action::Extend(lease, TTL / 4)),
        7 => Step { cut: Some(Duration::ZERO), ..step(eighths, Action::Extend(lease, TTL)) },
        8 => step(eighths, Action::Downgrade(lease)),
        9 => step(eighths, Action::Again { lease, wait: None, other: false }),
        _ => step(eighths, Action::Look(u8::from(spec.keys == 2))),
    }));

    if releases {
        steps.push(step(1, Action::Release(lease)));
    }
    steps
}

/// Multiplies every duration in `program` by `factor`.
pub(super) fn scaled(mut program: Program, factor: u32) -> Program {
    for Step { think, action, cut } in program.clients.iter_mut().flatten() {
        let mut times = vec![think];
        times.extend(cut);
        match action {
            Action::Try(spec) => times.extend([&mut spec.ttl, &mut spec.hold]),
            Action::Wait(spec, wait) => times.extend([&mut spec.ttl, &mut spec.hold, wait]),
            Action::Again { wait, .. } => times.extend(wait),
            Action::Extend(_, ttl) => times.push(ttl),
            Action::Downgrade(_)
            | Action::Release(_)
            | Action::Look(_)
            | Action::Revoke(_)
            | Action::RevokeLease(_) => {}
        }

        times.into_iter().for_each(|time| *time *= factor);
    }
    program
}
