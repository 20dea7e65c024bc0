//! libFuzzer's entry to [`leasehold_fuzz::lock_key`].
#![cfg_attr(fuzzing, no_main)]

leasehold_fuzz::entry!(lock_key);
