//! libFuzzer's entry to [`leasehold_fuzz::program`].
#![cfg_attr(fuzzing, no_main)]

leasehold_fuzz::entry!(program);
