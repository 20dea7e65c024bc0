//! Reads what processes say of their leases, in manifests and when they reclaim.

use leasehold_testkit::__internal::{Bytes, Data, Value};

/// One lease in a manifest, or in a call that reclaims.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim<'a> {
    /// Its label, host and process, with tabs between them.
    pub(super) holder: &'a str,
    pub(super) token: u64,
    pub(super) is_exclusive: bool,
    /// Whether it is a release that was answered.
    pub(super) is_release: bool,
}

pub(super) fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}

/// The claims among the arguments of a script.
pub(super) fn in_call(words: &[Bytes]) -> impl Iterator<Item = Claim<'_>> {
    let reclaimed = words.windows(3).filter_map(|three| {
        let [_id, _hold, "-", holder] = split(text(&three[0]))? else { return None };
        let [token, _left, _age, state, _used] = split(text(&three[1]))?;
        let (is_exclusive, is_release) = (*three[2] == *b"x", state == "x");
        Some(Claim { holder, token: token.parse().ok()?, is_exclusive, is_release })
    });
    reclaimed.chain(words.iter().flat_map(|word| in_piece(word)))
}

/// The claims in the manifests on a server, each with the number of its piece.
pub(super) fn in_manifests(data: &Data) -> impl Iterator<Item = (u64, Claim<'_>)> {
    let hashes = data.iter(0).filter_map(|(name, entry)| match &entry.value {
        Value::Hash(fields) if name.starts_with(b"lh:notes") => Some(fields.iter()),
        _ => None,
    });
    let pieces = hashes.flatten().filter_map(|(field, piece)| {
        let [_process, number] = split(text(field))?;
        Some((number.parse().ok()?, piece))
    });
    pieces.flat_map(|(number, piece)| in_piece(piece).map(move |claim| (number, claim)))
}

fn in_piece(piece: &[u8]) -> impl Iterator<Item = Claim<'_>> {
    text(piece).lines().filter_map(|line| {
        let [token, _until, _ahead, _since, mode, _id, _hold, "-", holder] = split(line)? else {
            return None;
        };
        let token = token.parse().ok()?;
        Some(Claim { holder, token, is_exclusive: mode == "x", is_release: false })
    })
}

/// The first words, and then the rest.
fn split<const N: usize>(text: &str) -> Option<[&str; N]> {
    let (mut words, mut all) = (text.splitn(N, ' '), [""; N]);
    for word in &mut all {
        *word = words.next()?;
    }
    Some(all)
}
