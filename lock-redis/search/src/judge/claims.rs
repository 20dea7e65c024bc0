//! Reads what processes say of their leases, in manifests and when they reclaim.

use std::collections::BTreeMap;

use leasehold_testkit::__internal::{Bytes, Data, Value, text, words};

/// One lease in a manifest, or in a call that reclaims.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim<'a> {
    id: &'a str,
    /// Its label, host and process, with tabs between them.
    pub(super) holder: &'a str,
    pub(super) token: u64,
    pub(super) is_exclusive: bool,
    /// Whether it is a release that was answered.
    pub(super) is_release: bool,
}

/// The claims among the arguments of a script.
pub(super) fn in_call(arguments: &[Bytes]) -> impl Iterator<Item = Claim<'_>> {
    let reclaimed = arguments.windows(3).filter_map(|three| {
        let [id, _hold, "-", holder] = words(text(&three[0]))? else { return None };
        let [token, _left, _age, state, _used] = words(text(&three[1]))?;
        let (is_exclusive, is_release) = (*three[2] == *b"x", state == "x");
        Some(Claim { id, holder, token: token.parse().ok()?, is_exclusive, is_release })
    });
    reclaimed.chain(arguments.iter().flat_map(|word| text(word).lines()).filter_map(in_line))
}

/// The claims in the manifests on a server, in the registries whose names end with one of `tags`.
/// The last piece that names an id says all about it.
pub(super) fn in_manifests<'a>(
    data: &'a Data,
    tags: &[&[u8]],
) -> impl Iterator<Item = Claim<'a>> + use<'a> {
    let is_wanted =
        |name: &[u8]| name.strip_prefix(b"lh:notes").is_some_and(|tag| tags.contains(&tag));
    let hashes = data.iter(0).filter_map(|(name, entry)| match &entry.value {
        Value::Hash(fields) if is_wanted(name) => Some(fields.iter()),
        _ => None,
    });
    let pieces = hashes.flatten().filter_map(|(field, piece)| {
        let [process, number] = words(text(field))?;
        Some(((number.parse::<u64>().ok()?, process), text(piece)))
    });
    let mut latest = BTreeMap::new();
    for line in pieces.collect::<BTreeMap<_, _>>().into_values().flat_map(str::lines) {
        match line.strip_prefix('-') {
            Some(id) => _ = latest.remove(id),
            None => latest.extend(in_line(line).map(|claim| (claim.id, claim))),
        }
    }
    latest.into_values()
}

fn in_line(line: &str) -> Option<Claim<'_>> {
    let [token, _until, _ahead, _since, mode, id, _hold, "-", holder] = words(line)? else {
        return None;
    };
    Some(Claim {
        id,
        holder,
        token: token.parse().ok()?,
        is_exclusive: mode == "x",
        is_release: false,
    })
}
