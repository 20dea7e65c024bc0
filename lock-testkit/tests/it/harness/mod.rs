//! Tests that `Harness` finds and explains the bugs of a service, and passes a correct one.

mod access_names;
mod caught_panics;
mod causes;
mod common_bugs;
mod crashes;
mod defaults;
mod delayed_writes;
mod deployments;
mod explanations;
mod failovers;
mod fault_coverage;
mod fault_free_bugs;
mod fault_sentences;
mod gaps;
mod hangs;
mod lease_owners;
mod log_service;
mod long_reports;
mod misreadings;
mod partition_worker;
mod report_text;
mod reports;
mod services;
mod several_leases;
mod shrinking;
mod silent_passes;
mod simulate_cli;
mod subjects;
mod summaries;
mod views;

#[allow(dead_code, reason = "its `main` is for the command")]
#[path = "../../../examples/simulate.rs"]
mod simulate;
