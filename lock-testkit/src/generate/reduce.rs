//! Shrinks a failing program further, where proptest got stuck.
//!
//! Proptest shrinks each part of a program once, in order. But a program fails at certain instants,
//! and removing a step moves all later steps. The edits here keep the instants if they can. They
//! are tried again and again until none helps.

use std::time::Duration;

use super::program::{Action, LeaseSpec, Program, Sharing, Step};

/// Replaces `program` by a smaller one as long as a smaller one fails too, with at most `tries`
/// tries.
pub(super) fn reduce(
    mut program: Program,
    tries: u32,
    mut fails: impl FnMut(&Program) -> bool,
) -> Program {
    let mut left = tries;
    'again: loop {
        for smaller in smaller(&program) {
            if left == 0 {
                break 'again;
            }
            left -= 1;
            if fails(&smaller) {
                program = smaller;
                continue 'again;
            }
        }
        break;
    }
    program
}

/// Programs that are a little smaller, those with the largest change first.
pub(super) fn smaller(program: &Program) -> Vec<Program> {
    let mut made = Vec::new();
    let mut edit = |change: &dyn Fn(&mut Program)| {
        let mut next = program.clone();
        change(&mut next);
        if next != *program {
            made.push(next);
        }
    };
    edit(&|next| {
        next.clients.pop_if(|steps| steps.is_empty());
    });
    edit(&|next| next.link = None);
    edit(&|next| next.link.iter_mut().for_each(|link| link.loss = 0));
    edit(&|next| next.order = 0);
    for client in 0..program.clients.len() {
        edit(&|next| next.clients[client].clear());
    }
    for (client, steps) in program.clients.iter().enumerate() {
        for step in 0..steps.len() {
            edit(&|next| {
                next.clients[client].remove(step);
            });
            edit(&|next| remove_in_place(&mut next.clients[client], step));
        }
    }
    for (client, steps) in program.clients.iter().enumerate() {
        for step in 0..steps.len() {
            edit(&|next| next.clients[client][step].think = Duration::ZERO);
            edit(&|next| next.clients[client][step].cut = None);
            edit(&|next| plainer(&mut next.clients[client][step].action));
            edit(&|next| plain(&mut next.clients[client][step]));
        }
    }
    made
}

/// Removes a step. The later steps keep their instants.
fn remove_in_place(steps: &mut Vec<Step>, step: usize) {
    let removed = steps.remove(step);
    if let Some(next) = steps.get_mut(step) {
        next.think += removed.think;
    }
}

/// Makes the action simpler in one respect.
fn plainer(action: &mut Action) {
    match action {
        Action::Wait(ask, _) => *action = Action::Try(*ask),
        Action::Again { wait: Some(_), lease, other } => {
            *action = Action::Again { wait: None, lease: *lease, other: *other };
        }
        Action::Again { other, .. } => *other = false,
        Action::Try(ask) => ask.hold = Duration::ZERO,
        Action::Extend(..)
        | Action::Downgrade(_)
        | Action::Release(_)
        | Action::Look(_)
        | Action::Revoke(_) => {}
    }
}

/// Makes an acquire ask for one key, exclusively.
fn plain(step: &mut Step) {
    if let Action::Try(ask) | Action::Wait(ask, _) = &mut step.action {
        *ask = LeaseSpec { keys: 1, sharing: Sharing::Exclusive, permits: 1, ..*ask };
    }
}
