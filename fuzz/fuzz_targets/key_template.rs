//! libFuzzer's entry to [`leasehold_fuzz::key_template`].
#![cfg_attr(fuzzing, no_main)]

leasehold_fuzz::entry!(key_template);
