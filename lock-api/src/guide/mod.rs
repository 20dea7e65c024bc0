//! The manual: the guide, and its other pages as [modules](#modules).
//!
// The files here are links to those in `docs`. Their examples run in the backends' packages.
#![cfg_attr(all(doc, not(doctest), feature = "macros"), doc = leasehold_macros::__manual_page!("guide"))]
#![allow(
    rustdoc::redundant_explicit_links,
    reason = "the macro gives each link between pages a path"
)]
#![cfg_attr(not(feature = "macros"), doc = "The pages are shown only with the feature `macros`.")]

macro_rules! pages {
    ($($module:ident $page:literal,)*) => {$(
        #[cfg(all(doc, not(doctest), feature = "macros"))]
        #[doc = leasehold_macros::__manual_page!($page)]
        pub mod $module {}
    )*};
}

pages! {
    backends "backends",
    cli "cli",
    glossary "glossary",
    guarantees "guarantees",
    history_format "history-format",
    jobs "jobs",
    migration "migration",
    monitoring "monitoring",
    postgres "postgres",
    postgres_failovers "postgres-failovers",
    redis "redis",
    redis_failovers "redis-failovers",
    settings "settings",
    simulator "simulator",
    testing "testing",
    troubleshooting "troubleshooting",
}
