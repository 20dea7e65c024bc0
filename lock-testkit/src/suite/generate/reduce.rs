//! Greedy shrinking of a failing program, beyond what proptest achieves.
//!
//! Proptest shrinks each part of a program once, in order. Failures depend on timing, though, and
//! removing a step moves all later ones. The edits here include removals that preserve the timing,
//! and are repeated until none helps.

use std::time::Duration;

use super::program::{Action, LeaseSpec, Program, Sharing, Step};

/// Shrinks `program` while a smaller one still `fails`, trying at most `max_attempts` candidates.
pub fn reduce(
    mut program: Program,
    max_attempts: u32,
    mut fails: impl FnMut(&Program) -> bool,
) -> Program {
    let mut attempts_left = max_attempts;
    'restart: loop {
        for candidate in shrink_candidates(&program) {
            if attempts_left == 0 {
                break 'restart;
            }
            attempts_left -= 1;

            if fails(&candidate) {
                program = candidate;
                continue 'restart;
            }
        }
        break;
    }
    program
}

/// Returns the programs that are one edit simpler than `program`, with the largest edits first.
pub(super) fn shrink_candidates(program: &Program) -> Vec<Program> {
    let mut candidates = Vec::new();
    let mut edit = |change: &dyn Fn(&mut Program)| {
        let mut next = program.clone();
        change(&mut next);
        if next != *program {
            candidates.push(next);
        }
    };

    // Simplify the program as a whole.
    edit(&|next| {
        next.clients.pop_if(|steps| steps.is_empty());
    });
    edit(&|next| next.link = None);
    edit(&|next| next.link.iter_mut().for_each(|link| link.loss = 0));
    edit(&|next| next.order = 0);
    for client in 0..program.clients.len() {
        edit(&|next| next.clients[client].clear());
    }

    // Remove one step.
    for (client, steps) in program.clients.iter().enumerate() {
        for step in 0..steps.len() {
            edit(&|next| {
                next.clients[client].remove(step);
            });
            edit(&|next| remove_keeping_timing(&mut next.clients[client], step));
        }
    }

    // Simplify one step.
    for (client, steps) in program.clients.iter().enumerate() {
        for step in 0..steps.len() {
            edit(&|next| next.clients[client][step].think = Duration::ZERO);
            edit(&|next| next.clients[client][step].cut = None);
            edit(&|next| simplify_action(&mut next.clients[client][step].action));
            edit(&|next| simplify_lease(&mut next.clients[client][step]));
        }
    }

    candidates
}

/// Removes a step, and adds its think time to the next one.
fn remove_keeping_timing(steps: &mut Vec<Step>, step: usize) {
    let removed = steps.remove(step);
    if let Some(next) = steps.get_mut(step) {
        next.think += removed.think;
    }
}

/// Simplifies one aspect of `action`.
fn simplify_action(action: &mut Action) {
    match action {
        Action::Wait(spec, _) => *action = Action::Try(*spec),
        Action::Again { wait: Some(_), lease, other } => {
            *action = Action::Again { wait: None, lease: *lease, other: *other };
        }
        Action::Again { other, .. } => *other = false,
        Action::Try(spec) => spec.hold = Duration::ZERO,
        Action::Extend(..)
        | Action::Downgrade(_)
        | Action::Release(_)
        | Action::Look(_)
        | Action::Revoke(_)
        | Action::RevokeLease(_) => {}
    }
}

/// Turns an acquire into an exclusive request for the first key.
fn simplify_lease(step: &mut Step) {
    if let Action::Try(spec) | Action::Wait(spec, _) = &mut step.action {
        *spec = LeaseSpec { keys: 1, sharing: Sharing::Exclusive, permits: 1, ..*spec };
    }
}
