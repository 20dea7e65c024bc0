//! Manifests, in which processes say what they hold: the one of this process, and its copies of the
//! others', from which it reclaims for the absent.

mod absent;
mod copies;
mod pieces;
mod revoked;
mod text;
mod writer;

pub(super) use absent::Absent;
pub(super) use copies::Copies;
pub(super) use revoked::Revoked;
pub(super) use text::head;
pub(super) use writer::{Drafting, Writer};
