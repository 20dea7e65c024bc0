//! The suite's own test: backends with one flaw each, and every one fails a case of the guarantee
//! it breaks.

use leasehold::{LockBackend, Runtime};
use leasehold_memory::MemoryBackend;
use leasehold_testkit::{
    selftest::broken::{BrokenBackend, Bug},
    suite::{Fixture, Report, Running, Suite},
};

use crate::buggy::wrapped::{Wrapped, WrapperBug};

struct Broken(Bug);

impl Fixture for Broken {
    type Backend = BrokenBackend;

    async fn start(&self) -> Running<BrokenBackend> {
        let (runtime, clock) = Runtime::manual(7);
        Running::on_virtual_time(BrokenBackend::with_bug(self.0, runtime), clock)
    }
}

struct Wrap(Option<WrapperBug>);

impl Fixture for Wrap {
    type Backend = Wrapped;

    async fn start(&self) -> Running<Wrapped> {
        let (memory, clock) = MemoryBackend::manual(7);
        Running::on_virtual_time(Wrapped::new(memory, self.0), clock)
    }
}

#[test]
fn a_backend_without_a_flaw_passes() {
    assert_passes(&Suite::run_all(&Wrap(None)));
}

fn assert_passes(report: &Report) {
    assert!(report.failed.is_empty(), "a false alarm: {report}");
    assert!(report.passed.len() > 50, "a vacuous run: {report}");
}

fn assert_caught<B: LockBackend>(fixture: &impl Fixture<Backend = B>, guarantee: &str) {
    // Only the cases of the broken guarantee: that they notice is what is claimed.
    let report = Suite::run_those(fixture, |name| name.starts_with(guarantee));
    let by: Vec<_> = report.failed.iter().map(|(name, _)| name).collect();
    assert!(!by.is_empty(), "no case of {guarantee} fails: {report}");
}

macro_rules! caught {
    ($make:ident, $flaws:ident: $($test:ident $flaw:ident $guarantee:literal,)*) => {$(
        #[test]
        fn $test() {
            assert_caught(&$make($flaws::$flaw.into()), $guarantee);
        }
    )*};
}

caught! { Broken, Bug:
    release_without_id_check ReleaseWithoutIdCheck "g4",
    release_always_says_released ReleaseClaimsSuccess "g4",
    live_at_its_end LiveAtItsEnd "g1",
    never_expires NeverExpires "g1",
    ttl_rounded_up_to_seconds TtlRoundedUp "g1",
    token_reused_after_release TokenStartsAnew "g2",
    token_kept_over_expiry TokenKeptOverExpiry "g2",
    extend_resurrects ExtendRevivesExpired "g3",
    extend_without_id_check ExtendWithoutIdCheck "g4",
    extend_shortens ExtendShortens "g3",
    extend_has_no_effect ExtendWithoutEffect "g3",
    repeat_is_held RepeatIsHeld "g8",
    repeat_gets_a_new_token RepeatGetsNewToken "g8",
    repeat_shortens RepeatShortens "g8",
    repeat_does_not_refresh RepeatDoesNotRefresh "g8",
    released_id_is_granted_again TombstoneMissing "g5",
    overtaken_acquire_is_granted UnknownIdNotBuried "g5",
    wait_never_looks_again LostWakeUp "g7",
    wait_forgets_its_deadline DeadlineOverslept "g8",
    timed_out_wait_takes_the_key TimedOutWaiterIsGranted "g5",
    dropped_wait_goes_on DroppedWaiterIsGranted "g5",
    ended_lease_is_shown InspectShowsEnded "g1",
    minimum_hold_ignored MinHoldIgnored "g1",
    permits_count_as_one LimitCountsLeases "g1",
    only_the_first_of_several_keys OnlyFirstKeyChecked "g1",
    waiters_hidden InspectHidesWaiters "g6",
    several_keys_one_by_one PartialGrantStays "g1",
}

caught! { Wrap, WrapperBug:
    release_of_an_ended_lease_succeeds ReleaseOfAnEndedLease "g4",
    dead_before_its_end ExpiresEarly "g1",
    ttl_rounded_down_to_milliseconds TtlRoundedToMilliseconds "g1",
    grants_beside_a_live_lease GrantsHeldKey "g1",
    held_try_takes_over HeldTryTakesOver "g1",
    keys_fold_case KeysFoldCase "g1",
    keys_are_trimmed KeysAreTrimmed "g1",
    keys_cut_to_255_bytes KeysCutTo255Bytes "g1",
    token_shown_is_another InspectShowsWrongToken "g2",
    extend_creates ExtendCreates "g3",
    extend_renews_age ExtendRenewsAge "g2",
    since_after_the_grant SinceAfterTheGrant "g3",
    free_key_times_out_after_the_deadline FreeKeyTimesOut "g7",
    wait_ends_too_soon WaitEndsTooSoon "g8",
    an_endless_wait_overflows EndlessWaitOverflows "g7",
    held_hides_the_holder HeldHidesTheHolder "g8",
    retry_after_too_late RetryAfterTooLate "g8",
    shared_requests_are_not_refused SharedNotDeclared "g8",
    claims_administration ClaimsAdministration "g8_what_is_declared",
    a_batch_only_answers_after_100 BatchPretendsAfter100 "g3_a_large",
    a_batch_only_answers_after_1000 BatchPretendsAfter1000 "g3_a_large",
    inspect_shows_128_leases InspectShows128Leases "g1_the_last_of_many",
    a_revocation_takes_a_prefix RevokeTakesAPrefix "g8_generated",
    a_listing_takes_an_underscore_for_anything ListUnderscoreIsWildcard "g8_a_prefix",
    only_64_ids_are_remembered Remembers64Ids "g5_the_first_of_many",
    ids_are_remembered_for_a_second RemembersIdsForASecond "g5_an_id_stays",
    tokens_begin_again_after_a_day TokensBeginAgainAfterADay "g2",
    a_wait_ends_after_five_minutes WaitEndsAfterFiveMinutes "g6_waiters_keep",
    a_refused_try_renews_the_lease HeldTryRenews "g8_generated",
    labels_are_cut_at_a_colon LabelsCutAtAColon "g8_generated",
    a_dropped_reading_answers_the_next CancelledInspectLeavesResponse "g8_generated",
    queue_that_polls QueuePolls "g6",
    revocation_does_nothing RevokeDoesNothing "g1",
    a_listing_stops_after_a_page ListStopsAfterAPage "g8",
    a_listing_ignores_the_prefix ListIgnoresThePrefix "g8",
    a_listing_takes_a_star_for_anything ListStarIsWildcard "g8",
    a_listing_forgets_the_waiters ListForgetsWaiters "g8",
    batch_answers_backwards BatchResultsReversed "g4",
    batch_stops_at_the_first_loss BatchStopsAtALoss "g4",
    limit_ignored LimitIgnored "g1",
    readers_exclude_each_other ReadersExcludeEachOther "g1",
    inspect_shows_released_as_held ReleasedShownAsHeld "g1",
    batch_not_declared BatchNotDeclared "g8",
    long_ttls_cut_to_32_bits LongTtlsCutTo32Bits "g1",
    nobody_behind_a_timed_out_waiter TimeoutStrandsLaterWaiters "g7",
    a_second_release_makes_room SecondReleaseMakesRoom "g1",
    the_same_holder_gets_in SameHolderIsGranted "g1",
    the_same_process_gets_in SameProcessIsGranted "g1",
    a_queue_read_by_the_page QueueReadByThePage "g6",
    a_batch_cut_at_100 BatchCutAt100 "g3",
}

#[test]
fn a_case_that_does_not_apply_has_not_passed() {
    let needs_more = |name: &str| name.contains("restart") || name.contains("resume");
    let report = Suite::run_those(&Wrap(None), needs_more);
    assert!(report.passed.is_empty() && report.failed.is_empty(), "{:?}", report.passed);
}
