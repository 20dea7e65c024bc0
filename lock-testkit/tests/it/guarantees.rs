//! Checks that the tests cited in the documentation exist.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use leasehold_testkit::suite::Case;

const GUARANTEE_TESTS: &str = "docs/internals/guarantee-tests.md";

/// Maps each guarantee to the tests that it cites.
type Cited = BTreeMap<String, BTreeSet<String>>;

#[test]
fn every_test_that_the_guarantees_cite_exists() {
    let known = known_tests();
    for (guarantee, names) in cited_tests(&read(GUARANTEE_TESTS)) {
        for name in names {
            assert!(known.contains(&name), "{guarantee} cites `{name}`, which is not a test");
        }
    }
}

#[test]
fn every_test_that_the_protocol_cites_exists() {
    let known = known_tests();
    let protocol = read("docs/internals/protocol.md");
    let cited: Vec<_> = quoted(&protocol).filter(|word| looks_like_test_name(word)).collect();
    assert!(cited.len() > 20, "{cited:?}");

    for name in cited {
        let found = match name.strip_suffix('…') {
            Some(prefix) => known.iter().any(|known| known.starts_with(prefix)),
            None => known.contains(name),
        };
        assert!(found, "the protocol cites `{name}`, which is not a test");
    }
}

#[test]
fn every_guarantee_cites_a_test() {
    let cited = cited_tests(&read(GUARANTEE_TESTS));
    let named: Vec<_> = cited.keys().map(String::as_str).collect();
    assert_eq!(named, ["G1", "G2", "G3", "G4", "G5", "G6", "G7", "G8", "G9"]);

    for (guarantee, names) in cited {
        assert!(!names.is_empty(), "{guarantee} cites no test");
    }
}

#[test]
fn cited_suite_cases_match_their_guarantee() {
    for (guarantee, names) in cited_tests(&read(GUARANTEE_TESTS)) {
        for name in names.iter().filter(|name| is_case(name)) {
            let prefix = format!("{}_", guarantee.to_lowercase());
            assert!(name.starts_with(&prefix), "{guarantee} cites `{name}`");
        }
    }
}

#[test]
fn parsers_read_only_list_items_and_test_functions() {
    let text =
        "## G1 One\nprose `not_a_test`\n- `first`,\n  `second`\n## Not promised\n- `third`\n";
    let names = ["first", "second"].map(str::to_owned).into();
    assert_eq!(cited_tests(text), BTreeMap::from([("G1".to_owned(), names)]));

    let source =
        "#[test]\n#[ignore = \"why\"]\nfn one() {}\nfn helper() {}\n    #[tokio::test(a = 1)]
        async fn two() {}\n#[cfg(test)]\nfn other() {}\n#[test]\n// fn three() {}\nfn four() {}\n";
    assert_eq!(test_names(source), ["one", "two", "four"]);
}

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

fn is_case(name: &str) -> bool {
    name.starts_with('g') && name[1..].starts_with(|c: char| c.is_ascii_digit())
}

/// Collects the code spans in the lists of each guarantee's section. A list item may span lines.
fn cited_tests(text: &str) -> Cited {
    let mut cited = Cited::new();
    let mut section = None;
    for line in text.lines() {
        if let Some(title) = line.strip_prefix("## ") {
            section = title.split(' ').next().filter(|word| is_case(&word.to_lowercase()));
            cited.extend(section.map(|section| (section.to_owned(), BTreeSet::new())));
        } else if let Some(section) = section
            && (line.starts_with("- ") || line.starts_with("  "))
        {
            let names = quoted(line).map(str::to_owned);
            cited.entry(section.to_owned()).or_default().extend(names);
        }
    }
    cited
}

/// Returns the contents of the code spans in `text`.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('`').skip(1).step_by(2))
}

/// Whether `name` has at least four words, which distinguishes tests from other identifiers.
fn looks_like_test_name(name: &str) -> bool {
    name.matches('_').count() > 2
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '…'))
}

/// Returns the names of all tests and conformance cases.
fn known_tests() -> BTreeSet<String> {
    let mut files = Vec::new();
    for package in
        ["lock-api", "lock-cli", "lock-memory", "lock-postgres", "lock-redis", "lock-testkit"]
    {
        collect_rust_files(&root().join(package), &mut files);
    }

    let mut names: BTreeSet<_> = Case::all().iter().map(|case| case.name().to_owned()).collect();
    for file in files {
        let source = fs::read_to_string(&file).unwrap();
        names.extend(test_names(&source).into_iter().map(str::to_owned));
    }
    names
}

fn collect_rust_files(directory: &Path, files: &mut Vec<PathBuf>) {
    let mut entries: Vec<_> =
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();

    for path in entries {
        if path.is_dir() {
            collect_rust_files(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// Returns the names of the functions that have a test attribute.
fn test_names(source: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut is_test = false;
    for line in source.lines() {
        let attribute = line.trim_start();
        is_test |= attribute == "#[test]" || attribute.starts_with("#[tokio::test");
        if let Some(name) = function_name(line) {
            names.extend(is_test.then_some(name));
            is_test = false;
        }
    }
    names
}

/// The name of the function whose definition begins in this line.
fn function_name(line: &str) -> Option<&str> {
    let line = line.trim_start();
    let line = line.strip_prefix("pub ").or(line.strip_prefix("pub(super) ")).unwrap_or(line);
    let line = line.strip_prefix("pub(crate) ").unwrap_or(line);
    let line = line.strip_prefix("async ").unwrap_or(line).strip_prefix("fn ")?;
    line.split(['(', '<']).next()
}
