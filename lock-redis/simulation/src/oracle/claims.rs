//! Parses the leases that processes claim to hold, from manifests and from reclaim calls.

use std::collections::BTreeMap;

use leasehold_testkit::__internal::{Bytes, Data, Entry, Value, text, words};

/// One lease in a manifest or a reclaim call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim<'a> {
    id: &'a str,
    /// The label, host and process, separated by tabs.
    pub(super) holder: &'a str,
    pub(super) token: u64,
    pub(super) is_exclusive: bool,
    /// Whether the claim replays an acknowledged release.
    pub(super) is_release: bool,
}

/// One key of a lease in a stored manifest.
pub(super) struct Published<'a> {
    pub(super) claim: Claim<'a>,
    /// The Redis key of the lock.
    pub(super) name: &'a str,
    /// Until when other processes would reclaim the lease, in µs of the server's clock.
    pub(super) ends: u64,
}

/// The claims among the arguments of a script.
pub(super) fn in_call(arguments: &[Bytes]) -> impl Iterator<Item = Claim<'_>> {
    let reclaimed = arguments.windows(3).filter_map(|window| {
        let [id, _hold, "-", holder] = words(text(&window[0]))? else { return None };
        let [token, _left, _age, state, _used] = words(text(&window[1]))?;
        let is_exclusive = *window[2] == *b"x";
        let is_release = state == "x";
        Some(Claim { id, holder, token: token.parse().ok()?, is_exclusive, is_release })
    });

    let published =
        arguments.iter().flat_map(|argument| text(argument).lines()).filter_map(in_line);
    reclaimed.chain(published)
}

/// The claims in all manifests of the registry whose Redis keys end with `tag`.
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

/// Whether the registry with this `tag` lists the claim as revoked at the server time `now`.
pub(super) fn is_revoked(data: &Data, tag: &[u8], claim: &Claim<'_>, now: u64) -> bool {
    let Some(Entry { value: Value::Sorted(ends), .. }) =
        data.get(&[b"lh:notes:ends", tag].concat(), 0)
    else {
        return false;
    };
    ends.get(format!("revoked {}", claim.id).as_bytes()).is_some_and(|end| *end > now as f64)
}

/// Reads the stored pieces of one manifest. Returns `None` if `head` is not a manifest's head.
fn in_manifest<'a>(
    fields: &'a BTreeMap<Bytes, Bytes>,
    process: &str,
    head: &str,
) -> Option<Vec<Published<'a>>> {
    // `written` is a time of the server. `drafted` and `until` are times of the writing process.
    let ["n1", written, _setup, drafted, _rest, kind] = words(head.trim_end())? else {
        return None;
    };
    let (first, last) = kind.trim_start_matches(char::is_alphabetic).split_once('x')?;
    let [written, drafted, first, last] =
        [written, drafted, first, last].map(|word| word.parse::<u64>().ok());
    let writer = process.split(|letter: char| !letter.is_ascii_hexdigit()).next()?;

    // A piece replaces whatever earlier pieces say about the same lease id.
    let mut latest = BTreeMap::new();
    for piece in
        (first?..=last?).filter_map(|piece| fields.get(format!("{writer} {piece}").as_bytes()))
    {
        let mut in_piece = BTreeMap::<_, Vec<_>>::new();
        let mut lines = text(piece).lines();
        while let Some(line) = lines.next() {
            if let Some(id) = line.strip_prefix('-') {
                in_piece.entry(id).or_default();
                continue;
            }

            let claim = in_line(line)?;
            let [_token, until, ahead, _rest] = words(line)?.map(|word| word.parse::<u64>().ok());
            let ends = written? + until?.saturating_sub(drafted?).max(ahead?);
            in_piece.entry(claim.id).or_default().push(Published {
                claim,
                name: lines.next()?,
                ends,
            });
        }
        latest.extend(in_piece);
    }
    Some(latest.into_values().flatten().collect())
}

/// Parses the line of a manifest that describes a lease.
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
