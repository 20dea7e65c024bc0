//! Checks a paginated listing while keys are released and acquired between its pages.

use std::collections::BTreeSet;

use leasehold::{ListRequest, ListedKey, LockKey};

use super::{
    compare::{check_eq, describe_state},
    player::Player,
    step::{KEY_COUNT, Rng},
};
use crate::suite::trial::expect_ok;

impl Player<'_> {
    /// Checks that each page matches the model, and that no key is missed that was in use from the
    /// first page to the last.
    pub(super) async fn check_listing(&mut self, rng: &mut Rng) -> Result<(), String> {
        let trial = self.trial;
        let Some(admin) = trial.backend.admin() else { return Ok(()) };

        let name = self.key_name(&self.keys[rng.below(KEY_COUNT)]).to_owned();
        let start = rng.choose(["", "", &name]);
        let size = rng.choose([1, 1, 2, 100]);
        self.call_log.push(format!("list {start:?}, {size} a page"));

        let prefix = format!("{}{start}", self.prefix);
        let first =
            expect_ok(ListRequest::new(&*prefix).and_then(|request| request.page_size(size)));
        let mut request = first.clone();
        let mut missing = self.keys_in_use(&prefix);
        let mut cursors = BTreeSet::new();
        let mut changes_left = rng.below(3);

        loop {
            let page = trial.retry_after_restart(|| admin.list(&request)).await;
            let page = page.map_err(|error| format!("list failed: {error}"))?;

            let in_use = self.keys_in_use(&prefix);
            for ListedKey { key, state } in &page.keys {
                let name = self.key_name(key);
                if !in_use.contains(key) {
                    return Err(format!("{name} is listed, but is free or has another prefix"));
                }
                let expected = describe_state(&self.model.inspect(key));
                check_eq(&format!("the listing of {name} is"), &describe_state(state), &expected)?;
                missing.remove(key);
            }

            // A repeated cursor would loop forever, so it also ends the listing.
            let Some(next) = page.next.filter(|next| cursors.insert(next.to_string())) else {
                break;
            };
            request = first.clone().after(next);

            if let Some(listed) = page.keys.last().filter(|_| changes_left > 0) {
                changes_left -= 1;
                self.change_a_key(&listed.key, rng).await?;
                missing = &missing & &self.keys_in_use(&prefix);
                self.call_log.push("list the next page".to_owned());
            }
        }

        missing.first().map_or(Ok(()), |key| {
            Err(format!("{} was in use all the time, and is not listed", self.key_name(key)))
        })
    }

    /// Clears the key that was listed last, clears a random key, or acquires a lease.
    async fn change_a_key(&mut self, listed: &LockKey, rng: &mut Rng) -> Result<(), String> {
        match rng.below(4) {
            0 => self.clear(&self.keys[rng.below(KEY_COUNT)].clone()).await,
            1 => {
                let request = self.random_request(rng);
                self.play_call(self.try_acquire_call(request)).await
            }
            _ => self.clear(listed).await,
        }
    }

    fn keys_in_use(&self, prefix: &str) -> BTreeSet<LockKey> {
        let keys = self.keys.iter().filter(|key| key.as_str().starts_with(prefix));
        keys.filter(|key| self.model.inspect(key).is_in_use()).cloned().collect()
    }
}
