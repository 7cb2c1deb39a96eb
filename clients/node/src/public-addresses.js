/** Addresses on the internet, to which no credentials go without TLS. */
import { BlockList, isIP } from 'node:net';

/** IPv4 networks that are not public. */
const PRIVATE_NETWORKS = [
  '0.0.0.0/8', '10.0.0.0/8', '100.64.0.0/10', '127.0.0.0/8', '169.254.0.0/16', '172.16.0.0/12',
  '192.0.0.0/24', '192.168.0.0/16', '198.18.0.0/15', '224.0.0.0/3',
];

/** Prefixes of 96 bits that an IPv4 address follows: as a mapped one, and behind NAT64. */
const IPV4_PREFIXES = ['::ffff:', '64:ff9b::'];

/** @type {{ routed: BlockList, reserved: BlockList } | undefined} */
let networks;

/** @param {string} host a name gives false */
export function isPublic(host) {
  const family = isIP(host);
  if (family === 0) return false;

  networks ??= listNetworks();
  const address = family === 4 ? `::ffff:${host}` : host.replace(/%.*/, '');
  return networks.routed.check(address, 'ipv6') && !networks.reserved.check(address, 'ipv6');
}

/** @param {string} address */
export function exposureMessage(address) {
  return `no key goes over http:// to the public address ${address}; use https://, or a private address or tunnel`;
}

function listNetworks() {
  const routed = new BlockList();
  const reserved = new BlockList();
  routed.addSubnet('2000::', 3, 'ipv6');

  for (const prefix of IPV4_PREFIXES) {
    routed.addSubnet(`${prefix}0.0.0.0`, 96, 'ipv6');
    for (const network of PRIVATE_NETWORKS) {
      const [start, bits] = network.split('/');
      reserved.addSubnet(prefix + start, 96 + Number(bits), 'ipv6');
    }
  }
  return { routed, reserved };
}
