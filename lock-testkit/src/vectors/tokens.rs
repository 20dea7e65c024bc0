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

    /// Returns the token of this label. If the label has not been granted, returns the token after
    /// the greatest so far.
    pub(super) fn resolve(&self, label: FencingToken) -> FencingToken {
        let granted = u32::try_from(label.get()).ok().and_then(|label| self.by_label.get(&label));
        let unused = || FencingToken::new(self.by_label.values().max()?.get().saturating_add(1));
        granted.copied().or_else(unused).unwrap_or(label)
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
