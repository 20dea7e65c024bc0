//! Checks that an overloaded backend serves waiters, and does not send requests that it gives up.

use leasehold_testkit::__internal::{Bytes, Reply, text};

use crate::{
    client_log::FloodRequest,
    oracle::{facts::Facts, monitor::Inspection},
    theme::Theme,
};

impl Inspection<'_> {
    /// Records the lock keys that occur in a command, and whether its script was missing.
    pub(in crate::oracle) fn record_flood(&mut self, words: &[Bytes], reply: &Reply) {
        if self.deployment.theme != Theme::Overload {
            return;
        }

        let keys =
            words.iter().filter_map(|word| text(word).strip_prefix("lh:{")?.strip_suffix('}'));
        self.state.observed.flood_keys.extend(keys.map(str::to_owned));

        if matches!(reply, Reply::Error(error) if error.starts_with("NOSCRIPT")) {
            let digest = text(&words[1]).to_owned();
            self.state.observed.missing_scripts.entry(digest).or_insert(self.now);
        }
    }
}

pub(super) fn finding(facts: &Facts<'_>) -> Option<String> {
    starves_waiters(facts).or_else(|| sends_hopeless_waits(facts))
}

/// Non-blocking attempts may make at most 10 % of the waits fail.
///
/// A wait that overlaps the first use of a script is not counted. That pauses the connection, which
/// can make a wait fail at this latency: see "Scripts are called with `EVALSHA` first" in
/// `protocol.md`.
fn starves_waiters(facts: &Facts<'_>) -> Option<String> {
    let overlaps_upload = |wait: &FloodRequest| {
        let waiting = wait.requested_at..wait.responded_at;
        facts.observed.missing_scripts.values().any(|at| waiting.contains(at))
    };
    let waits: Vec<_> =
        facts.log.waits_among_tries.iter().filter(|wait| !overlaps_upload(wait)).collect();
    if waits.is_empty() && !facts.log.waits_among_tries.is_empty() {
        return Some("every wait overlaps the upload of a script, so none was checked".to_owned());
    }

    let starved = waits.iter().filter(|wait| !wait.is_granted).count();
    (starved > waits.len() / 10)
        .then(|| format!("the tries have starved {starved} of {} waits", waits.len()))
}

/// At most 1 % of the abandoned waits may have reached the server.
fn sends_hopeless_waits(facts: &Facts<'_>) -> Option<String> {
    let given_up = &facts.log.given_up;
    let sent = given_up.iter().filter(|key| facts.observed.flood_keys.contains(*key)).count();
    (sent > given_up.len() / 100)
        .then(|| format!("{sent} of {} hopeless waits were sent", given_up.len()))
}
