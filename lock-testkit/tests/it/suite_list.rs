//! Checks that `Case::all` lists every conformance case, whether it is a function or a vector.

use std::{collections::BTreeSet, fs, path::Path};

use leasehold_testkit::{suite::Case, vectors::Vector};

const PREFIX: &str = "pub(crate) async fn g";

/// The names of the case functions in this source text.
fn cases_in(source: &str) -> Vec<String> {
    let names = source.lines().filter_map(|line| line.strip_prefix(PREFIX));
    let names = names.filter_map(|rest| rest.split('(').next());
    names.map(|name| format!("g{name}")).collect()
}

#[test]
fn every_case_that_is_written_is_listed() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/suite/cases");
    let vectors = Vector::specification().iter().flat_map(Vector::cases);
    let vectors: BTreeSet<_> = vectors.map(str::to_owned).collect();
    let mut written: Vec<_> = vectors.into_iter().collect();
    for file in fs::read_dir(folder).unwrap() {
        written.extend(cases_in(&fs::read_to_string(file.unwrap().path()).unwrap()));
    }
    written.sort_unstable();

    let mut listed: Vec<_> = Case::all().iter().map(|case| case.name().to_owned()).collect();
    listed.sort_unstable();

    assert_eq!(written, listed);
    assert!(listed.len() > 140, "{}", listed.len());
}

#[test]
fn case_needs_every_capability_of_its_vectors() {
    for vector in Vector::specification() {
        for case in vector.cases().filter_map(Case::named) {
            let missing: Vec<_> =
                vector.needs().filter(|need| !case.needs().contains(need)).collect();
            assert_eq!(missing, [], "{} of {}", vector.name(), case.name());
        }
    }
}

#[test]
fn cases_in_finds_only_case_functions() {
    let source = "async fn helper() {}\npub(crate) async fn g1_so_it_is(trial: &Trial) {\n}\n";
    assert_eq!(cases_in(source), ["g1_so_it_is"]);
}

#[test]
fn case_names_are_unique_and_cover_all_backend_guarantees() {
    let names: BTreeSet<_> = Case::all().iter().map(|case| case.name()).collect();
    assert_eq!(names.len(), Case::all().len());

    let guarantees: BTreeSet<_> = Case::all().iter().map(Case::guarantee).collect();
    let all = ["G1", "G2", "G3", "G4", "G5", "G6", "G7", "G8"];
    assert_eq!(guarantees, all.map(str::to_owned).into());
}
