//! libFuzzer's entry to [`leasehold_fuzz::history`].
#![cfg_attr(fuzzing, no_main)]

leasehold_fuzz::entry!(history);
