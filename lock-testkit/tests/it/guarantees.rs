//! The tests that the documents cite are there.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use leasehold_testkit::suite::Case;

const GUARANTEE_TESTS: &str = "docs/internals/guarantee-tests.md";

/// Every guarantee, and the tests it cites.
type Cited = BTreeMap<String, BTreeSet<String>>;

#[test]
fn every_test_that_the_guarantees_cite_exists() {
    let known = known_tests();
    for (guarantee, names) in cited(&read(GUARANTEE_TESTS)) {
        for name in names {
            assert!(known.contains(&name), "{guarantee} cites `{name}`, which is no test");
        }
    }
}

#[test]
fn every_test_that_the_protocol_cites_exists() {
    let known = known_tests();
    let protocol = read("docs/internals/protocol.md");
    let cited: Vec<_> = quoted(&protocol).filter(|word| is_sentence(word)).collect();
    assert!(cited.len() > 20, "{cited:?}");
    for name in cited {
        let found = match name.strip_suffix('…') {
            Some(beginning) => known.iter().any(|known| known.starts_with(beginning)),
            None => known.contains(name),
        };
        assert!(found, "the protocol cites `{name}`, which is no test");
    }
}

#[test]
fn every_guarantee_cites_a_test() {
    let cited = cited(&read(GUARANTEE_TESTS));
    let named: Vec<_> = cited.keys().map(String::as_str).collect();
    assert_eq!(named, ["G1", "G2", "G3", "G4", "G5", "G6", "G7", "G8", "G9"]);
    for (guarantee, names) in cited {
        assert!(!names.is_empty(), "{guarantee} cites no test");
    }
}

#[test]
fn a_case_of_the_suite_is_cited_by_the_guarantee_in_its_name() {
    for (guarantee, names) in cited(&read(GUARANTEE_TESTS)) {
        for name in names.iter().filter(|name| is_case(name)) {
            let own = format!("{}_", guarantee.to_lowercase());
            assert!(name.starts_with(&own), "{guarantee} cites `{name}`");
        }
    }
}

#[test]
fn names_are_read_from_lists_only_and_tests_from_their_attributes() {
    let text =
        "## G1 One\nprose `not_a_test`\n- `first`,\n  `second`\n## Not promised\n- `third`\n";
    let names = ["first", "second"].map(str::to_owned).into();
    assert_eq!(cited(text), BTreeMap::from([("G1".to_owned(), names)]));
    let source =
        "#[test]\n#[ignore = \"why\"]\nfn one() {}\nfn helper() {}\n    #[tokio::test(a = 1)]
        async fn two() {}\n#[cfg(test)]\nfn other() {}\n#[test]\n// fn three() {}\nfn four() {}\n";
    assert_eq!(tests(source), ["one", "two", "four"]);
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

/// The words in backquotes in the lists, which may go over several lines, of each section that is a
/// guarantee.
fn cited(text: &str) -> Cited {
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

/// The words in backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('`').skip(1).step_by(2))
}

/// Whether it is called as tests are, and nothing else is: by four words at least.
fn is_sentence(name: &str) -> bool {
    name.matches('_').count() > 2
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '…'))
}

/// The tests, and the suite's cases.
fn known_tests() -> BTreeSet<String> {
    let mut files = Vec::new();
    for package in
        ["lock-api", "lock-cli", "lock-memory", "lock-postgres", "lock-redis", "lock-testkit"]
    {
        rust_files(&root().join(package), &mut files);
    }
    let mut names: BTreeSet<_> = Case::all().iter().map(|case| case.name().to_owned()).collect();
    for file in files {
        let source = fs::read_to_string(&file).unwrap();
        names.extend(tests(&source).into_iter().map(str::to_owned));
    }
    names
}

fn rust_files(directory: &Path, files: &mut Vec<PathBuf>) {
    let mut entries: Vec<_> =
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    for path in entries {
        if path.is_dir() {
            rust_files(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// The names of the functions under a test's attribute.
fn tests(source: &str) -> Vec<&str> {
    let (mut names, mut is_test) = (Vec::new(), false);
    for line in source.lines() {
        let attribute = line.trim_start();
        is_test |= attribute == "#[test]" || attribute.starts_with("#[tokio::test");
        if let Some(name) = function(line) {
            names.extend(is_test.then_some(name));
            is_test = false;
        }
    }
    names
}

/// The name of the function whose definition begins in this line.
fn function(line: &str) -> Option<&str> {
    let line = line.trim_start();
    let line = line.strip_prefix("pub ").or(line.strip_prefix("pub(super) ")).unwrap_or(line);
    let line = line.strip_prefix("pub(crate) ").unwrap_or(line);
    let line = line.strip_prefix("async ").unwrap_or(line).strip_prefix("fn ")?;
    line.split(['(', '<']).next()
}
