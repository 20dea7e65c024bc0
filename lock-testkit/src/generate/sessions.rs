//! Programs for a server in which clients use a lock as services do: they wait for it, work on it
//! while it is live, and release it. Most steps of other programs find their lease refused or over.

use std::time::Duration;

use leasehold::{Capabilities, Capability};
use proptest::{collection::vec, prelude::*, sample::select};

use super::program::{Action, LeaseRef, LeaseSpec, Program, Sharing, Step};

/// The usual ttl of a program for a server, before it is [scaled].
pub(super) const TTL: Duration = Duration::from_millis(40);

/// Programs of three or four clients, with the features that the backend has.
pub(super) fn sessions(has: &Capabilities) -> impl Strategy<Value = Program> + use<> {
    let session = (ask(has), vec(work(), 1..=3), 0_u8..8, 0_u32..3);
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

/// What a holder does, and after how many eighths of the ttl.
type Work = (u8, u32);

fn work() -> impl Strategy<Value = Work> {
    (0_u8..12, select(vec![0, 0, 1, 1, 1, 2, 2, 2, 3, 8]))
}

fn ask(has: &Capabilities) -> impl Strategy<Value = LeaseSpec> + use<> {
    let plain = LeaseSpec {
        keys: 1,
        sharing: Sharing::Exclusive,
        permits: 1,
        ttl: TTL,
        hold: Duration::ZERO,
    };
    let mut asks = vec![plain, plain, plain, LeaseSpec { keys: 2, ..plain }];
    if has.has(Capability::Shared) {
        asks.push(LeaseSpec { sharing: Sharing::Shared, ..plain });
        asks.extend([1, 2].map(|permits| LeaseSpec {
            sharing: Sharing::Limit(3),
            permits,
            ..plain
        }));
    }
    if has.has(Capability::SeveralKeys) {
        asks.push(LeaseSpec { keys: 3, ..plain });
    }
    if has.has(Capability::MinHold) {
        asks.push(LeaseSpec { hold: TTL / 2, ..plain });
    }
    select(asks)
}

fn steps(lease: LeaseRef, (ask, work, end, think): (LeaseSpec, Vec<Work>, u8, u32)) -> Vec<Step> {
    let step = |eighths, action| Step { think: TTL * eighths / 8, action, cut: None };
    // The waiters that a look counts show whether the queue is served in order.
    let mut steps = vec![step(think, Action::Look(0)), step(0, Action::Wait(ask, TTL * 8))];
    steps.extend(work.into_iter().map(|(what, eighths)| match what {
        0..4 => step(eighths, Action::Extend(lease, TTL)),
        4 | 5 => step(eighths, Action::Extend(lease, TTL * 3 / 2)),
        6 => step(eighths, Action::Extend(lease, TTL / 4)),
        7 => Step { cut: Some(Duration::ZERO), ..step(eighths, Action::Extend(lease, TTL)) },
        8 => step(eighths, Action::Downgrade(lease)),
        9 => step(eighths, Action::Again { lease, wait: None, other: false }),
        _ => step(eighths, Action::Look(u8::from(ask.keys == 2))),
    }));
    match end {
        // The holder dies, and its lease runs out.
        6 | 7 => {}
        _ => steps.push(step(1, Action::Release(lease))),
    }
    steps
}

/// The program with every time in it `factor` times as long.
pub(super) fn scaled(mut program: Program, factor: u32) -> Program {
    for Step { think, action, cut } in program.clients.iter_mut().flatten() {
        let mut times = vec![think];
        times.extend(cut);
        match action {
            Action::Try(ask) => times.extend([&mut ask.ttl, &mut ask.hold]),
            Action::Wait(ask, wait) => times.extend([&mut ask.ttl, &mut ask.hold, wait]),
            Action::Again { wait, .. } => times.extend(wait),
            Action::Extend(_, ttl) => times.push(ttl),
            Action::Downgrade(_) | Action::Release(_) | Action::Look(_) | Action::Revoke(_) => {}
        }
        times.into_iter().for_each(|time| *time *= factor);
    }
    program
}
