//! libFuzzer's entry to [`leasehold_fuzz::memory_state`].
#![cfg_attr(fuzzing, no_main)]

leasehold_fuzz::entry!(memory_state);
