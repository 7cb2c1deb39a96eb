package switchboard.service;

import java.net.InetAddress;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.Set;

/** Addresses on the internet, to which no credentials go without TLS. */
final class PublicAddresses {
    private static final int IPV4_BYTES = 4;

    /** IPv4 network whose address begins with these two numbers, and continues with zeros. */
    private record Network(int first, int second, int bits) {
        boolean contains(int address) {
            return (address ^ (first << 24 | second << 16)) >>> Integer.SIZE - bits == 0;
        }
    }

    private static final List<Network> PRIVATE_NETWORKS = List.of(
            new Network(0, 0, 8), new Network(10, 0, 8), new Network(100, 64, 10), new Network(127, 0, 8),
            new Network(169, 254, 16), new Network(172, 16, 12), new Network(192, 0, 24), new Network(192, 168, 16),
            new Network(198, 18, 15), new Network(224, 0, 3));

    /** Bytes before an IPv4 address, in hex: alone, as a mapped one, and behind NAT64. */
    private static final Set<String> IPV4_PREFIXES =
            Set.of("", "00000000000000000000ffff", "0064ff9b0000000000000000");

    private PublicAddresses() { }

    static boolean isPublic(InetAddress address) {
        byte[] bytes = address.getAddress();
        int prefixBytes = bytes.length - IPV4_BYTES;
        if (!IPV4_PREFIXES.contains(HexFormat.of().formatHex(Arrays.copyOf(bytes, prefixBytes)))) {
            // 2000::/3
            return (bytes[0] & 0xE0) == 0x20;
        }

        int ipv4 = ByteBuffer.wrap(bytes).getInt(prefixBytes);
        return PRIVATE_NETWORKS.stream().noneMatch(network -> network.contains(ipv4));
    }

    static String exposureMessage(InetAddress address) {
        return "no key goes over http:// to the public address " + address.getHostAddress()
                + "; use https://, or a private address or tunnel";
    }
}
