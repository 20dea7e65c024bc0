//! libFuzzer's entry to [`leasehold_fuzz::redis_reply`].
#![cfg_attr(fuzzing, no_main)]

leasehold_fuzz::entry!(redis_reply);
