//! libFuzzer's entry to [`leasehold_fuzz::redis_key`].
#![cfg_attr(fuzzing, no_main)]

leasehold_fuzz::entry!(redis_key);
