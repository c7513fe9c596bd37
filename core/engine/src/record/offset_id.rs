//! RocketMQ's offset message id, which contains the store's address and the record's position.
#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::unwrap_used))]

use std::net::{IpAddr, SocketAddr};

use crate::base::bytes::array;

/// Returns the offset message id of the record at `position` in the log of the store with this
/// address.
///
/// It has upper-case hexadecimal digits: the address in 4 or 16 bytes, the port in 4 bytes and the
/// position in 8 bytes. With an IPv4 address, it cannot be distinguished from a unique id.
///
/// ```
/// use spanlog::record::{offset_id, parse_offset_id};
/// let host = "10.0.0.5:10911".parse().unwrap();
/// let id = offset_id(host, 0x4000_0000);
/// assert_eq!(id, "0A00000500002A9F0000000040000000");
/// assert_eq!(parse_offset_id(&id), Some((host, 0x4000_0000)));
/// ```
#[must_use]
pub fn offset_id(host: SocketAddr, position: u64) -> String {
    let address = match host.ip() {
        IpAddr::V4(address) => format!("{:08X}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032X}", address.to_bits()),
    };
    format!("{address}{:08X}{position:016X}", host.port())
}

/// Returns the address and the position that an [`offset_id`] contains, or `None` if `id` is not
/// one.
#[must_use]
pub fn parse_offset_id(id: &str) -> Option<(SocketAddr, u64)> {
    let digits = id.bytes().map(|digit| char::from(digit).to_digit(16));
    let nibbles: Vec<u8> = digits.map(|digit| Some(digit? as u8)).collect::<Option<_>>()?;
    let (pairs, []) = nibbles.as_chunks::<2>() else { return None };
    let bytes: Vec<u8> = pairs.iter().map(|[high, low]| high << 4 | low).collect();
    let width = bytes.len().checked_sub(12)?;
    let address = match width {
        4 => IpAddr::from(array::<4>(&bytes, 0)?),
        16 => IpAddr::from(array::<16>(&bytes, 0)?),
        _ => return None,
    };
    let port = u16::try_from(u32::from_be_bytes(array(&bytes, width)?)).ok()?;
    Some((SocketAddr::new(address, port), u64::from_be_bytes(array(&bytes, width + 4)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_ids_round_trip() {
        let four = "0A00000500002A9F0000000040000000";
        let six = "20010DB8000000000000000000000001000000010000000000000007";
        for text in [four, six] {
            let (host, position) = parse_offset_id(text).unwrap();
            assert_eq!(offset_id(host, position), text);
            assert_eq!(parse_offset_id(&text.to_lowercase()), Some((host, position)));
        }
    }

    #[test]
    fn malformed_ids_are_rejected() {
        let long_port = "0A000005FFFFFFFF0000000040000000";
        for text in ["", "0A", "0A00000500002A9F000000004000000G", long_port, "order-7"] {
            assert_eq!(parse_offset_id(text), None, "{text}");
        }
    }
}
