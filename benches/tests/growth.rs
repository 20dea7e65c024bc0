//! Tests the `growth` command.

use std::process::{Command, Output};

fn growth(only: &str) -> std::io::Result<Output> {
    let program = env!("CARGO_BIN_EXE_leasehold-benches");
    Command::new(program).args(["growth", "--quick", "--only", only]).output()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads the CPU time of servers from /proc")]
fn growth_prints_two_ratios_for_each_backend() {
    for (only, backends) in [("handover", 3), ("lock checker: operations", 1)] {
        let output = growth(only).unwrap();
        assert!(output.status.success(), "{output:?}");

        let table = String::from_utf8(output.stdout).unwrap();
        let columns = table.lines().last().unwrap().split('|').skip(3);
        let ratios = columns.flat_map(|column| column.split(','));
        let ratios = ratios.filter_map(|ratio| ratio.trim().parse::<f64>().ok());
        assert_eq!(ratios.filter(|ratio| ratio.is_finite()).count(), 2 * backends, "{table}");
    }
}

#[test]
fn growth_rejects_a_text_that_selects_no_workload() {
    assert_eq!(growth("no such name").unwrap().status.code(), Some(2));
}
