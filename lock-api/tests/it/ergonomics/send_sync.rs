//! Checks that every public type is `Send` and `Sync`, so that structs which contain one are too.

use std::{collections::BTreeSet, fs, path::Path};

use leasehold::{
    __internal::{Excerpt, Listing, Mutex, Opaque},
    Backoff, BackoffDelays, Capabilities, Capability, Config, ConfigBuilder, Contention,
    ContentionReason, Cursor, Downgrade, DriftAllowance, Effect, Election, Error, ErrorKind,
    Expiring, Extension, FencingToken, FirstLost, Guard, GuardSet, Handover, HealthReport, Holder,
    InScope, Job, JobOutcome, KeyPage, KeyState, KeySummary, Leader, LeaderChanges, Leadership,
    Lease, LeaseId, LeaseInfo, LeaseSet, Limit, ListRequest, ListedKey, LockKey, LockRequest,
    Locker, Loss, Lost, Mode, ReentrantGuard, ReentrantScope, Release, Revoked, Runtime, Semaphore,
    ShutdownReport, Timestamp, Ttl, VirtualClock, WaiterInfo,
    backend::{
        Acquire, AcquireRequest, ExtendRequest, Grant, Line, Lines, Raise, Resume, ResumeRequest,
        RevocationListeners, ServerClock, Standing, TryAcquire,
    },
    fenced::{Admission, Fence, FenceGate, FencedAccess, StaleFence},
    observe::{Metric, MetricKind, MetricUnit, backend::Link},
    runtime::{OsEntropy, SeededEntropy, SystemClock, TokioSpawn},
    wrap::{Prefix, QuorumBackend, Timeout},
};
use leasehold_memory::MemoryBackend;

fn assert_send_sync<T: Send + Sync + Unpin>() {}

/// Checks each type, and returns their names.
macro_rules! assert_all_send_sync {
    ($($checked:ty,)+) => {{
        $(assert_send_sync::<$checked>();)+
        [$(stringify!($checked).split('<').next().unwrap_or_default()),+]
    }};
}

#[test]
fn every_public_type_is_send_and_sync() {
    let checked = BTreeSet::from(assert_all_send_sync![
        Acquire,
        AcquireRequest,
        Admission,
        Backoff,
        BackoffDelays<'_>,
        Capabilities,
        Capability,
        Config,
        ConfigBuilder,
        Contention,
        Cursor,
        Downgrade,
        DriftAllowance,
        Effect,
        Election,
        Error,
        ErrorKind,
        Expiring,
        ExtendRequest,
        Extension,
        Fence,
        FenceGate,
        FencedAccess<Vec<u8>>,
        FencingToken,
        FirstLost,
        Grant,
        HealthReport,
        Guard,
        GuardSet,
        Handover,
        ContentionReason,
        Holder,
        InScope,
        Job,
        JobOutcome<()>,
        KeyPage,
        KeyState,
        KeySummary,
        KeySummary,
        Leader,
        LeaderChanges,
        Leadership,
        Lease,
        LeaseId,
        LeaseInfo,
        LeaseSet,
        Limit,
        Line<'_>,
        Lines,
        Link,
        ListRequest,
        ListedKey,
        Listing,
        LockKey,
        LockRequest,
        Locker,
        Loss,
        Lost,
        Metric,
        MetricKind,
        MetricUnit,
        Mode,
        Mutex<u8>,
        Opaque<u8>,
        OsEntropy,
        Excerpt<u8>,
        Prefix<MemoryBackend>,
        QuorumBackend,
        Raise,
        ReentrantGuard,
        ReentrantScope,
        Release,
        Resume,
        ResumeRequest,
        RevocationListeners,
        Revoked,
        Runtime,
        ServerClock,
        SeededEntropy,
        Semaphore,
        ShutdownReport,
        StaleFence,
        Standing,
        SystemClock,
        Timeout<MemoryBackend>,
        Timestamp,
        TokioSpawn,
        TryAcquire,
        Ttl,
        VirtualClock,
        WaiterInfo,
    ]);

    let mut public = BTreeSet::new();
    collect_public_types(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &mut public);
    let missing: Vec<_> = public.iter().filter(|name| !checked.contains(name.as_str())).collect();
    assert!(public.len() > 60 && missing.is_empty(), "check these too: {missing:?}");
}

/// Collects the types that are declared `pub`. The lint `unreachable_pub` ensures that they are
/// exported.
fn collect_public_types(directory: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_public_types(&path, found);
        } else if !path.ends_with("__private.rs") {
            let source = fs::read_to_string(path).unwrap();
            let declared = source.lines().filter_map(|line| {
                line.strip_prefix("pub struct ").or_else(|| line.strip_prefix("pub enum "))
            });
            let name =
                |rest: &str| rest.split(|c: char| !c.is_alphanumeric()).next().map(str::to_owned);
            found.extend(declared.filter_map(name));
        }
    }
}
