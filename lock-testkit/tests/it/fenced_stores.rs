//! Tests that `check_fenced_store` catches a violation of each guarantee.

use std::{collections::HashMap, panic::AssertUnwindSafe, sync::Mutex};

use futures::FutureExt as _;
use leasehold::{
    Error, FencingToken, LeaseId, Result, async_trait,
    fenced::{Admission, Fence, FenceGate, FencedAccess, FencedStore, StaleFence, checked_name},
};
use leasehold_testkit::suite::check_fenced_store;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StoreBug {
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

const BUGS: [StoreBug; 13] = [
    StoreBug::ReadsUnfenced,
    StoreBug::ComparesTokensAlone,
    StoreBug::ForgetsWithTheValue,
    StoreBug::KeepsReadersApart,
    StoreBug::LetsReadersWrite,
    StoreBug::HasOneFenceForAll,
    StoreBug::TakesAnyName,
    StoreBug::NeverOverwrites,
    StoreBug::ComparesTokensAsText,
    StoreBug::Keeps32Bits,
    StoreBug::Keeps32BitsOfReaders,
    StoreBug::Keeps14Digits,
    StoreBug::LetsReadersRemove,
];

#[derive(Debug, Default)]
struct BuggyStore {
    bug: Option<StoreBug>,
    /// Larger tokens are rejected with an error.
    max_token: Option<u64>,
    gates: Mutex<HashMap<String, FenceGate>>,
    /// The original token for each sort key.
    tokens: Mutex<HashMap<FencingToken, FencingToken>>,
    values: Mutex<HashMap<String, Vec<u8>>>,
}

impl BuggyStore {
    fn has(&self, bug: StoreBug) -> bool {
        self.bug == Some(bug)
    }

    fn admit(&self, name: &str, mut fence: Fence) -> Result<Admission> {
        if !self.has(StoreBug::TakesAnyName) {
            checked_name(name)?;
        }

        if self.has(StoreBug::ComparesTokensAlone) {
            fence.owner = LeaseId::from_bytes([0; 16]);
        }
        fence.shared &= !self.has(StoreBug::KeepsReadersApart);
        let name = if self.has(StoreBug::HasOneFenceForAll) { "all" } else { name };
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
        let key = match self.bug {
            Some(StoreBug::ComparesTokensAsText) => format!("{token:0<16}").parse().unwrap(),
            Some(StoreBug::Keeps32Bits) => token % (1 << 32),
            Some(StoreBug::Keeps32BitsOfReaders) if fence.shared => token % (1 << 32),
            Some(StoreBug::Keeps14Digits) => {
                token - token % 10_u64.pow(token.ilog10().saturating_sub(13))
            }
            _ => token,
        };
        FencingToken::new(key).unwrap()
    }

    fn write_fence(&self, fence: Fence) -> Result<Fence> {
        if self.has(StoreBug::LetsReadersWrite) { Ok(fence) } else { fence.for_writing() }
    }
}

#[async_trait]
impl FencedStore for BuggyStore {
    async fn read(&self, name: &str, fence: Fence) -> Result<FencedAccess<Option<Vec<u8>>>> {
        let before = self.gates.lock().unwrap().get(name).copied();
        if let Admission::Refused(stale) = self.admit(name, fence)? {
            return Ok(FencedAccess::Stale(stale));
        }

        if let Some(before) = before.filter(|_| self.has(StoreBug::ReadsUnfenced)) {
            self.gates.lock().unwrap().insert(name.to_owned(), before);
        }
        Ok(FencedAccess::Done(self.values.lock().unwrap().get(name).cloned()))
    }

    async fn write(&self, name: &str, fence: Fence, value: &[u8]) -> Result<FencedAccess<()>> {
        if let Admission::Refused(stale) = self.admit(name, self.write_fence(fence)?)? {
            return Ok(FencedAccess::Stale(stale));
        }

        let mut values = self.values.lock().unwrap();
        if !(self.has(StoreBug::NeverOverwrites) && values.contains_key(name)) {
            values.insert(name.to_owned(), value.to_vec());
        }
        Ok(FencedAccess::Done(()))
    }

    async fn remove(&self, name: &str, fence: Fence) -> Result<FencedAccess<()>> {
        let fence =
            if self.has(StoreBug::LetsReadersRemove) { fence } else { self.write_fence(fence)? };
        if let Admission::Refused(stale) = self.admit(name, fence)? {
            return Ok(FencedAccess::Stale(stale));
        }

        if self.has(StoreBug::ForgetsWithTheValue) {
            self.gates.lock().unwrap().remove(name);
        }
        self.values.lock().unwrap().remove(name);
        Ok(FencedAccess::Done(()))
    }
}

#[tokio::test]
async fn check_fenced_store_catches_each_bug_and_passes_correct_store() {
    check_fenced_store(&BuggyStore::default()).await;
    assert_eq!(undetected(&BUGS, None).await, []);
}

#[tokio::test]
async fn a_store_may_reject_large_tokens_and_is_still_checked() {
    for max_token in [1_000, u64::from(u32::MAX), 1 << 40].map(Some) {
        check_fenced_store(&BuggyStore { max_token, ..BuggyStore::default() }).await;

        let bugs = [
            StoreBug::NeverOverwrites,
            StoreBug::ComparesTokensAsText,
            StoreBug::LetsReadersRemove,
        ];
        assert_eq!(undetected(&bugs, max_token).await, []);
    }
}

/// Returns the bugs with which a store still passes the check.
async fn undetected(bugs: &[StoreBug], max_token: Option<u64>) -> Vec<StoreBug> {
    let mut passed = Vec::new();
    for &bug in bugs {
        let store = BuggyStore { bug: Some(bug), max_token, ..BuggyStore::default() };
        if AssertUnwindSafe(check_fenced_store(&store)).catch_unwind().await.is_ok() {
            passed.push(bug);
        }
    }
    passed
}
