//! Decides which addresses a node may connect to on a client's request: those on the public internet, and those that
//! the operator allows.
//!
//! Without these rules, a client could have the node reach services that only the node can reach (SSRF).

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// Addresses of cloud metadata services, which give a machine its credentials. An operator can allow them only one by
/// one, not as part of a larger network.
const METADATA: [IpAddr; 9] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254)),
    // AWS, for containers.
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 2)),
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 23)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
    // Azure. The number looks like a public address.
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// Special IPv4 networks and their kinds. Narrower networks come before those that contain them.
const V4: [([u8; 4], u32, &str); 16] = [
    ([0, 0, 0, 0], 8, "unspecified"),
    ([10, 0, 0, 0], 8, "private"),
    ([100, 64, 0, 0], 10, "private"),
    ([127, 0, 0, 0], 8, "loopback"),
    ([169, 254, 0, 0], 16, "link-local"),
    ([172, 16, 0, 0], 12, "private"),
    ([192, 0, 0, 0], 24, "reserved"),
    ([192, 0, 2, 0], 24, "reserved"),
    ([192, 88, 99, 0], 24, "reserved"),
    ([192, 168, 0, 0], 16, "private"),
    ([198, 18, 0, 0], 15, "reserved"),
    ([198, 51, 100, 0], 24, "reserved"),
    ([203, 0, 113, 0], 24, "reserved"),
    ([224, 0, 0, 0], 4, "multicast"),
    ([255, 255, 255, 255], 32, "broadcast"),
    ([240, 0, 0, 0], 4, "reserved"),
];

/// Special IPv6 networks and their kinds. Addresses outside these and outside 2000::/3 are unassigned, and refused
/// too.
const V6: [([u16; 8], u32, &str); 13] = [
    ([0, 0, 0, 0, 0, 0, 0, 0], 128, "unspecified"),
    ([0, 0, 0, 0, 0, 0, 0, 1], 128, "loopback"),
    ([0x64, 0xff9b, 0, 0, 0, 0, 0, 0], 96, "translated"),
    ([0x64, 0xff9b, 1, 0, 0, 0, 0, 0], 48, "translated"),
    ([0xfc00, 0, 0, 0, 0, 0, 0, 0], 7, "private"),
    ([0xfe80, 0, 0, 0, 0, 0, 0, 0], 10, "link-local"),
    ([0xfec0, 0, 0, 0, 0, 0, 0, 0], 10, "private"),
    ([0xff00, 0, 0, 0, 0, 0, 0, 0], 8, "multicast"),
    // Teredo, ORCHID and similar.
    ([0x2001, 0, 0, 0, 0, 0, 0, 0], 23, "translated"),
    ([0x2001, 0xdb8, 0, 0, 0, 0, 0, 0], 32, "reserved"),
    // 6to4: contains an arbitrary IPv4 address.
    ([0x2002, 0, 0, 0, 0, 0, 0, 0], 16, "translated"),
    ([0x3fff, 0, 0, 0, 0, 0, 0, 0], 20, "reserved"),
    ([0x5f00, 0, 0, 0, 0, 0, 0, 0], 16, "reserved"),
];

/// A network such as `10.1.0.0/16`, or a single address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    address: IpAddr,
    bits: u32,
}

/// Why a text is not a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    #[error("must be a network such as 10.1.0.0/16 or fd00::/8")]
    Malformed,
    #[error("has bits beyond its length: give the first address of the network")]
    HostBits,
}

impl FromStr for Network {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, NetworkError> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(|_| NetworkError::Malformed)?;
        let whole = if address.is_ipv4() { 32 } else { 128 };
        let bits = match bits {
            None => whole,
            Some(bits) => bits.parse().ok().filter(|bits| *bits <= whole).ok_or(NetworkError::Malformed)?,
        };
        // An IPv4-mapped address is compared as IPv4, so a network of mapped addresses would never match.
        if address.to_canonical() != address {
            return Err(NetworkError::Malformed);
        }
        let network = Self { address, bits };
        if masked(address, bits) == number(address) { Ok(network) } else { Err(NetworkError::HostBits) }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.bits)
    }
}

impl Network {
    fn contains(self, address: IpAddr) -> bool {
        self.address.is_ipv4() == address.is_ipv4() && masked(address, self.bits) == number(self.address)
    }

    fn is_single(self) -> bool {
        self.bits == if self.address.is_ipv4() { 32 } else { 128 }
    }
}

/// The address in the upper bits, so that IPv4 and IPv6 networks are compared alike.
fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn masked(address: IpAddr, bits: u32) -> u128 {
    number(address) & u128::MAX.checked_shl(128 - bits).unwrap_or(0)
}

/// The kind of special address that a node must not connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockedAddress(pub &'static str);

/// Returns the address to connect to if it is allowed. An IPv4-mapped address becomes the IPv4 address.
pub fn check_address(address: IpAddr, allowed: &[Network]) -> Result<IpAddr, BlockedAddress> {
    let address = address.to_canonical();
    let Err(blocked) = classify(address) else { return Ok(address) };
    if is_named(address, allowed) { Ok(address) } else { Err(blocked) }
}

/// Whether the operator's networks contain an address. It is not enough that the address is public.
pub fn is_named(address: IpAddr, allowed: &[Network]) -> bool {
    let address = address.to_canonical();
    let is_metadata = METADATA.contains(&address);
    allowed.iter().any(|network| network.contains(address) && (!is_metadata || network.is_single()))
}

fn classify(address: IpAddr) -> Result<(), BlockedAddress> {
    if METADATA.contains(&address) {
        return Err(BlockedAddress("metadata"));
    }
    let kind = match address {
        IpAddr::V4(_) => V4.iter().find_map(|(octets, bits, kind)| {
            let network = Network { address: Ipv4Addr::from(*octets).into(), bits: *bits };
            network.contains(address).then_some(*kind)
        }),
        IpAddr::V6(v6) => {
            let named = V6.iter().find_map(|(segments, bits, kind)| {
                let network = Network { address: Ipv6Addr::from(*segments).into(), bits: *bits };
                network.contains(address).then_some(*kind)
            });
            let is_global = v6.segments()[0] & 0xe000 == 0x2000;
            named.or((!is_global).then_some("reserved"))
        }
    };
    kind.map_or(Ok(()), |kind| Err(BlockedAddress(kind)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blocked_kind(address: &str) -> Option<&'static str> {
        check_address(address.parse().unwrap(), &[]).err().map(|blocked| blocked.0)
    }

    #[test]
    fn check_address_allows_only_the_public_internet() {
        for (address, expected) in [
            ("0.0.0.0", "unspecified"),
            ("0.1.2.3", "unspecified"),
            ("10.0.0.1", "private"),
            ("100.64.0.1", "private"),
            ("100.127.255.255", "private"),
            ("127.0.0.1", "loopback"),
            ("127.255.255.254", "loopback"),
            ("169.254.1.1", "link-local"),
            ("169.254.169.254", "metadata"),
            ("168.63.129.16", "metadata"),
            ("100.100.100.200", "metadata"),
            ("192.0.0.192", "metadata"),
            ("172.16.0.1", "private"),
            ("172.31.255.255", "private"),
            ("192.0.0.1", "reserved"),
            ("192.0.2.1", "reserved"),
            ("192.168.1.1", "private"),
            ("198.19.0.1", "reserved"),
            ("198.51.100.7", "reserved"),
            ("203.0.113.7", "reserved"),
            ("224.0.0.1", "multicast"),
            ("239.255.255.255", "multicast"),
            ("240.0.0.1", "reserved"),
            ("255.255.255.255", "broadcast"),
            ("::", "unspecified"),
            ("::1", "loopback"),
            ("::127.0.0.1", "reserved"),
            ("::ffff:127.0.0.1", "loopback"),
            ("::ffff:10.1.2.3", "private"),
            ("::ffff:169.254.169.254", "metadata"),
            ("::ffff:0:127.0.0.1", "reserved"),
            ("64:ff9b::7f00:1", "translated"),
            ("64:ff9b::808:808", "translated"),
            ("64:ff9b:1::a00:1", "translated"),
            ("100::1", "reserved"),
            ("2001::1", "translated"),
            ("2001:db8::1", "reserved"),
            ("2002:7f00:1::", "translated"),
            ("3fff::1", "reserved"),
            ("4000::1", "reserved"),
            ("fc00::1", "private"),
            ("fd12:3456::1", "private"),
            ("fd00:ec2::254", "metadata"),
            ("fe80::1", "link-local"),
            ("febf::1", "link-local"),
            ("fec0::1", "private"),
            ("ff02::1", "multicast"),
        ] {
            assert_eq!(blocked_kind(address), Some(expected), "{address}");
        }
        for address in
            ["1.1.1.1", "8.8.8.8", "100.63.255.255", "100.128.0.0", "172.15.0.1", "172.32.0.1", "192.167.1.1"]
        {
            assert_eq!(blocked_kind(address), None, "{address}");
        }
        for address in ["2606:4700::1111", "2a00:1450::1", "2001:4860:4860::8888", "::ffff:8.8.8.8"] {
            assert_eq!(blocked_kind(address), None, "{address}");
        }
    }

    #[test]
    fn check_address_maps_ipv4_mapped_addresses_to_ipv4() {
        let mapped = "::ffff:8.8.4.4".parse().unwrap();
        assert_eq!(check_address(mapped, &[]), Ok("8.8.4.4".parse().unwrap()));
        let allowed = ["127.0.0.0/8".parse().unwrap()];
        assert_eq!(check_address("::ffff:127.0.0.2".parse().unwrap(), &allowed), Ok("127.0.0.2".parse().unwrap()));
    }

    #[test]
    fn operator_allows_networks_but_metadata_addresses_only_one_by_one() {
        let allows = |allowed: &[&str], address: &str| {
            let allowed: Vec<Network> = allowed.iter().map(|text| text.parse().unwrap()).collect();
            check_address(address.parse().unwrap(), &allowed).is_ok()
        };
        assert!(allows(&["10.1.0.0/16"], "10.1.255.1"));
        assert!(!allows(&["10.1.0.0/16"], "10.2.0.1"));
        assert!(allows(&["fd00::/8", "127.0.0.1"], "127.0.0.1"));
        assert!(!allows(&["127.0.0.1"], "127.0.0.2"));
        assert!(!allows(&["0.0.0.0/0"], "::1"), "IPv6 is not in an IPv4 network");
        assert!(allows(&["0.0.0.0/0"], "192.168.0.1"));
        assert!(!allows(&["0.0.0.0/0"], "169.254.169.254"));
        assert!(!allows(&["fd00::/8"], "fd00:ec2::254"));
        assert!(!allows(&["fd00::/8"], "fd20:ce::254"));
        assert!(!allows(&["169.254.0.0/16"], "169.254.170.2"));
        assert!(allows(&["169.254.169.254/32"], "169.254.169.254"));
    }

    #[test]
    fn network_parses_only_canonical_prefixes() {
        for good in ["127.0.0.0/8", "10.0.0.7", "::1", "fd00::/8", "0.0.0.0/0", "::/0"] {
            assert!(good.parse::<Network>().is_ok(), "{good}");
        }
        for bad in ["", "localhost", "10.0.0.0/33", "10.0.0.0/x", "10.0.0.0/-1", "::/129", "::ffff:10.0.0.0/104"] {
            assert_eq!(bad.parse::<Network>(), Err(NetworkError::Malformed), "{bad}");
        }
        assert_eq!("10.0.0.1/8".parse::<Network>(), Err(NetworkError::HostBits));
    }
}
