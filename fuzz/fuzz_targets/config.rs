//! libFuzzer's entry to [`leasehold_fuzz::config`].
#![cfg_attr(fuzzing, no_main)]

leasehold_fuzz::entry!(config);
