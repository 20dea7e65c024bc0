//! The scripts for plain keys. They have the same arguments and answers as those for records, so
//! that their callers are the same.

use super::{Flags, Script, Scripts, part};

const VALUE: &str = include_str!("value.lua");
const ACQUIRE: &str = include_str!("acquire.lua");
const EXTEND: &str = include_str!("extend.lua");
const RELEASE: &str = include_str!("release.lua");
const INSPECT: &str = include_str!("inspect.lua");
const SUMMARY: &str = include_str!("summary.lua");
const REVOKE: &str = include_str!("revoke.lua");
const RAISE: &str = include_str!("raise.lua");
const RESTATE: &str = include_str!("restate.lua");

impl Scripts {
    /// Replaces the scripts for records by those for plain keys. Every operation that `PlainRedis`
    /// has on a key needs one here, since the script for records would refuse the value as foreign.
    /// The other scripts are never used on plain keys.
    pub(super) fn on_plain_keys(
        self,
        [names, clock]: [&str; 2],
        script: impl Fn(Flags, &[&str]) -> Script,
        granting: impl Fn(&[&str]) -> Script,
    ) -> Self {
        let allow_oom = |own| script(Flags::AllowOom, &[names, clock, VALUE, own]);
        Self {
            acquire: granting(&[clock, VALUE, part::SERVER, part::EPOCH, ACQUIRE]),
            extend: allow_oom(EXTEND),
            release: allow_oom(RELEASE),
            inspect: allow_oom(INSPECT),
            summary: allow_oom(SUMMARY),
            revoke: allow_oom(REVOKE),
            raise_token: allow_oom(RAISE),
            restate_leases: allow_oom(RESTATE),
            ..self
        }
    }
}
