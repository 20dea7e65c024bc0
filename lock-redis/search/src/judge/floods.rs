//! The rules by which the requests that an overloaded backend gives up cost its server nothing.

use leasehold_testkit::__internal::{Bytes, text};

use super::{assumption::Facts, watcher::Look};
use crate::theme::Theme;

impl Look<'_> {
    pub(super) fn note_flood_keys(&mut self, words: &[Bytes]) {
        if self.site.theme != Theme::Overload {
            return;
        }
        for key in
            words.iter().filter_map(|word| text(word).strip_prefix("lh:{")?.strip_suffix('}'))
        {
            self.state.seen.flood_keys.insert(key.to_owned());
        }
    }
}

/// Describes the waits that were sent in vain, unless they are few.
pub(super) fn finding(facts: &Facts<'_>) -> Option<String> {
    let given_up = &facts.pages.given_up;
    let sent = given_up.iter().filter(|key| facts.seen.flood_keys.contains(*key)).count();
    (sent > given_up.len() / 100)
        .then(|| format!("{sent} of {} hopeless waits were sent", given_up.len()))
}
