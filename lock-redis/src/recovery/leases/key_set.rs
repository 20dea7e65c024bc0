//! [`KeySet`], which tracks the keys of a multi-key lease, since they are released one by one.

/// Some of the keys of one lease. Bit `n` stands for the key at index `n` of the lease's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeySet(u64);

impl KeySet {
    pub(super) const EMPTY: Self = Self(0);

    /// All keys of a request that has `count` of them.
    pub(super) fn all(count: usize) -> Self {
        Self(u64::MAX >> (64 - count.clamp(1, 64)))
    }

    /// Only the key at this index.
    pub(super) const fn only(index: usize) -> Self {
        Self(1 << index)
    }

    pub(super) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether both sets have a key in common.
    pub(super) const fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}
