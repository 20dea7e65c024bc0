//! Says which code made the accesses.

use super::facts::Facts;

/// How many lines of code a story lists. The trace has all.
const MOST: usize = 10;

/// An access of a spawned task that may belong to an earlier lease than the one it came under.
pub(super) fn stray_task(facts: &Facts<'_>) -> Option<String> {
    let of_tasks = facts.accesses.iter().filter(|access| access.origin.in_task);
    let strays = of_tasks.filter_map(|access| {
        let lease = facts.held(access).find(|lease| !lease.in_task)?;
        let own = facts.before(access).filter(|other| other.client == access.client);
        let mut earlier =
            own.filter(|other| other.number < lease.number && other.keys.intersects(lease.keys));
        earlier.next().map(|_| (access, lease))
    });

    let (access, lease) = strays.min_by_key(|(access, _)| !access.changed)?;
    Some(format!(
        "Client {}'s {} came from a spawned task, after a request to that client had acquired {} \
         again. If an earlier request spawned the task, the new lease does not protect it: move \
         the guard into the task.",
        access.client,
        access.quoted_name(),
        lease.keys,
    ))
}

/// The line of code of each access, each once.
pub(super) fn lines(facts: &Facts<'_>) -> Option<String> {
    let mut lines = Vec::new();
    for access in &facts.accesses {
        let line = format!("\n  {} at {}", access.quoted_name(), access.origin.line());
        if lines.len() < MOST && !lines.contains(&line) {
            lines.push(line);
        }
    }
    (!lines.is_empty()).then(|| format!("Source lines of the accesses:{}", lines.concat()))
}
