//! Tests that what earlier releases stored still opens. The files in `stored` never change.

mod files;
mod records;

use std::{fs, path::PathBuf};

fn path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("stored").join(name)
}

fn text(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("stored/{name}: {error}"))
}
