//! A brute-force linearizability checker, as the oracle for small histories.

use leasehold_testkit::history::{Model, Window, linear::Recorded};

/// Whether any order of the operations that are not `done` is valid from `state`.
pub(crate) fn brute_force<M: Model>(
    model: &M,
    history: &[Recorded<M::Op, M::Ret>],
    done: &mut Vec<usize>,
    state: &M::State,
) -> bool {
    let remaining: Vec<usize> = (0..history.len()).filter(|index| !done.contains(index)).collect();
    if remaining.iter().all(|index| history[*index].ret.is_none()) {
        return true;
    }

    for &index in &remaining {
        let candidate = &history[index];
        let closed = |other: &usize| history[*other].closed.map_or(usize::MAX, |at| at.index);
        let too_early = remaining
            .iter()
            .any(|other| history[*other].ret.is_some() && closed(other) < candidate.invoked.index);
        let too_late = done.iter().any(|other| history[*other].invoked.index > closed(&index));
        if too_early || too_late {
            continue;
        }

        let mut next = Vec::new();
        let window = Window { from_ns: 0, to_ns: u64::MAX };
        model.step(state, &candidate.op, candidate.ret.as_ref(), window, &mut next);
        done.push(index);
        if next.iter().any(|state| brute_force(model, history, done, state)) {
            return true;
        }
        done.pop();
    }
    false
}
