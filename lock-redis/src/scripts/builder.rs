//! Builds a script from its parts, and puts in front of them the lines that depend on the server:
//! the script's flags, and the names of the Redis keys that belong to no lock.

use super::{Dialect, Script, Settings, parts};

/// Defines `floor_key` and `EPOCH_KEY`. The former holds the token floor, a lower bound for new
/// fencing tokens. The latter holds the epoch's state, which says whether the server may grant.
const KEY_NAMES: &str = "local floor_key, EPOCH_KEY = '{{prefix}}:floor', '{{prefix}}:life'\n";

/// Defines `floor_key` in a Cluster, where each slot has its own floor. It also redefines `KEYS` as
/// only the records (the main Redis key of each lock), which is what the scripts expect:
///
/// - A call for one lock declares all its Redis keys, with the record first and the floor last.
/// - A call for several locks may span slots, so it declares no keys. The first half of `ARGV` has
///   the records, and the second half their floors. The script then sets `floor_key` for each.
const KEY_NAMES_IN_CLUSTER: &str = "\
    local floor_key = KEYS[#KEYS]
    local KEYS = #KEYS > 0 and {KEYS[1]} or {unpack(ARGV, 1, #ARGV / 2)}
";

/// Defines `EPOCH_KEY` in a Cluster, where a script gets it as the last argument.
const EPOCH_KEY_IN_CLUSTER: &str = "local EPOCH_KEY = table.remove(ARGV)\n";

/// Builds the scripts for one server.
pub(super) struct Builder<'a> {
    pub(super) settings: &'a Settings,
    pub(super) dialect: Dialect,
}

impl Builder<'_> {
    /// The part that defines `now`.
    pub(super) fn clock(&self) -> &str {
        self.settings.clock.as_deref().unwrap_or(parts::CLOCK)
    }

    /// A script that uses only the keys that it is passed.
    pub(super) fn script(&self, flags: Flags, parts: &[&str]) -> Script {
        let first_line = self.first_line(flags);
        Script::assemble(&[&[first_line.as_str()], parts].concat(), self.settings, self.dialect)
    }

    /// A script that also uses `floor_key`.
    pub(super) fn script_with_floor(&self, flags: Flags, parts: &[&str]) -> Script {
        let key_names = if self.settings.cluster { KEY_NAMES_IN_CLUSTER } else { KEY_NAMES };
        self.script(flags, &[&[key_names], parts].concat())
    }

    /// A script that also uses `floor_key` and `EPOCH_KEY`.
    pub(super) fn script_with_epoch(&self, flags: Flags, parts: &[&str]) -> Script {
        if !self.settings.cluster {
            // Outside a Cluster, `script_with_floor` defines both.
            return self.script_with_floor(flags, parts);
        }

        // The epoch's key is in another slot than the lock key.
        let key_names = [EPOCH_KEY_IN_CLUSTER, KEY_NAMES_IN_CLUSTER];
        self.script(flags.cross_slot(), &[&key_names, parts].concat())
    }

    fn first_line(&self, flags: Flags) -> String {
        if self.dialect.flags {
            return flags.shebang().to_owned();
        }

        // A Lua expression for a key that never exists, derived from the script's first key. A
        // plain key is named by the user, so a name derived from it might be another application's.
        let missing_key = if self.settings.plain { "'{{prefix}}:-'" } else { "KEYS[1] .. ':-'" };
        flags.noop_write(missing_key)
    }
}

/// What a script may do when the server is out of memory (OOM), and in a Cluster. Redis 7
/// introduced these flags.
#[derive(Clone, Copy)]
pub(super) enum Flags {
    /// No flag: when memory is short, the server rejects the whole script, so that no grant is half
    /// written.
    DenyOom,
    /// As `DenyOom`, and in a Cluster the script may use keys of all slots of a server.
    DenyOomAndCrossSlot,
    /// The script runs even when memory is short, since it needs almost none to end or keep a
    /// lease. Scripts that only read have this flag too, and not `no-writes`: with that flag, a
    /// replica would serve them from its own data.
    AllowOom,
    /// As `AllowOom`, and in a Cluster the script may use keys of all slots of a server.
    AllowOomAndCrossSlot,
}

impl Flags {
    const fn cross_slot(self) -> Self {
        match self {
            Self::DenyOom | Self::DenyOomAndCrossSlot => Self::DenyOomAndCrossSlot,
            Self::AllowOom | Self::AllowOomAndCrossSlot => Self::AllowOomAndCrossSlot,
        }
    }

    /// The first line of a script, for a server that supports flags.
    const fn shebang(self) -> &'static str {
        match self {
            Self::DenyOom => "#!lua\n",
            Self::DenyOomAndCrossSlot => "#!lua flags=allow-cross-slot-keys\n",
            Self::AllowOom => "#!lua flags=allow-oom\n",
            Self::AllowOomAndCrossSlot => "#!lua flags=allow-oom,allow-cross-slot-keys\n",
        }
    }

    /// The first line of a script, for a server without flags: a write to a missing key, which
    /// changes nothing but has the effect of the flags.
    ///
    /// - A replica rejects every write, so it does not run the script on its own data.
    /// - When memory is short, the server rejects a script that begins with `SETRANGE`. After a
    ///   `DEL`, it lets the script write.
    fn noop_write(self, missing_key: &str) -> String {
        match self {
            Self::DenyOom | Self::DenyOomAndCrossSlot => {
                format!("redis.call('SETRANGE', {missing_key}, '0', '')\n")
            }
            Self::AllowOom | Self::AllowOomAndCrossSlot => {
                format!("redis.call('DEL', {missing_key})\n")
            }
        }
    }
}
