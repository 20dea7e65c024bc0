//! Locates and runs the PostgreSQL and PgBouncer binaries.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

/// The environment variable that overrides the path of the `postgres` binary.
///
/// By default, it is looked up on the `PATH` and then under `/usr/lib/postgresql`. Tools such as
/// `initdb` and `psql` must be in the same directory.
pub const BINARY: &str = "LEASEHOLD_POSTGRES";

/// The environment variable that overrides the path of the `pgbouncer` binary.
///
/// By default, it is looked up on the `PATH` and then in `/usr/sbin`.
pub const POOLER: &str = "LEASEHOLD_PGBOUNCER";

/// Returns the path of a PostgreSQL program. Among Debian's versions, the newest is preferred.
pub(super) fn program(name: &str) -> PathBuf {
    let debian_dirs = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut debian_dirs: Vec<_> = debian_dirs.map(|version| version.path().join("bin")).collect();
    debian_dirs.sort_by(|a, b| b.cmp(a));

    let postgres = find(BINARY, "postgres", "postgresql", debian_dirs);
    fs::canonicalize(&postgres).unwrap_or(postgres).with_file_name(name)
}

pub(super) fn pgbouncer() -> PathBuf {
    find(POOLER, "pgbouncer", "pgbouncer", vec![Path::new("/usr/sbin").to_owned()])
}

fn find(variable: &str, name: &str, package: &str, fallback_dirs: Vec<PathBuf>) -> PathBuf {
    let path = env::var_os("PATH").unwrap_or_default();
    let mut files = env::split_paths(&path).chain(fallback_dirs).map(|folder| folder.join(name));

    let configured = env::var_os(variable).map(PathBuf::from);
    configured.or_else(|| files.find(|file| file.is_file())).unwrap_or_else(|| {
        panic!(
            "no {name} found. Install it (Debian: `apt-get install {package}`), or name one in \
             {variable}"
        )
    })
}

/// Runs `command`, and returns its stdout, or its stderr if it fails.
pub(super) fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap_or_else(|error| panic!("can't run {command:?}: {error}"));
    let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
