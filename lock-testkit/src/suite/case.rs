//! [`Case`], and the table that maps each case's name to its code.

use futures::future::BoxFuture;
use leasehold::Capability;

use super::{cases, spec, trial::Trial};

/// A conformance test for one requirement of [`LockBackend`](leasehold::LockBackend).
#[derive(Clone, Copy)]
pub struct Case {
    name: &'static str,
    needs: &'static [Capability],
    run: fn(&Trial) -> BoxFuture<'_, ()>,
}

impl Case {
    /// Returns all cases, grouped by subject.
    #[must_use]
    pub const fn all() -> &'static [Self] {
        CASES
    }

    /// Looks up a case by its [name](Self::name).
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        CASES.iter().find(|case| case.name == name)
    }

    /// Returns the name of the case, such as `g1_a_released_key_is_free`.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the guarantee that the case tests, from `G1` to `G8`.
    #[must_use]
    pub fn guarantee(&self) -> String {
        self.name.chars().take(2).collect::<String>().to_uppercase()
    }

    /// Returns the capabilities that a backend needs for this case.
    #[must_use]
    pub const fn needs(&self) -> &'static [Capability] {
        self.needs
    }

    /// Returns whether the case [restarts the server](super::Running::with_restart),
    /// and therefore needs a dedicated one.
    #[must_use]
    pub fn restarts(&self) -> bool {
        self.name.contains("restart")
    }

    pub(crate) async fn run(&self, trial: &Trial) {
        (self.run)(trial).await;
    }
}

impl std::fmt::Debug for Case {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Case")
            .field("name", &self.name)
            .field("needs", &self.needs)
            .finish_non_exhaustive()
    }
}

/// Maps a capability's name in the case list to its value.
macro_rules! capability {
    (queue) => {
        Capability::Queue
    };
    (shared) => {
        Capability::Shared
    };
    (several_keys) => {
        Capability::SeveralKeys
    };
    (min_hold) => {
        Capability::MinHold
    };
    (admin) => {
        Capability::Admin
    };
    (batch) => {
        Capability::Batch
    };
    (downgrade) => {
        Capability::Downgrade
    };
}

/// Expands to the future that runs a case. The `spec` family consists of test vectors, and every
/// other family is a module of `cases`.
macro_rules! run {
    (spec $case:ident $trial:ident) => {
        spec::run_vectors($trial, stringify!($case))
    };
    ($family:ident $case:ident $trial:ident) => {
        cases::$family::$case($trial)
    };
}

macro_rules! table {
    ({} $($family:ident::$case:ident [$($needs:ident)*],)*) => {
        &[$(Case {
            name: stringify!($case),
            needs: &[$(capability!($needs)),*],
            run: |trial| Box::pin(run!($family $case trial)),
        }),*]
    };
}

const CASES: &[Case] = crate::__pass_conformance_cases_to! { [table] {} };
