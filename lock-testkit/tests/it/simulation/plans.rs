//! Tests the parsing and printing of fault plans.

use leasehold_testkit::{
    __internal::plans,
    harness::{FaultPlan, Kinds, SimReplay},
};
use proptest::{option, prelude::*};

#[test]
fn holder_fault_requires_a_trigger() {
    let error = "pause holder for 2 ttl".parse::<FaultPlan>().unwrap_err().to_string();
    let expected = "invalid fault plan: line 1, column 23: `at`, `after` or `before`, when there is a holder, is expected, \
                    not the end";
    assert_eq!(error, expected);
}

#[test]
fn parser_accepts_lf_crlf_and_cr() {
    let lines =
        ["# a comment", "crash client 1", "unconfirm holder after grant 2", "only 2 clients"];

    for end in ["\n", "\r\n", "\r"] {
        let plan: FaultPlan = lines.join(end).parse().unwrap();
        let text = "crash client 1 at 0s; unconfirm holder after grant 2; only 2 clients";
        assert_eq!(plan.to_string(), text, "{end:?}");

        let error = format!("crash client 1{end}{end}crash me").parse::<FaultPlan>().unwrap_err();
        assert_eq!((error.line, error.column), (3, 7), "{end:?}");
    }
}

#[test]
fn point_names_are_percent_encoded_in_plan_text() {
    for (text, name) in [
        ("lose reply of s3.put 1", "s3.put"),
        ("lose reply of %72elease 1", "release"),
        ("lose reply of sending%20mail 1", "sending mail"),
        ("crash holder before release 1", "release"),
        ("crash holder before PUT%20%2Fobject 1", "PUT /object"),
        ("crash holder before %32%25%C3%A4 1", "2%ä"),
        ("crash holder before % 1", ""),
        ("crash holder while sending a%20b 1", "sending a b"),
    ] {
        let plan: FaultPlan = text.parse().unwrap();
        let name = name.strip_prefix("sending ").unwrap_or(name);
        assert!(format!("{plan:?}").contains(&format!("({name:?})")), "{plan:?}");
        assert_eq!(plan.to_string(), text);
    }

    let plan: FaultPlan = "lose reply of release".parse().unwrap();
    assert_ne!(plan, "lose reply of %72elease".parse().unwrap());
}

#[test]
fn malformed_and_reserved_names_are_rejected() {
    for word in ["a%", "a%2", "a%+1", "%FF", "a/b", "a\"", "on%20command"] {
        for fault in ["crash holder before", "lose reply of"] {
            let error = format!("{fault} {word}").parse::<FaultPlan>().unwrap_err();
            assert_eq!(error.found, format!("`{word}`"));
        }
    }
}

proptest! {
    #[test]
    fn any_name_round_trips(name in "(sending )?((?s).{0,8}|of|by|from|plus|nothing|acquire)") {
        let bytes: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let word = if name.is_empty() { "%" } else { &bytes };
        let text = format!("lose reply of {word} 2 of client 1; crash holder before {word} 2");

        let replay = SimReplay { plan: text.parse().unwrap(), ..SimReplay::default() };
        prop_assert_eq!(replay.to_string().parse(), Ok(replay));
    }

    #[test]
    fn any_plan_round_trips(plan in plans(Kinds::All, 3, 8, &["write", "read-2"])) {
        let text = plan.to_string();
        prop_assert_eq!(text.parse::<FaultPlan>(), Ok(plan.clone()), "{}", text);

        let lines = text.replace("; ", "\n");
        prop_assert_eq!(lines.parse::<FaultPlan>(), Ok(plan), "{}", lines);
    }

    #[test]
    fn access_delay_round_trips(nth in 1_u32..9, client in option::of(1_u32..9)) {
        let client = client.map(|client| format!(" of client {client}")).unwrap_or_default();
        let text = format!("delay request of write {nth}{client} by 2 ttl");
        prop_assert_eq!(text.parse::<FaultPlan>().unwrap().to_string(), text);
    }

    #[test]
    fn parser_never_panics(text in "[a-z0-9 .;#+\\-\n\u{e4}]{0,60}") {
        let _result = text.parse::<FaultPlan>();
    }
}
