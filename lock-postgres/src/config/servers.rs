//! Turns the options `host`, `hostaddr` and `port` into the list of servers that the dialer tries.
//!
//! As in libpq, each option is a comma-separated list, and the entries at one position describe one
//! server. A single port applies to all hosts.

use leasehold::Result;

use super::address::Address;
use crate::connect::Server;

const DEFAULT_PORT: u16 = 5432;

impl Address<'_> {
    /// Removes the three options, and returns at least one server.
    pub(super) fn take_servers(&mut self) -> Result<Vec<Server>> {
        let names = self.take_list("host");
        let ips = self.take_list("hostaddr");
        let ports = self.take_list("port");

        let hosts = if names.is_empty() { &ips } else { &names };
        if hosts.is_empty() || hosts.iter().any(String::is_empty) {
            let bound = "a url with a host, or with `host=FOLDER` for PostgreSQL's socket";
            return Err(self.invalid(bound));
        }
        let ips_fit = ips.is_empty() || ips.len() == hosts.len();
        let ports_fit = ports.len() <= 1 || ports.len() == hosts.len();
        if !ips_fit || !ports_fit {
            return Err(self.invalid("a url with as many ports (`port`) and `hostaddr`s as hosts"));
        }

        let mut servers = Vec::new();
        for (index, host) in hosts.iter().enumerate() {
            let port = match ports.get(index).or(ports.first()).map(String::as_str) {
                None | Some("") => DEFAULT_PORT,
                Some(port) => port.parse().map_err(|_| self.invalid_value("port"))?,
            };
            let address = match ips.get(index) {
                None => None,
                Some(ip) => Some(ip.parse().map_err(|_| self.invalid_value("hostaddr"))?),
            };
            servers.push(Server { host: host.clone(), address, port });
        }
        Ok(servers)
    }

    fn take_list(&mut self, option: &str) -> Vec<String> {
        let Some(list) = self.take(option) else { return Vec::new() };
        list.split(',').map(str::to_owned).collect()
    }
}
