//! Plans as values and as text.

use leasehold_testkit::sim::{Action, Change, Fault, FaultPlan, Kinds, Leg, Span, Trigger, plans};
use proptest::{option, prelude::*};

#[test]
fn a_fault_of_the_holder_says_when() {
    let error = "pause holder for 2 ttl".parse::<FaultPlan>().unwrap_err().to_string();
    let expected = "no fault plan: line 1, column 23: `at`, `after` or `before`, when there is a holder, is expected, \
                    not the end";
    assert_eq!(error, expected);
}

#[test]
fn a_line_ends_in_any_of_three_ways() {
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

proptest! {
    #[test]
    fn a_plan_survives_its_text(plan in plans(Kinds::All, 3, 8, &["write", "read-2"])) {
        let text = plan.to_string();
        prop_assert_eq!(text.parse::<FaultPlan>(), Ok(plan.clone()), "{}", text);
        let lines = text.replace("; ", "\n");
        prop_assert_eq!(lines.parse::<FaultPlan>(), Ok(plan), "{}", lines);
    }

    #[test]
    fn a_delay_of_an_access_survives_its_text(nth in 1_u32..9, client in option::of(1_u32..9)) {
        let action = Action::Message { leg: Leg::Request, change: Change::Delay(Span::ttls(2)) };
        let when = Trigger::Point { name: "write".to_owned(), nth, client };
        let plan = FaultPlan { faults: vec![Fault { action, when }] };
        prop_assert_eq!(plan.to_string().parse::<FaultPlan>(), Ok(plan));
    }

    #[test]
    fn no_text_makes_the_reader_panic(text in "[a-z0-9 .;#+\\-\n\u{e4}]{0,60}") {
        let _read = text.parse::<FaultPlan>();
    }
}

#[test]
fn a_pause_with_a_later_moment_is_a_pause_that_a_program_can_change() {
    let text = "pause client 1 for 1000ms after grant 1 plus 5ms";
    let mut plan: FaultPlan = text.parse().unwrap();
    assert_eq!(plan.to_string(), text);
    let Action::Pause { span, .. } = &mut plan.faults[0].action else { panic!("{plan:?}") };
    *span = Span::ttls(2);
    assert_eq!(plan.to_string(), "pause client 1 for 2 ttl after grant 1 plus 5ms");
}
