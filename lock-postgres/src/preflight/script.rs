//! Runs `BACKEND_SQL`, the script that installs, upgrades and repairs the schema, when connecting.

use std::time::Duration;

use leasehold::{Result, observe};

use super::{facts::Facts, schema_state::SchemaState};
use crate::{
    connect::{Link, ValidatedConfig},
    schema::{self, IfBusy},
};

/// How long to wait for a concurrent installer if locks work without the script.
const OPTIONAL_LOCK_TIMEOUT: Duration = Duration::from_millis(300);

/// Runs the installation script, and updates `facts`.
///
/// There are two attempts, so that processes that start together don't all run it. If another
/// process is running the script, the first attempt only waits for that. The second attempt follows
/// if the schema still needs the script, and runs it in any case.
pub(super) async fn run(
    link: &mut Link,
    facts: &mut Facts,
    settings: &ValidatedConfig,
) -> Result<()> {
    for if_busy in [IfBusy::WaitAndSkip, IfBusy::WaitAndInstall] {
        // Locks need neither the fence nor the newest schema.
        let is_optional = facts.schema_state().is_usable();
        let max_wait = settings.dialer.lock_timeout();
        let wait = if is_optional { max_wait.min(OPTIONAL_LOCK_TIMEOUT) } else { max_wait };
        let sql = schema::installation(&settings.schema, if_busy, wait);

        match link.execute_script(&sql).await {
            Ok(()) => *facts = Facts::read(link, settings).await?,
            // An error with a code comes from the server, rather than from a broken connection.
            Err(error) if is_optional && error.code().is_some() => {
                let server = &settings.dialer.display_name;
                let error = &error as &dyn std::error::Error;
                observe::warn!(server, error, "can't upgrade or repair the schema now");
                return Ok(());
            }
            Err(error) => {
                let is_upgrade = matches!(facts.schema_state(), SchemaState::TooOld { .. });
                let verb = if is_upgrade { "upgrade" } else { "install" };
                let context = format!("can't {verb} the schema `{}`", settings.schema);
                return Err(error.with_context(context));
            }
        }

        if !facts.should_run_script() {
            break;
        }
    }
    Ok(())
}
