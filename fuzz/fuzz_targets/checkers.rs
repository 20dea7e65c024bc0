//! libFuzzer's entry to [`leasehold_fuzz::checkers`].
#![cfg_attr(fuzzing, no_main)]

leasehold_fuzz::entry!(checkers);
