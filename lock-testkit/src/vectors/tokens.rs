//! Fencing tokens by label. An implementation may choose any numbers that compare as the labels do.

use std::collections::BTreeMap;

use leasehold::{FencingToken, LockKey};

/// The tokens of the labels of one vector.
#[derive(Debug, Default)]
pub(super) struct Tokens {
    by_label: BTreeMap<u32, FencingToken>,
    by_key: BTreeMap<LockKey, BTreeMap<u32, FencingToken>>,
}

impl Tokens {
    /// Notes a grant on these keys. The same label must have the same token, and on each key a
    /// greater label must have a greater token.
    pub(super) fn granted(
        &mut self,
        keys: &[LockKey],
        label: u32,
        token: FencingToken,
    ) -> Result<(), String> {
        self.check(label, token)?;
        self.by_label.insert(label, token);
        for key in keys {
            let others = self.by_key.entry(key.clone()).or_default();
            for (other, its) in &*others {
                if other.cmp(&label) != its.cmp(&token) {
                    return Err(format!(
                        "token {label} is {token}, and on {key} token {other} is {its}"
                    ));
                }
            }
            others.insert(label, token);
        }
        Ok(())
    }

    /// Checks that no other token was granted under this label.
    pub(super) fn check(&self, label: u32, token: FencingToken) -> Result<(), String> {
        match self.by_label.get(&label) {
            Some(known) if *known != token => {
                Err(format!("token {label} was {known}, and is {token} now"))
            }
            _ => Ok(()),
        }
    }
}
