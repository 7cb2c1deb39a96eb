"""Addresses on the internet, to which no credentials go without TLS."""

from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address

PRIVATE_NETWORKS = (
    IPv4Network("0.0.0.0/8"),
    IPv4Network("10.0.0.0/8"),
    IPv4Network("100.64.0.0/10"),
    IPv4Network("127.0.0.0/8"),
    IPv4Network("169.254.0.0/16"),
    IPv4Network("172.16.0.0/12"),
    IPv4Network("192.0.0.0/24"),
    IPv4Network("192.168.0.0/16"),
    IPv4Network("198.18.0.0/15"),
    IPv4Network("224.0.0.0/3"),
)

GLOBAL_UNICAST = IPv6Network("2000::/3")

IPV4_PREFIXES = (IPv6Network("::ffff:0:0/96"), IPv6Network("64:ff9b::/96"))
"""Networks whose addresses end in one of IPv4: as a mapped one, and behind NAT64."""


def is_public(host: str) -> bool:
    """A name gives False."""
    try:
        address = ip_address(host)
    except ValueError:
        return False

    if isinstance(address, IPv6Address):
        if not any(address in network for network in IPV4_PREFIXES):
            return address in GLOBAL_UNICAST
        address = IPv4Address(address.packed[-4:])
    return not any(address in network for network in PRIVATE_NETWORKS)


def exposure_message(address: str) -> str:
    return f"no key goes over http:// to the public address {address}; use https://, or a private address or tunnel"
