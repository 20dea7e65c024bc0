//! Computes the Cluster slot of a Redis key, as the server does, and finds a hash tag for any slot.

use std::sync::LazyLock;

/// How many slots a Cluster has.
pub(crate) const SLOTS: usize = 16_384;

/// The slot of a Redis key.
pub(crate) fn slot(name: &str) -> usize {
    let hashed = hash_tag(name).unwrap_or(name);
    usize::from(hashed.bytes().fold(0, crc16)) % SLOTS
}

/// The hash tag of a Redis key: the text in its first braces, unless that is empty. If there is
/// one, it alone decides the slot.
pub(super) fn hash_tag(name: &str) -> Option<&str> {
    let (_, rest) = name.split_once('{')?;
    rest.split_once('}').map(|(tag, _)| tag).filter(|tag| !tag.is_empty())
}

/// Adds one byte to a CRC-16/XMODEM checksum.
fn crc16(crc: u16, byte: u8) -> u16 {
    let mut crc = crc ^ (u16::from(byte) << 8);
    for _ in 0..8 {
        crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
    }
    crc
}

/// The smallest number that, as a hash tag, puts a Redis key into this slot.
pub(super) fn tag_for_slot(slot: usize) -> usize {
    static TAGS: LazyLock<Vec<usize>> = LazyLock::new(find_tags);
    TAGS[slot]
}

/// Hashes 0, 1, 2 and so on in decimal, until every slot has a number.
fn find_tags() -> Vec<usize> {
    let mut tags = vec![None; SLOTS];
    let mut missing = SLOTS;
    // The checksum of each number so far.
    let mut crcs = Vec::new();
    while missing > 0 {
        let number = crcs.len();
        // A checksum extends that of its prefix, so each number needs only one step.
        let without_last_digit = if number < 10 { 0 } else { crcs[number / 10] };
        let crc = crc16(without_last_digit, b"0123456789"[number % 10]);
        crcs.push(crc);

        let tag = &mut tags[usize::from(crc) % SLOTS];
        if tag.is_none() {
            *tag = Some(number);
            missing -= 1;
        }
    }
    tags.into_iter().flatten().collect()
}
