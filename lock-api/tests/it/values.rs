//! Tests the value types: constructors reject invalid input and name the field and its bound, and
//! no value prints a secret.

use std::time::Duration;

use leasehold::{
    Contention, ContentionReason, Effect, Error, ErrorKind, FencingToken, Holder, IntoLockKey,
    LeaseId, LeaseInfo, Limit, LockKey, Mode, Result, Runtime, Timestamp, Ttl,
    backend::AcquireRequest,
};

pub(crate) const ERROR_KINDS: [ErrorKind; 12] = [
    ErrorKind::Contended,
    ErrorKind::LeaseLost,
    ErrorKind::Unavailable,
    ErrorKind::Denied,
    ErrorKind::Foreign,
    ErrorKind::IdReused,
    ErrorKind::LimitMismatch,
    ErrorKind::FenceRegressed,
    ErrorKind::Invalid,
    ErrorKind::Unsupported,
    ErrorKind::Closed,
    ErrorKind::Internal,
];

const ID: LeaseId =
    LeaseId::from_bytes(0xabcd_ef01_2345_6789_abcd_ef01_2345_6789_u128.to_be_bytes());

#[track_caller]
fn assert_invalid<T: std::fmt::Debug>(result: Result<T>, expected: &str) {
    let error = result.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Invalid, Effect::None));
    assert!(!error.is_retryable());
    assert_eq!(error.to_string(), expected);
}

fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

fn request() -> AcquireRequest {
    AcquireRequest::new(key("k"), ID, Ttl::new(Duration::from_secs(10)).unwrap())
}

#[test]
fn out_of_range_ttl_is_rejected() {
    assert_invalid(Ttl::new(Duration::ZERO), "invalid ttl: must be at least 1ms, value=`0ns`");
    let short = Duration::from_nanos(999_999);
    assert_invalid(Ttl::new(short), "invalid ttl: must be at least 1ms, value=`999.999µs`");

    let long = Ttl::MAX.get() + Duration::from_nanos(1);
    let expected = "invalid ttl: must be at most 30 days, value=`2592000.000000001s`";
    assert_invalid(Ttl::new(long), expected);
    assert_eq!(Ttl::try_from(Duration::MAX).unwrap_err().kind(), ErrorKind::Invalid);

    assert_eq!(Ttl::new(Duration::from_millis(1)).unwrap(), Ttl::MIN);
    assert_eq!(Ttl::new(Ttl::MAX.get()).unwrap(), Ttl::MAX);
}

#[test]
fn ttl_is_rounded_up_to_a_microsecond() {
    let ttl = Ttl::new(Duration::from_nanos(1_000_001)).unwrap();
    assert_eq!((ttl.get(), ttl.as_micros()), (Duration::from_micros(1_001), 1_001));

    let whole = Duration::from_micros(1_234_567);
    assert_eq!(Ttl::new(whole).unwrap().get(), whole);
}

#[test]
fn empty_long_or_control_character_key_is_rejected() {
    assert_invalid(LockKey::new(""), "invalid key: must be at least 1 byte, value=`\"\"`");

    let expected = "invalid key: must be at most 512 bytes, value=`513 bytes`";
    assert_invalid(LockKey::new("x".repeat(513)), expected);
    assert_invalid("é".repeat(257).into_lock_key(), &expected.replace("513", "514"));

    for character in ['\0', '\n', '\r', '\t', '\u{1b}', '\u{7f}', '\u{85}'] {
        let expected = format!(
            "invalid key: must be free of control characters, value=`{character:?} at byte 1`"
        );
        assert_invalid(LockKey::new(format!("a{character}b")), &expected);
    }
}

#[test]
fn unusual_keys_are_accepted_unchanged() {
    for name in
        ["{", "}x", "{}z}", "*?[]\\", ":f", "%7B", " ", "日本", "e\u{301}", &"x".repeat(512)]
    {
        assert_eq!(key(name).as_str(), name);
        assert_eq!(name.parse::<LockKey>().unwrap(), key(name));
    }

    // Keys are not normalized.
    assert_ne!(key("é"), key("e\u{301}"));
}

#[test]
fn prefixed_validates_the_whole_key() {
    assert_eq!(key("b").prefixed("a:").unwrap(), key("a:b"));
    let long = "x".repeat(512);
    assert_eq!(key("b").prefixed(&long).unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(key("b").prefixed("\n").unwrap_err().kind(), ErrorKind::Invalid);
}

#[test]
fn invalid_permits_or_limit_is_rejected() {
    let limit = Limit::new(3).unwrap();
    let shared = |permits| request().with_mode(Mode::Shared { limit }, permits);
    assert_invalid(shared(0), "invalid permits: must be at least 1, value=`0`");
    assert_invalid(shared(4), "invalid permits: must be at most the limit of 3, value=`4`");
    assert_eq!(shared(3).unwrap().permits(), 3);

    assert_invalid(
        request().with_mode(Mode::Exclusive, 2),
        "invalid permits: must be 1 for an exclusive lease, value=`2`",
    );

    assert_invalid(
        request().with_mode(Mode::READ, 0),
        "invalid permits: must be at least 1, value=`0`",
    );
    assert!(request().with_mode(Mode::READ, u32::MAX).is_ok());

    assert_invalid(Limit::new(0), "invalid limit: must be at least 1, value=`0`");
}

#[test]
fn min_hold_may_exceed_the_ttl_up_to_30_days() {
    let month = Ttl::MAX.get();
    let expected = "invalid min_hold: must be at most 30 days, value=`2592000.000000001s`";
    assert_invalid(request().with_min_hold(month + Duration::from_nanos(1)), expected);
    assert_eq!(request().with_min_hold(Duration::MAX).unwrap_err().kind(), ErrorKind::Invalid);

    assert_eq!(request().with_min_hold(month).unwrap().min_hold(), Some(month));
    assert_eq!(request().with_min_hold(Duration::ZERO).unwrap().min_hold(), None);
}

#[test]
fn for_keys_sorts_deduplicates_and_limits_keys() {
    let for_keys =
        |names: &[&str]| AcquireRequest::for_keys(names.iter().map(|name| key(name)), ID, Ttl::MIN);
    assert_invalid(for_keys(&[]), "invalid keys: must be at least 1, value=`0`");

    let request = for_keys(&["b", "a", "b"]).unwrap();
    assert_eq!(request.keys(), [key("a"), key("b")]);
    assert_eq!(request.key(), &key("a"));

    let many = |count: usize| {
        let keys = (0..count).map(|number| key(&number.to_string()));
        AcquireRequest::for_keys(keys, ID, Ttl::MIN)
    };
    assert_eq!(many(64).unwrap().keys().len(), 64);
    assert_invalid(many(65), "invalid keys: must be at most 64, value=`65`");
}

#[test]
fn map_keys_preserves_the_other_fields() {
    let limit = Limit::new(3).unwrap();
    let request = AcquireRequest::for_keys([key("a"), key("b")], ID, request().ttl()).unwrap();
    let request = request.with_mode(Mode::Shared { limit }, 2).unwrap();
    let request = request.with_min_hold(Duration::from_secs(1)).unwrap();
    let request = request.with_holder(Holder::new("me").unwrap());

    let renamed = request.map_keys(|key| key.prefixed("t:")).unwrap();
    assert_eq!(renamed.keys(), [key("t:a"), key("t:b")]);
    assert_eq!(renamed.map_keys(|key| LockKey::new(&key.as_str()[2..])).unwrap(), request);
    assert!(request.map_keys(|key| key.prefixed("\n")).is_err());
}

#[test]
fn invalid_holder_label_or_host_is_rejected() {
    assert_invalid(Holder::new(""), "invalid label: must be at least 1 byte, value=`\"\"`");

    let expected = "invalid host: must be at most 256 bytes, value=`257 bytes`";
    assert_invalid(Holder::anonymous().with_host("x".repeat(257)), expected);

    let expected = "invalid label: must be free of control characters, value=`'\\t' at byte 1`";
    assert_invalid(Holder::new("a\tb"), expected);
}

#[test]
fn holder_round_trips_through_encode() {
    let named = Holder::new("worker \"7\" | 日本").unwrap();
    for holder in [
        Holder::anonymous(),
        named.clone(),
        named.clone().with_pid(u32::MAX),
        Holder::anonymous().with_host("h").unwrap().with_pid(0),
        named.with_host("web-1").unwrap().with_pid(42),
        Holder::foreign(""),
        Holder::foreign("5f2a").with_pid(7),
    ] {
        assert_eq!(Holder::decode(&holder.encode()), holder);
    }

    for malformed in ["", "\t", "a\tb\tc\td", "\t\t-1", "\n\t\u{0}\tx"] {
        let holder = Holder::decode(malformed);
        assert_eq!(holder.pid(), None, "{malformed:?}");
        assert_eq!(Holder::decode(&holder.encode()), holder, "{malformed:?}");
    }

    assert_eq!(Holder::anonymous().to_string(), "anonymous");
}

#[test]
fn foreign_holder_is_marked_and_its_lease_details_are_unknown() {
    let holder = Holder::foreign("5f2a");
    assert!(holder.is_foreign() && !Holder::new("5f2a").unwrap().is_foreign());
    assert_eq!(holder.to_string(), "another client (5f2a)");
    assert_eq!(Holder::foreign("\0").to_string(), "another client");

    let endless = LeaseInfo::foreign(holder.clone(), None);
    assert_eq!((endless.known_token(), endless.known_age()), (None, None));
    assert_eq!(endless.known_remaining(), None);
    let second = Duration::from_secs(1);
    assert_eq!(LeaseInfo::foreign(holder, Some(second)).known_remaining(), Some(second));

    let token = FencingToken::new(7).unwrap();
    let own =
        LeaseInfo { holder: Holder::anonymous(), token, remaining: Ttl::MAX.get(), ..endless };
    assert_eq!((own.known_token(), own.known_age()), (Some(token), Some(Duration::ZERO)));
    assert_eq!(own.known_remaining(), Some(Ttl::MAX.get()));
}

#[test]
fn from_hex_accepts_only_the_output_of_expose_hex() {
    let hex = ID.expose_hex();
    assert_eq!(hex, "abcdef0123456789abcdef0123456789");
    assert_eq!(LeaseId::from_hex(&hex), Some(ID));
    assert_eq!(LeaseId::from_bytes(ID.expose_bytes()), ID);

    for not_an_id in [
        "",
        &hex[1..],
        &format!("{hex}0"),
        &hex.replace('1', "g"),
        &hex.to_uppercase(),
        &"+f".repeat(16),
        &" f".repeat(16),
        &"é".repeat(16),
    ] {
        assert_eq!(LeaseId::from_hex(not_an_id), None, "{not_an_id}");
    }
}

#[test]
fn lease_id_is_never_printed_in_full() {
    let secret = ID.expose_hex();
    let held = Contention::because(ContentionReason::Lease);
    let error = Error::new(ErrorKind::IdReused, Effect::None, "x").with_held(held);

    for printed in [
        ID.to_string(),
        format!("{ID:?}"),
        format!("{ID:#?}"),
        format!("{:?}", request()),
        format!("{error:?} {error}"),
    ] {
        assert!(!printed.contains(&secret[8..16]), "{printed}");
    }
    assert_eq!(ID.to_string(), format!("{}…", &secret[..8]));
}

#[test]
fn lease_ids_are_distinct_and_determined_by_the_seed() {
    let generate = |seed| {
        let (runtime, _clock) = Runtime::manual(seed);
        [runtime.lease_id(), runtime.lease_id()]
    };

    assert_eq!(generate(1), generate(1));
    assert_ne!(generate(1)[0], generate(1)[1]);
    assert_ne!(generate(1), generate(2));
}

#[test]
fn fencing_token_is_nonzero_and_ordered_numerically() {
    assert_eq!(FencingToken::new(0), None);

    let [small, large] = [1, u64::MAX].map(|number| FencingToken::new(number).unwrap());
    assert!(small < large);
    assert_eq!((large.get(), large.to_string()), (u64::MAX, u64::MAX.to_string()));
}

#[test]
fn timestamp_arithmetic_saturates() {
    let end = Timestamp::ORIGIN + Duration::MAX;
    assert_eq!(end, Timestamp::MAX);
    assert_eq!(end + Duration::from_nanos(1), Timestamp::MAX);
    assert_eq!(Timestamp::ORIGIN.since(end), Duration::ZERO);
    assert_eq!(Timestamp::from_nanos(5).before(Duration::from_secs(1)), Timestamp::ORIGIN);
}

#[test]
fn error_displays_its_fields_but_not_its_source() {
    let held = Contention {
        reason: ContentionReason::Queue,
        retry_after: Some(Duration::from_millis(5)),
        holders: vec![Holder::new("me").unwrap()],
        held_for: Some(Duration::from_secs(90)),
    };
    let error = Error::new(ErrorKind::Unavailable, Effect::Unknown, "the server said no")
        .with_code("OOM")
        .with_operation("acquire")
        .with_key(&key("k"))
        .with_held(held)
        .with_source("the cause");

    let expected = "the server said no, code=`OOM`, operation=`acquire`, key=`k`, reason=`queue`, \
                held_by=`me`, held_for=`90s`, retry_after=`5ms`, effect=`unknown`";
    assert_eq!(error.to_string(), expected);
    assert_eq!(std::error::Error::source(&error).unwrap().to_string(), "the cause");
    assert_eq!(error.retry_after(), Some(Duration::from_millis(5)));
    assert!(format!("{error:?}").contains("the cause"));
}

#[test]
fn only_contended_and_unavailable_are_retryable() {
    let retryable = [ErrorKind::Contended, ErrorKind::Unavailable];
    for kind in ERROR_KINDS {
        assert_eq!(kind.is_retryable(), retryable.contains(&kind), "{kind:?}");
        assert!(kind.name().chars().all(|letter| letter.is_ascii_lowercase() || letter == '_'));
    }
}
