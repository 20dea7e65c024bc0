//! What is compared, as ours and other libraries implement it.

mod baton;
mod pairs;

pub(crate) use self::{
    baton::{Baton, Samples, Turns},
    pairs::{Bare, Connection, DELETE_IF_MINE, Pairs, TTL, TTL_MS, delete_if_mine, done},
};
