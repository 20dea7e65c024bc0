//! A fenced store that breaks a promise is caught, whichever it is.

use std::{collections::HashMap, panic::AssertUnwindSafe, sync::Mutex};

use futures::FutureExt as _;
use leasehold::{
    Error, FencingToken, LeaseId, Result, async_trait,
    fenced::{Admission, Fence, FenceGate, FencedAccess, FencedStore, StaleFence, checked_name},
};
use leasehold_testkit::suite::check_fenced_store;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    ReadsUnfenced,
    ComparesTokensAlone,
    ForgetsWithTheValue,
    KeepsReadersApart,
    LetsReadersWrite,
    HasOneFenceForAll,
    TakesAnyName,
    NeverOverwrites,
    ComparesTokensAsText,
    Keeps32Bits,
    Keeps32BitsOfReaders,
    Keeps14Digits,
    LetsReadersRemove,
}

const FLAWS: [Flaw; 13] = [
    Flaw::ReadsUnfenced,
    Flaw::ComparesTokensAlone,
    Flaw::ForgetsWithTheValue,
    Flaw::KeepsReadersApart,
    Flaw::LetsReadersWrite,
    Flaw::HasOneFenceForAll,
    Flaw::TakesAnyName,
    Flaw::NeverOverwrites,
    Flaw::ComparesTokensAsText,
    Flaw::Keeps32Bits,
    Flaw::Keeps32BitsOfReaders,
    Flaw::Keeps14Digits,
    Flaw::LetsReadersRemove,
];

#[derive(Debug, Default)]
struct Flawed {
    flaw: Option<Flaw>,
    /// Larger tokens are rejected with an error.
    max_token: Option<u64>,
    gates: Mutex<HashMap<String, FenceGate>>,
    /// The original token for each sort key.
    tokens: Mutex<HashMap<FencingToken, FencingToken>>,
    values: Mutex<HashMap<String, Vec<u8>>>,
}

impl Flawed {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn admit(&self, name: &str, mut fence: Fence) -> Result<Admission> {
        if !self.has(Flaw::TakesAnyName) {
            checked_name(name)?;
        }
        if self.has(Flaw::ComparesTokensAlone) {
            fence.owner = LeaseId::from_bytes([0; 16]);
        }
        fence.shared &= !self.has(Flaw::KeepsReadersApart);
        let name = if self.has(Flaw::HasOneFenceForAll) { "all" } else { name };
        if self.max_token.is_some_and(|max| fence.token.get() > max) {
            return Err(Error::invalid("token", fence.token, "plausible"));
        }

        let shown = fence.token;
        fence.token = self.sort_key(fence);
        let mut tokens = self.tokens.lock().unwrap();
        tokens.insert(fence.token, shown);
        Ok(match self.gates.lock().unwrap().entry(name.to_owned()).or_default().admit(fence) {
            Admission::Refused(stale) => {
                Admission::Refused(StaleFence { shown, newest: tokens[&stale.newest] })
            }
            Admission::Admitted => Admission::Admitted,
        })
    }

    /// The number by which the store compares the token of `fence`.
    fn sort_key(&self, fence: Fence) -> FencingToken {
        let token = fence.token.get();
        let key = match self.flaw {
            Some(Flaw::ComparesTokensAsText) => format!("{token:0<16}").parse().unwrap(),
            Some(Flaw::Keeps32Bits) => token % (1 << 32),
            Some(Flaw::Keeps32BitsOfReaders) if fence.shared => token % (1 << 32),
            Some(Flaw::Keeps14Digits) => {
                token - token % 10_u64.pow(token.ilog10().saturating_sub(13))
            }
            _ => token,
        };
        FencingToken::new(key).unwrap()
    }

    fn writing(&self, fence: Fence) -> Result<Fence> {
        if self.has(Flaw::LetsReadersWrite) { Ok(fence) } else { fence.for_writing() }
    }
}

#[async_trait]
impl FencedStore for Flawed {
    async fn read(&self, name: &str, fence: Fence) -> Result<FencedAccess<Option<Vec<u8>>>> {
        let before = self.gates.lock().unwrap().get(name).copied();
        if let Admission::Refused(stale) = self.admit(name, fence)? {
            return Ok(FencedAccess::Stale(stale));
        }
        if let Some(before) = before.filter(|_| self.has(Flaw::ReadsUnfenced)) {
            self.gates.lock().unwrap().insert(name.to_owned(), before);
        }
        Ok(FencedAccess::Done(self.values.lock().unwrap().get(name).cloned()))
    }

    async fn write(&self, name: &str, fence: Fence, value: &[u8]) -> Result<FencedAccess<()>> {
        if let Admission::Refused(stale) = self.admit(name, self.writing(fence)?)? {
            return Ok(FencedAccess::Stale(stale));
        }
        let mut values = self.values.lock().unwrap();
        if !(self.has(Flaw::NeverOverwrites) && values.contains_key(name)) {
            values.insert(name.to_owned(), value.to_vec());
        }
        Ok(FencedAccess::Done(()))
    }

    async fn remove(&self, name: &str, fence: Fence) -> Result<FencedAccess<()>> {
        let fence = if self.has(Flaw::LetsReadersRemove) { fence } else { self.writing(fence)? };
        if let Admission::Refused(stale) = self.admit(name, fence)? {
            return Ok(FencedAccess::Stale(stale));
        }
        if self.has(Flaw::ForgetsWithTheValue) {
            self.gates.lock().unwrap().remove(name);
        }
        self.values.lock().unwrap().remove(name);
        Ok(FencedAccess::Done(()))
    }
}

#[tokio::test]
async fn a_flawed_fenced_store_is_caught_and_a_right_one_passes() {
    check_fenced_store(&Flawed::default()).await;
    assert_eq!(undetected(&FLAWS, None).await, []);
}

#[tokio::test]
async fn a_store_may_reject_large_tokens_and_is_still_checked() {
    for max_token in [1_000, u64::from(u32::MAX), 1 << 40].map(Some) {
        check_fenced_store(&Flawed { max_token, ..Flawed::default() }).await;

        let flaws = [Flaw::NeverOverwrites, Flaw::ComparesTokensAsText, Flaw::LetsReadersRemove];
        assert_eq!(undetected(&flaws, max_token).await, []);
    }
}

/// Returns the flaws with which a store passes the check.
async fn undetected(flaws: &[Flaw], max_token: Option<u64>) -> Vec<Flaw> {
    let mut passed = Vec::new();
    for &flaw in flaws {
        let store = Flawed { flaw: Some(flaw), max_token, ..Flawed::default() };
        if AssertUnwindSafe(check_fenced_store(&store)).catch_unwind().await.is_ok() {
            passed.push(flaw);
        }
    }
    passed
}
