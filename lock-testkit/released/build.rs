//! Unpacks the released programs from the repository's history, for `tests/released/main.rs`.

use std::{
    env, fs,
    io::{self, Error},
    path::{Path, PathBuf},
    process::Command,
};

/// The last commit that has the programs in its tree.
const COMMIT: &str = "f339d2c";
const FOLDER: &str = "lock-testkit/released/tests/released";
const MODULES: &str = "errors fenced kinds locking macros memory observed own_backend redis runtime \
                       settings testkit values";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    let programs = unpack(&out).unwrap_or_else(|error| {
        // A file that is never there: the next build tries again.
        println!("cargo::rerun-if-changed=history");
        let why = format!("needs commit {COMMIT} (git fetch --unshallow): {error}");
        let ignore = if env::var_os("CI").is_none() {
            format!("#[ignore = {why:?}]")
        } else {
            String::new()
        };
        format!("#[test] {ignore} fn the_released_programs() {{ panic!(\"{{}}\", {why:?}) }}")
    });
    fs::write(out.join("programs.rs"), programs)
}

/// Writes the files, and returns the declarations of their modules.
fn unpack(out: &Path) -> io::Result<String> {
    let tree = format!("{COMMIT}:{FOLDER}");
    for name in git(&["ls-tree", "-r", "--name-only", "--full-tree", &tree])?.lines() {
        let file = out.join(name);
        fs::create_dir_all(file.parent().unwrap_or(out))?;
        fs::write(file, git(&["show", &format!("{tree}/{name}")])?)?;
    }
    let declaration = |module: &str| {
        let file =
            if module == "testkit" { "testkit/mod.rs".into() } else { format!("{module}.rs") };
        let features = r#"#[cfg(any(feature = "defaults", feature = "everything"))]"#;
        let condition = if module == "macros" { features } else { "" };
        format!("{condition} #[path = {:?}] mod {module};\n", out.join(file))
    };
    Ok(MODULES.split(' ').map(declaration).collect())
}

fn git(arguments: &[&str]) -> io::Result<String> {
    let output = Command::new("git").args(arguments).output()?;
    if !output.status.success() {
        return Err(Error::other(String::from_utf8_lossy(&output.stderr).trim()));
    }
    String::from_utf8(output.stdout).map_err(Error::other)
}
