import { createSocket } from 'node:dgram';
import { lookup } from 'node:dns/promises';
import { isIP } from 'node:net';
import { networkInterfaces } from 'node:os';
import { advertised, isWildcard } from '../../../broker/config/cluster.js';
import type { Config } from '../../../broker/config/config.js';
import { isLoopback } from '../../../broker/config/security.js';
import { formatAddress, parseAddress } from '../../../cluster/underlay/io/address.js';
import type { Address } from '../../../cluster/underlay/message.js';
import type { Log } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';

/** At most this many seeds are used to find the outgoing address. */
const SEEDS_TRIED_MAX = 4;

/**
 * Returns the address that this host advertises: `cluster.advertise` if set, otherwise the bound address. For a
 * wildcard bind it is the source address of the route to a seed (the kernel knows it without sending anything), or else
 * the first address that is not loopback.
 *
 * @throws ShoalError SHOAL_CLUSTER_ADDRESS if there is no such address.
 */
export async function advertisedAddress({ cluster }: Config, log: Log): Promise<Address> {
  const { host, port, advertise } = cluster;
  if (advertise !== undefined) {
    const target = advertised(advertise, port)!;
    return formatAddress(target.host, target.port);
  }
  if (!isWildcard(host)) return formatAddress(host.replace(/^\[(.*)\]$/, '$1'), port);
  const family = host === '0.0.0.0' ? 4 : 0;
  for (const seed of cluster.seeds.slice(0, SEEDS_TRIED_MAX)) {
    const own = await sourceTowards(seed, family);
    if (own !== undefined && !isLoopback(own)) return formatAddress(own, port);
  }
  const [first, ...others] = outerAddresses(family);
  if (first === undefined) {
    throw new ShoalError(
      'SHOAL_CLUSTER_ADDRESS',
      `cluster.host is ${host}, and this machine has no address but loopback that others could reach`,
    );
  }
  if (others.length > 0) {
    const fields = { advertised: formatAddress(first, port), others };
    log.warn(
      fields,
      'this machine has several addresses; set cluster.advertise if other nodes must use a different one',
    );
  }
  return formatAddress(first, port);
}

function outerAddresses(family: 4 | 0): string[] {
  return Object.values(networkInterfaces())
    .flatMap(list => list ?? [])
    .filter(({ internal, address }) => !internal && !address.startsWith('fe80:'))
    .map(({ address }) => address)
    .filter(address => family === 0 || isIP(address) === family)
    .sort((left, right) => isIP(left) - isIP(right));
}

/** Returns the local source address of the route to a seed, or undefined if the seed has no address or no route. */
async function sourceTowards(seed: string, family: 4 | 0): Promise<string | undefined> {
  const name = parseAddress(seed)?.host ?? seed;
  try {
    const target = await lookup(name, { family });
    return await sourceOf(target.address, target.family === 6 ? 'udp6' : 'udp4');
  } catch {
    return undefined;
  }
}

function sourceOf(ip: string, type: 'udp4' | 'udp6'): Promise<string | undefined> {
  const socket = createSocket(type);
  return new Promise(resolve => {
    const finish = (own: string | undefined) => {
      socket.close();
      resolve(own);
    };
    socket.once('error', () => finish(undefined));
    socket.connect(9, ip, () => finish(socket.address().address));
  });
}
