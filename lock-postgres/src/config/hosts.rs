//! Turns the options `host`, `hostaddr` and `port` into the list of hosts that the dialer tries.
//!
//! As in libpq, each option is a comma-separated list, and the entries at one position describe one
//! host. A single port applies to all hosts.

use leasehold::Result;

use super::address::Address;
use crate::connect::Host;

const DEFAULT_PORT: u16 = 5432;

impl Address<'_> {
    /// Removes the three options, and returns at least one host.
    pub(super) fn take_hosts(&mut self) -> Result<Vec<Host>> {
        let names = self.take_list("host");
        let ips = self.take_list("hostaddr");
        let ports = self.take_list("port");

        let host_names = if names.is_empty() { &ips } else { &names };
        if host_names.is_empty() || host_names.iter().any(String::is_empty) {
            let bound = "a url with a host, or with `host=FOLDER` for PostgreSQL's socket";
            return Err(self.invalid(bound));
        }
        let ips_fit = ips.is_empty() || ips.len() == host_names.len();
        let ports_fit = ports.len() <= 1 || ports.len() == host_names.len();
        if !ips_fit || !ports_fit {
            return Err(self.invalid("a url with as many ports (`port`) and `hostaddr`s as hosts"));
        }

        let mut hosts = Vec::new();
        for (index, name) in host_names.iter().enumerate() {
            let port = match ports.get(index).or(ports.first()).map(String::as_str) {
                None | Some("") => DEFAULT_PORT,
                Some(port) => port.parse().map_err(|_| self.invalid_value("port"))?,
            };
            let address = match ips.get(index) {
                None => None,
                Some(ip) => Some(ip.parse().map_err(|_| self.invalid_value("hostaddr"))?),
            };
            hosts.push(Host { name: name.clone(), address, port });
        }
        Ok(hosts)
    }

    fn take_list(&mut self, option: &str) -> Vec<String> {
        let Some(list) = self.take(option) else { return Vec::new() };
        list.split(',').map(str::to_owned).collect()
    }
}
