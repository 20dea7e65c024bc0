//! Checks that an overloaded backend does not send the requests that it gives up.

use leasehold_testkit::__internal::{Bytes, text};

use super::{facts::Facts, monitor::Inspection};
use crate::theme::Theme;

impl Inspection<'_> {
    /// Records the lock keys that occur in a command.
    pub(super) fn record_flood_keys(&mut self, words: &[Bytes]) {
        if self.deployment.theme != Theme::Overload {
            return;
        }

        let keys =
            words.iter().filter_map(|word| text(word).strip_prefix("lh:{")?.strip_suffix('}'));
        self.state.observed.flood_keys.extend(keys.map(str::to_owned));
    }
}

/// At most 1 % of the abandoned waits may have reached the server.
pub(super) fn finding(facts: &Facts<'_>) -> Option<String> {
    let given_up = &facts.log.given_up;
    let sent = given_up.iter().filter(|key| facts.observed.flood_keys.contains(*key)).count();
    (sent > given_up.len() / 100)
        .then(|| format!("{sent} of {} hopeless waits were sent", given_up.len()))
}
