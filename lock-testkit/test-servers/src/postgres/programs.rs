//! Finds the programs of PostgreSQL and PgBouncer, and runs them.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Which `postgres` to start. The other programs are beside it.
pub const BINARY: &str = "LEASEHOLD_POSTGRES";

/// Which `pgbouncer` to start.
pub const POOLER: &str = "LEASEHOLD_PGBOUNCER";

/// A program beside [`BINARY`], or the `postgres` on the path, or the newest of Debian's.
pub(super) fn program(name: &str) -> PathBuf {
    let debian = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut debian: Vec<_> = debian.map(|version| version.path().join("bin")).collect();
    debian.sort_by(|a, b| b.cmp(a));
    let postgres = find(BINARY, "postgres", "postgresql", debian);
    fs::canonicalize(&postgres).unwrap_or(postgres).with_file_name(name)
}

pub(super) fn pgbouncer() -> PathBuf {
    find(POOLER, "pgbouncer", "pgbouncer", vec![Path::new("/usr/sbin").to_owned()])
}

fn find(variable: &str, name: &str, package: &str, elsewhere: Vec<PathBuf>) -> PathBuf {
    let path = env::var_os("PATH").unwrap_or_default();
    let mut files = env::split_paths(&path).chain(elsewhere).map(|folder| folder.join(name));
    let given = env::var_os(variable).map(PathBuf::from);
    given.or_else(|| files.find(|file| file.is_file())).unwrap_or_else(|| {
        panic!(
            "no {name} found. Install it (Debian: `apt-get install {package}`), or name one in \
             {variable}"
        )
    })
}

/// What a command printed; its error output if it failed.
pub(super) fn output(command: &mut Command) -> Result<String, String> {
    let ended = command.output().unwrap_or_else(|error| panic!("can't run {command:?}: {error}"));
    let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if ended.status.success() { Ok(text(&ended.stdout)) } else { Err(text(&ended.stderr)) }
}
