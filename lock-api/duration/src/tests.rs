//! Tests the spellings that settings and serialized values of earlier releases may contain.

use super::*;

#[test]
fn parse_accepts_every_spelling_of_each_unit() {
    for (spellings, unit) in [
        ("ns nsec nanos", Duration::from_nanos(1)),
        ("us µs usec", Duration::from_micros(1)),
        ("ms msec millis", Duration::from_millis(1)),
        ("s sec secs second seconds", Duration::from_secs(1)),
        ("m min mins minute minutes", Duration::from_mins(1)),
        ("h hr hrs hour hours", Duration::from_hours(1)),
        ("d day days", Duration::from_hours(24)),
        ("w wk wks week weeks", Duration::from_hours(168)),
        ("M month months", Duration::from_secs(2_630_016)),
        ("y yr yrs year years", Duration::from_secs(31_557_600)),
    ] {
        for spelling in spellings.split(' ') {
            assert_eq!(parse(&format!("3{spelling}")), Ok(unit * 3), "{spelling}");
        }
    }
}

#[test]
fn parse_adds_terms_and_fractions() {
    for (text, millis) in [
        ("0", 0),
        ("1m30s", 90_000),
        (" 30 s\t1m\n", 90_000),
        ("1s 1s", 2_000),
        ("1 000 ms", 1_000),
        ("007s", 7_000),
        ("1.5s", 1_500),
        ("0.0250s", 25),
        ("0.25h 0.5m", 930_000),
        ("0.0001h", 360),
    ] {
        assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text:?}");
    }
}

#[test]
fn parse_names_the_reason_for_a_refusal() {
    let no_number = ["", " ", "s", "-5s", "+5s", ".5s", "1.s", "1.2.3s", "1,5s", "1m s", "1m,5s"];
    let no_unit = ["30", "00", "1m 30", "30 apples", "1S", "1e3s"];
    let out_of_range = [
        "0.5ns",
        "1.0000000001s",
        "18446744073709551616s",
        "18446744073709551615s 1000ms",
        "99999999999999999999999999999999y",
        "9999999999999999999999999999999999999999ns",
    ];

    for (texts, reason) in
        [(&no_number[..], NO_NUMBER), (&no_unit, NO_UNIT), (&out_of_range, OUT_OF_RANGE)]
    {
        for text in texts {
            assert_eq!(parse(text), Err(reason), "{text:?}");
        }
    }
}

#[test]
fn format_writes_the_serialized_text_that_parse_reads_back() {
    for (duration, text) in [
        (Duration::ZERO, "0s"),
        (Duration::from_secs(90), "1m 30s"),
        (Duration::new(3_600, 2_003_004), "1h 2ms 3us 4ns"),
        (Duration::from_hours(24), "1day"),
        (Duration::from_hours(24 * 30), "30days"),
        (Duration::from_hours(24 * 31), "1month 13h 26m 24s"),
        (Duration::from_secs(31_557_600 + 2 * 2_630_016), "1year 2months"),
        (Duration::MAX, "584542046090years 7months 15days 17h 5m 3s 999ms 999us 999ns"),
    ] {
        assert_eq!(format(duration), text);
        assert_eq!(parse(text), Ok(duration));
    }
}
