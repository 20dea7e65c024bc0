//! Generated programs.

use leasehold_memory::MemoryBackend;
use leasehold_testkit::generate::{Hunt, Profile, Program, hunt, on_virtual_time};

use crate::{generated, searches::seeds, third_party::MapBackend};

#[test]
fn a_backend_that_polls_passes_generated_programs() {
    generated::assert_programs_pass(seeds(1_000), MapBackend::new);
}

/// The memory backend remembers given-up ids for 10 s, and programs run for longer.
#[test]
fn a_backend_that_forgets_given_up_ids_in_time_passes_generated_programs() {
    let programs = seeds(1_000).end;
    let run = |program: &Program| on_virtual_time(program, MemoryBackend::with_runtime);
    let hunted = hunt(&Hunt { profile: Profile::Latency, first: 0, programs }, run);
    assert!(hunted.failure.is_none(), "{}", hunted.failure.unwrap());
    assert_eq!(hunted.programs, programs);
}
