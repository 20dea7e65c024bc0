//! Tests that the library's modules form layers, without import cycles.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The modules, lowest first, as in ARCHITECTURE.md. Each may import only those before it.
const ORDER: &str = "timing uncancellable watch key error scripts reply args config info fitness \
    connection recovery node topology ops queue startup backend health preflight plain fenced \
    quorum __internal fuzzing vectors";

/// Returns the Rust files and subfolders of `folder`, by module name.
fn modules(folder: &Path) -> BTreeMap<String, PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| {
        path.is_dir() || path.extension().is_some_and(|extension| extension == "rs")
    });
    paths.map(|path| (path.file_stem().unwrap().to_str().unwrap().to_owned(), path)).collect()
}

/// Returns the first segment of each import from `root` (`crate` or `super`) under `path`.
fn imports(path: &Path, root: &str) -> BTreeSet<String> {
    if path.is_dir() {
        return modules(path).values().flat_map(|path| imports(path, root)).collect();
    }

    let mut names = BTreeSet::new();
    for statement in fs::read_to_string(path).unwrap().split(&format!("\nuse {root}::")).skip(1) {
        let mut depth = 0;
        let statement = statement.split(';').next().unwrap();
        for item in statement.trim_start_matches('{').split(',') {
            if depth == 0 {
                names.extend(item.split([':', '}']).next().map(|name| name.trim().to_owned()));
            }
            depth = (depth + item.matches('{').count()).saturating_sub(item.matches('}').count());
        }
    }

    names.remove("");
    names
}

fn sources() -> BTreeMap<String, PathBuf> {
    let mut sources = modules(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    sources.remove("lib");
    sources
}

#[test]
fn modules_import_only_lower_layers() {
    let rank = |name: &str| {
        let rank = ORDER.split_whitespace().position(|module| module == name);
        rank.unwrap_or_else(|| panic!("`{name}` is missing from `ORDER`"))
    };

    let mut checked = 0;
    for (module, path) in sources() {
        for import in imports(&path, "crate").into_iter().filter(|import| *import != module) {
            assert!(rank(&import) < rank(&module), "`{module}` imports `{import}`");
            checked += 1;
        }
    }
    assert!(checked > 50, "only {checked} imports were found");
}

#[test]
fn the_files_of_a_module_form_no_cycle() {
    let mut folders: Vec<_> = sources().into_values().filter(|path| path.is_dir()).collect();
    while let Some(folder) = folders.pop() {
        folders.extend(modules(&folder).into_values().filter(|path| path.is_dir()));
        let files = modules(&folder).into_iter();
        let mut remaining: BTreeMap<_, _> =
            files.map(|(name, path)| (name, imports(&path, "super"))).collect();

        // Keep removing the files that import no remaining file. Only a cycle stops that.
        while !remaining.is_empty() {
            let names: BTreeSet<_> = remaining.keys().cloned().collect();
            remaining.retain(|_, imports| !imports.is_disjoint(&names));
            assert!(remaining.len() < names.len(), "a cycle in {}: {names:?}", folder.display());
        }
    }
}

#[test]
fn recovery_logic_uses_no_socket_task_clock_or_mutex() {
    const PARTS: [&str; 4] = ["leases", "manifest", "server", "decisions"];
    const FORBIDDEN: [&str; 7] =
        ["async", "Mutex", "Atomic", "Runtime", "tokio", "connection::", "observe"];

    for (rank, part) in PARTS.iter().enumerate() {
        for path in modules(&sources()["recovery"].join(part)).into_values() {
            let text = fs::read_to_string(&path).unwrap();
            let code = text.split("#[cfg(test)]").next().unwrap();
            let higher = PARTS[rank + 1..].iter().map(|higher| format!("{higher}::"));
            for word in higher.chain(FORBIDDEN.map(str::to_owned)) {
                assert!(!code.contains(&word), "{} has `{word}`", path.display());
            }
        }
    }
}
