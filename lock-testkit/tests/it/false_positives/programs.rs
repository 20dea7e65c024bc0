//! Runs generated programs on unusual but correct backends.

use leasehold_memory::MemoryBackend;
use leasehold_selftest::programs::{Hunt, hunt};
use leasehold_testkit::{
    __internal::{Profile, on_virtual_time},
    suite::Program,
};

use crate::{generated, searches::seeds, third_party::MapBackend};

#[test]
fn a_backend_that_polls_passes_generated_programs() {
    generated::assert_programs_pass(seeds(1_000), MapBackend::new);
}

/// The memory backend keeps tombstones for 10 s, and programs run for longer.
#[test]
fn backend_with_expiring_tombstones_passes_generated_programs() {
    let programs = seeds(1_000).end;
    let run = |program: &Program| on_virtual_time(program, MemoryBackend::with_runtime);

    let result = hunt(&Hunt { profile: Profile::Latency, first: 0, programs }, run);
    assert!(result.failure.is_none(), "{}", result.failure.unwrap());
    assert_eq!(result.programs, programs);
}
