//! What the released version has stored, opened by this one. The files are in `stored`; they are never written anew.

mod files;
mod harnessed;
mod records;

use std::{fs, path::PathBuf};

fn path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("stored").join(name)
}

fn text(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("stored/{name}: {error}"))
}
