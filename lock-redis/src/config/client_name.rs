//! The name of the backend's connections, which `CLIENT LIST` shows.

use leasehold::{Error, Holder, Result};

/// The longest name of a connection, in bytes.
const MAX_LEN: usize = 128;

/// Rejects a connection name that the server would reject.
pub(super) fn check(name: &str) -> Result<()> {
    let is_visible = name.bytes().all(|byte| byte.is_ascii_graphic());
    if is_visible && (1..=MAX_LEN).contains(&name.len()) {
        return Ok(());
    }
    let bound = format!("1 to {MAX_LEN} visible ASCII characters, without a space");
    Err(Error::invalid("client_name", format_args!("{name:?}"), bound))
}

/// This program's name, reduced to a valid connection name.
pub(super) fn of_program() -> String {
    let process = Holder::this_process();
    let program = process.label().unwrap_or_default();
    let name: String = program.chars().filter(char::is_ascii_graphic).take(MAX_LEN).collect();
    if name.is_empty() { "leasehold".to_owned() } else { name }
}
