//! Reads what processes say of their leases, in manifests and when they reclaim.

use std::collections::BTreeMap;

use leasehold_testkit::__internal::{Bytes, Data, Entry, Value, text, words};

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

/// One key of a lease in a stored manifest.
pub(super) struct Published<'a> {
    pub(super) claim: Claim<'a>,
    /// The name of the key on the server.
    pub(super) name: &'a str,
    /// Until when others would reclaim it, on the server's clock.
    pub(super) ends: u64,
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

/// All that the manifests name in the registry whose names end with `tag`.
pub(super) fn in_registry<'a>(data: &'a Data, tag: &[u8]) -> Vec<Published<'a>> {
    let Some(Entry { value: Value::Hash(fields), .. }) = data.get(&[b"lh:notes", tag].concat(), 0)
    else {
        return Vec::new();
    };
    fields
        .iter()
        .filter_map(|(process, head)| in_manifest(fields, text(process), text(head)))
        .flatten()
        .collect()
}

/// Whether that registry remembers the revocation of this claim at a time of the server's clock.
pub(super) fn is_revoked(data: &Data, tag: &[u8], claim: &Claim<'_>, now: u64) -> bool {
    let Some(Entry { value: Value::Sorted(ends), .. }) =
        data.get(&[b"lh:notes:ends", tag].concat(), 0)
    else {
        return false;
    };
    ends.get(format!("revoked {}", claim.id).as_bytes()).is_some_and(|end| *end > now as f64)
}

/// Reads the pieces that a head lists, as far as the server has them. `None` if it is no head.
fn in_manifest<'a>(
    fields: &'a BTreeMap<Bytes, Bytes>,
    process: &str,
    head: &str,
) -> Option<Vec<Published<'a>>> {
    let ["n1", written, _setup, number, _rest, kind] = words(head.trim_end())? else { return None };
    let (first, last) = kind.trim_start_matches(char::is_alphabetic).split_once('x')?;
    let [written, number, first, last] =
        [written, number, first, last].map(|word| word.parse::<u64>().ok());
    let writer = process.split(|letter: char| !letter.is_ascii_hexdigit()).next()?;

    // The last piece that names an id says all about it.
    let mut latest = BTreeMap::new();
    for piece in
        (first?..=last?).filter_map(|piece| fields.get(format!("{writer} {piece}").as_bytes()))
    {
        let mut named = BTreeMap::<_, Vec<_>>::new();
        let mut lines = text(piece).lines();
        while let Some(line) = lines.next() {
            if let Some(id) = line.strip_prefix('-') {
                named.entry(id).or_default();
                continue;
            }
            let claim = in_line(line)?;
            let [_token, until, ahead, _rest] = words(line)?.map(|word| word.parse::<u64>().ok());
            let ends = written? + until?.saturating_sub(number?).max(ahead?);
            named.entry(claim.id).or_default().push(Published { claim, name: lines.next()?, ends });
        }
        latest.extend(named);
    }
    Some(latest.into_values().flatten().collect())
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
