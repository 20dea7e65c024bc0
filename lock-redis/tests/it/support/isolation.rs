//! Runs a test in its own process, so that it can install a rustls provider.
#![cfg(feature = "__tls")]

use std::{env, process::Command, thread};

const IS_SUBPROCESS: &str = "LEASEHOLD_TEST_IS_SUBPROCESS";

/// Reruns the current test in a new process, and asserts that it passes there. Returns `false` in
/// that process, where the test must continue.
#[expect(clippy::print_stdout, reason = "it forwards the test's output")]
pub fn passed_in_subprocess() -> bool {
    if env::var_os(IS_SUBPROCESS).is_some() {
        return false;
    }

    let output = Command::new(env::current_exe().unwrap())
        .args([thread::current().name().unwrap(), "--exact", "--nocapture"])
        .env(IS_SUBPROCESS, "1")
        .output()
        .unwrap();
    let output = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    println!("{output}");
    assert!(output.contains("1 passed"));
    true
}
