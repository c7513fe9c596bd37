//! The IP addresses from which a store accepts connections.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use spanlog_engine::error::{Error, ErrorKind, Result};

/// The text format, for error messages.
pub(super) const FORM: &str =
    "IP addresses or networks such as 10.0.0.0/8 separated by ',', or none";

/// Length of the prefix `::ffff:0:0/96` of IPv4-mapped IPv6 addresses.
const MAPPED_PREFIX_BITS: u8 = 96;

/// A set of IP addresses. The text format is a list of addresses and CIDR networks separated by
/// commas, or `none`. An IPv4-mapped IPv6 address is the same as its IPv4 address.
///
/// ```
/// use spanlog::config::AddressSet;
/// let allowed: AddressSet = "10.0.0.0/8,::1".parse()?;
/// assert!(allowed.contains([10, 1, 2, 3].into()) && !allowed.contains([127, 0, 0, 1].into()));
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressSet {
    networks: Vec<IpNet>,
}

impl AddressSet {
    /// Returns true if the set contains `address`.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.networks.iter().any(|network| network.contains(&address))
    }
}

impl fmt::Display for AddressSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let networks: Vec<_> = self.networks.iter().map(IpNet::to_string).collect();
        f.write_str(&if networks.is_empty() { "none".into() } else { networks.join(",") })
    }
}

impl FromStr for AddressSet {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        if text == "none" {
            return Ok(Self::default());
        }
        let networks = text.split(',').map(|part| network(part.trim())).collect::<Option<_>>();
        let message = || format!("addresses are {text:?}: they must be {FORM}");
        Ok(Self { networks: networks.ok_or_else(|| Error::new(ErrorKind::Invalid, message()))? })
    }
}

/// Parses `ADDRESS` or `ADDRESS/PREFIX`.
fn network(text: &str) -> Option<IpNet> {
    let network = match text.split_once('/') {
        // Not the parser of `IpNet`: it accepts leading zeros, which other programs read as octal.
        Some((address, prefix)) => IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok()?,
        None => IpNet::from(text.parse::<IpAddr>().ok()?),
    };
    let address = network.addr().to_canonical();
    if address == network.addr() {
        return Some(network);
    }
    IpNet::new(address, network.prefix_len().checked_sub(MAPPED_PREFIX_BITS)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_contain_exactly_their_addresses() {
        let rows = [
            ("10.0.0.1", "10.0.0.1", "10.0.0.0"),
            ("10.0.0.0/9", "10.127.255.255", "10.128.0.0"),
            ("10.0.0.0/8", "::ffff:10.0.0.1", "::10.0.0.1"),
            ("::ffff:10.0.0.0/104", "10.0.0.1", "11.0.0.1"),
            ("0.0.0.0/0", "255.0.0.1", "::1"),
            ("::/0", "ffff::1", "::ffff:10.0.0.1"),
            ("::1, 2001:db8::/32", "2001:db8:ffff::", "2001:db9::"),
        ];
        for (text, inside, outside) in rows {
            let set: AddressSet = text.parse().unwrap();
            assert!(set.contains(inside.parse().unwrap()), "{text}");
            assert!(!set.contains(outside.parse().unwrap()), "{text}");
        }
    }

    #[test]
    fn invalid_networks_are_rejected() {
        let bad_addresses = ["", "host", "::1,", "010.0.0.0/8"];
        let bad_prefixes = ["10.0.0.0/", "10.0.0.0/33", "::/129", "::ffff:1.0.0.0/8"];
        for text in bad_addresses.into_iter().chain(bad_prefixes) {
            assert_eq!(
                text.parse::<AddressSet>().unwrap_err().kind(),
                ErrorKind::Invalid,
                "{text}"
            );
        }
    }
}
