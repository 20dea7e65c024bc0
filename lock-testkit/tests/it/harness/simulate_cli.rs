//! Tests the command line of the `simulate` example.

use std::{
    env,
    ffi::OsStr,
    fs,
    process::{Command, Output},
};

use super::simulate;

const CHILD: &str = "LEASEHOLD_SIMULATE";

/// Not a test: the entry point of the subprocess that [`run_simulate`] starts.
#[test]
fn subprocess_main() {
    if let Ok(arguments) = env::var(CHILD) {
        let arguments = arguments.split_whitespace().map(str::to_owned);
        std::process::exit(simulate::run(arguments).into());
    }
}

/// Runs `simulate` in a subprocess, and waits for it to exit.
fn run_simulate(arguments: &str) -> Output {
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["harness::simulate_cli::subprocess_main", "--exact", "--nocapture"]);
    child.env(CHILD, format!("simulate {arguments}")).output().unwrap()
}

fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

fn path_string(path: &impl AsRef<OsStr>) -> String {
    path.as_ref().to_str().unwrap().to_owned()
}

#[test]
fn broken_variant_exits_with_1_and_a_report() {
    let output = run_simulate("--service inventory --variant broken --seed 4");
    assert_eq!(output.status.code(), Some(1));

    let text = output_text(&output);
    assert!(text.contains("oversold: 3 of 2") && text.contains("; pause holder"), "{text}");
    assert!(text.contains("--service inventory --variant broken --seed "), "{text}");
}

#[test]
fn correct_variant_exits_with_0() {
    let output = run_simulate("--service payment --variant right --seed 1 --plans 100");
    assert_eq!(output.status.code(), Some(0));
    assert!(output_text(&output).contains("passed 100 plans"));
}

#[test]
fn usage_error_exits_with_2() {
    for arguments in [
        "",
        "--service inventory --variant broken",
        "--service shop --variant broken --seed 1",
        "--service store --variant broken --seed -1",
        "--service store --variant right --seed 1 --plans 1 --trace /nowhere/at/all",
    ] {
        let output = run_simulate(arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments}: {}", output_text(&output));
        assert!(!output.stderr.is_empty(), "{arguments}");
    }
}

#[test]
fn two_processes_write_the_same_trace_and_the_same_page() {
    let directory = tempfile::tempdir().unwrap();
    for (variant, plans) in [("broken", 200), ("right", 10)] {
        let files = [1, 2].map(|run| {
            let path = |kind: &str| directory.path().join(format!("{variant}{run}.{kind}"));
            let options = format!(
                "--trace {} --html {}",
                path_string(&path("trace")),
                path_string(&path("html"))
            );
            run_simulate(&format!(
                "--service store --variant {variant} --seed 3 --plans {plans} {options}"
            ));
            (fs::read(path("trace")).unwrap(), fs::read(path("html")).ok())
        });

        assert!(!files[0].0.is_empty());
        assert!(files[0] == files[1], "{variant}");
        assert_eq!(files[0].1.is_none(), variant == "right");
    }
}
