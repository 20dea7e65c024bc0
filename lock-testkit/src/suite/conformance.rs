//! The `conformance!` macro, which generates a test for each case of the suite.

/// Generates a `#[test]` function for each [`Case`](crate::suite::Case) of the conformance suite.
///
/// The first argument is an expression for the [`Fixture`](crate::suite::Fixture) that starts your
/// backend. Each test evaluates it once, and is named after its case.
///
/// In `without`, list each capability that your backend does not declare in its
/// [`Capabilities`](leasehold::Capabilities), with a reason. Cases that need one of them become
/// ignored tests that show the reason. The names are `queue`, `shared`, `several_keys`, `min_hold`,
/// `admin`, `batch` and `downgrade`. An additional test,
/// `the_without_list_is_exactly_what_the_backend_lacks`, verifies the list.
///
/// # Examples
///
/// ```
/// # mod conformance {
/// # use leasehold_testkit::suite::{Fixture, Running};
/// # use leasehold_testkit::mock::MockLockBackend;
/// # struct MyFixture;
/// # impl Fixture for MyFixture {
/// #     type Backend = MockLockBackend;
/// #     async fn start(&self) -> Running<MockLockBackend> { unreachable!() }
/// # }
/// leasehold_testkit::conformance!(MyFixture, without = [
///     queue: "waits by polling",
///     min_hold: "leases have no minimum hold",
/// ]);
/// # }
/// ```
///
/// To test with several fixtures, give each a module. These two test one backend as an `Arc<T>` and
/// as an `Arc<dyn LockBackend>`:
///
/// ```
/// # use leasehold_testkit::suite::{Erased, Fixture, InArc, Running};
/// # use leasehold_testkit::mock::MockLockBackend;
/// # struct MyFixture;
/// # impl Fixture for MyFixture {
/// #     type Backend = MockLockBackend;
/// #     async fn start(&self) -> Running<MockLockBackend> { unreachable!() }
/// # }
/// leasehold_testkit::conformance! {
///     mod in_arc: InArc(MyFixture),
///     mod erased: Erased(MyFixture),
///     without = [queue: "waits by polling"],
/// }
/// # fn main() {}
/// ```
#[macro_export]
macro_rules! conformance {
    ($(mod $module:ident: $fixture:expr),+ $(,)?) => {
        $crate::conformance! { $(mod $module: $fixture,)+ without = [] }
    };
    ($(mod $module:ident: $fixture:expr,)+ without = $without:tt $(,)?) => {$(
        mod $module {
            use super::*;

            $crate::conformance!($fixture, without = $without);
        }
    )+};
    ($fixture:expr $(,)?) => {
        $crate::conformance!($fixture, without = []);
    };
    ($fixture:expr, without = [$($capability:ident: $why:literal),* $(,)?] $(,)?) => {
        #[test]
        fn the_without_list_is_exactly_what_the_backend_lacks() {
            $crate::suite::check_without(&$fixture, &[$(stringify!($capability)),*]);
        }

        $crate::__sort_without_list! {
            [$($capability $why)*] {$fixture} [] [] [] [] [] [] []
        }
    };
}

/// Sorts the `without` list into fixed slots, where `__conformance_test!` looks up the reasons.
///
/// Each slot is `["reason"]`, or `[]` if the capability is not listed. The slots are `$q` (queue),
/// `$s` (shared), `$k` (several keys), `$m` (minimum hold), `$a` (admin), `$b` (batch) and `$d`
/// (downgrade). `$f` is the fixture.
#[doc(hidden)]
#[macro_export]
macro_rules! __sort_without_list {
    ([queue $why:literal $($more:tt)*] $f:tt [] $s:tt $k:tt $m:tt $a:tt $b:tt $d:tt) => {
        $crate::__sort_without_list! { [$($more)*] $f [$why] $s $k $m $a $b $d }
    };
    ([shared $why:literal $($more:tt)*] $f:tt $q:tt [] $k:tt $m:tt $a:tt $b:tt $d:tt) => {
        $crate::__sort_without_list! { [$($more)*] $f $q [$why] $k $m $a $b $d }
    };
    ([several_keys $why:literal $($more:tt)*] $f:tt $q:tt $s:tt [] $m:tt $a:tt $b:tt $d:tt) => {
        $crate::__sort_without_list! { [$($more)*] $f $q $s [$why] $m $a $b $d }
    };
    ([min_hold $why:literal $($more:tt)*] $f:tt $q:tt $s:tt $k:tt [] $a:tt $b:tt $d:tt) => {
        $crate::__sort_without_list! { [$($more)*] $f $q $s $k [$why] $a $b $d }
    };
    ([admin $why:literal $($more:tt)*] $f:tt $q:tt $s:tt $k:tt $m:tt [] $b:tt $d:tt) => {
        $crate::__sort_without_list! { [$($more)*] $f $q $s $k $m [$why] $b $d }
    };
    ([batch $why:literal $($more:tt)*] $f:tt $q:tt $s:tt $k:tt $m:tt $a:tt [] $d:tt) => {
        $crate::__sort_without_list! { [$($more)*] $f $q $s $k $m $a [$why] $d }
    };
    ([downgrade $why:literal $($more:tt)*] $f:tt $q:tt $s:tt $k:tt $m:tt $a:tt $b:tt []) => {
        $crate::__sort_without_list! { [$($more)*] $f $q $s $k $m $a $b [$why] }
    };
    // The whole list is sorted.
    ([] $f:tt $q:tt $s:tt $k:tt $m:tt $a:tt $b:tt $d:tt) => {
        $crate::__pass_conformance_cases_to! {
            [$crate::__conformance_tests] { $f [$q $s $k $m $a $b $d] }
        }
    };
    // The next name matches none of the rules above.
    ([$unknown:ident $($more:tt)*] $($rest:tt)*) => {
        compile_error!(concat!(
            "`", stringify!($unknown), "` is given twice, or is not a capability. ",
            "The capabilities are: queue, shared, several_keys, min_hold, admin, batch, downgrade"
        ));
    };
}

/// Generates a test for each case. `$needs` lists the capabilities that the case requires, and
/// `$without` is the sorted `without` list.
#[doc(hidden)]
#[macro_export]
macro_rules! __conformance_tests {
    ({ $f:tt $without:tt } $($family:ident::$case:ident $needs:tt,)*) => {
        $($crate::__conformance_test! { $case $needs $f $without })*
    };
}

/// Generates the test for one case, which is ignored if it needs a capability in `without`.
///
/// The macro consumes the required capabilities one at a time. For each, it calls itself with
/// `@reason` and that capability's slot in the sorted list.
#[doc(hidden)]
#[macro_export]
macro_rules! __conformance_test {
    // The backend has everything that the case needs.
    ($case:ident [] {$fixture:expr} $without:tt) => {
        #[test]
        fn $case() {
            $crate::suite::run_case(&$fixture, stringify!($case));
        }
    };
    ($case:ident [queue $($needs:ident)*] $f:tt [$q:tt $s:tt $k:tt $m:tt $a:tt $b:tt $d:tt]) => {
        $crate::__conformance_test! { @reason $q $case [$($needs)*] $f [$q $s $k $m $a $b $d] }
    };
    ($case:ident [shared $($needs:ident)*] $f:tt [$q:tt $s:tt $k:tt $m:tt $a:tt $b:tt $d:tt]) => {
        $crate::__conformance_test! { @reason $s $case [$($needs)*] $f [$q $s $k $m $a $b $d] }
    };
    ($case:ident [several_keys $($needs:ident)*] $f:tt [$q:tt $s:tt $k:tt $m:tt $a:tt $b:tt $d:tt]) => {
        $crate::__conformance_test! { @reason $k $case [$($needs)*] $f [$q $s $k $m $a $b $d] }
    };
    ($case:ident [min_hold $($needs:ident)*] $f:tt [$q:tt $s:tt $k:tt $m:tt $a:tt $b:tt $d:tt]) => {
        $crate::__conformance_test! { @reason $m $case [$($needs)*] $f [$q $s $k $m $a $b $d] }
    };
    ($case:ident [admin $($needs:ident)*] $f:tt [$q:tt $s:tt $k:tt $m:tt $a:tt $b:tt $d:tt]) => {
        $crate::__conformance_test! { @reason $a $case [$($needs)*] $f [$q $s $k $m $a $b $d] }
    };
    ($case:ident [batch $($needs:ident)*] $f:tt [$q:tt $s:tt $k:tt $m:tt $a:tt $b:tt $d:tt]) => {
        $crate::__conformance_test! { @reason $b $case [$($needs)*] $f [$q $s $k $m $a $b $d] }
    };
    ($case:ident [downgrade $($needs:ident)*] $f:tt [$q:tt $s:tt $k:tt $m:tt $a:tt $b:tt $d:tt]) => {
        $crate::__conformance_test! { @reason $d $case [$($needs)*] $f [$q $s $k $m $a $b $d] }
    };
    // The backend has this capability, so continue with the next one.
    (@reason [] $case:ident $needs:tt $f:tt $without:tt) => {
        $crate::__conformance_test! { $case $needs $f $without }
    };
    // The backend lacks this capability.
    (@reason [$why:literal] $case:ident $needs:tt {$fixture:expr} $without:tt) => {
        #[test]
        #[ignore = $why]
        fn $case() {
            $crate::suite::run_case(&$fixture, stringify!($case));
        }
    };
}
