//! libFuzzer's entry to [`leasehold_fuzz::memory_model`].
#![cfg_attr(fuzzing, no_main)]

leasehold_fuzz::entry!(memory_model);
