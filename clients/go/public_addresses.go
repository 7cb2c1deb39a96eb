// Addresses on the internet, to which no credentials go without TLS.

package switchboard

import (
	"fmt"
	"net/netip"
)

var (
	privateNetworks = []netip.Prefix{
		netip.MustParsePrefix("0.0.0.0/8"),
		netip.MustParsePrefix("10.0.0.0/8"),
		netip.MustParsePrefix("100.64.0.0/10"),
		netip.MustParsePrefix("127.0.0.0/8"),
		netip.MustParsePrefix("169.254.0.0/16"),
		netip.MustParsePrefix("172.16.0.0/12"),
		netip.MustParsePrefix("192.0.0.0/24"),
		netip.MustParsePrefix("192.168.0.0/16"),
		netip.MustParsePrefix("198.18.0.0/15"),
		netip.MustParsePrefix("224.0.0.0/3"),
	}
	globalUnicast = netip.MustParsePrefix("2000::/3")
	// nat64 has the addresses that end in one of IPv4.
	nat64 = netip.MustParsePrefix("64:ff9b::/96")
)

// isPublic returns false for a name.
func isPublic(host string) bool {
	address, err := netip.ParseAddr(host)
	if err != nil {
		return false
	}

	address = address.WithZone("").Unmap()
	if nat64.Contains(address) {
		address, _ = netip.AddrFromSlice(address.AsSlice()[12:])
	}
	if address.Is6() {
		return globalUnicast.Contains(address)
	}

	for _, network := range privateNetworks {
		if network.Contains(address) {
			return false
		}
	}
	return true
}

func errExposure(address string) error {
	return fmt.Errorf("no key goes over http:// to the public address %s; use https://, or a private address or tunnel",
		address)
}
