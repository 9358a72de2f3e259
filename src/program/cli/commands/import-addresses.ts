/** Compares the addresses of an imported configuration with this machine. It opens no port, because mosquitto may still run. */

import { lookup } from 'node:dns/promises';
import { existsSync } from 'node:fs';
import { isIPv4, SocketAddress } from 'node:net';
import { networkInterfaces } from 'node:os';
import { dirname } from 'node:path';
import type { ListenerSettings } from '../../../broker/config/listeners.js';
import type { Translation } from '../../../broker/config/mosquitto.js';

/** Returns the first IPv4 address of each network interface that has one, by the interface's name. */
export function interfaceAddresses(): Map<string, string> {
  return new Map(
    Object.entries(networkInterfaces()).flatMap(([name, addresses]) => {
      const first = addresses?.find(({ family }) => family === 'IPv4');
      return first === undefined ? [] : [[name, first.address] as const];
    }),
  );
}

/** A missing address or folder is only a note, because another machine or a service manager may provide it. */
export async function checkAddress(
  listener: ListenerSettings,
  { problems, notes }: Pick<Translation, 'problems' | 'notes'>,
): Promise<void> {
  const key = `listeners.${listener.name}`;
  if (listener.kind === 'unix') {
    const folder = dirname(listener.socketFile!);
    if (!existsSync(folder))
      notes.push(`the node cannot start until ${folder} exists: create it, or change ${key}.socketFile`);
    return;
  }
  const { host } = listener;
  const found = await lookup(host, { all: true }).catch(() => []);
  const [first, ...others] = new Set(found.map(({ address }) => address));
  if (first === undefined)
    problems.push(
      `the node cannot start, because ${host} has no address here: set ${key}.host to an address`,
    );
  else if (isForeign(first))
    notes.push(`the node starts only on a machine with the address ${first}: otherwise change ${key}.host`);
  else if (others.length > 0)
    notes.push(
      `${key} serves only ${first}, where mosquitto served all addresses of ${host}: add a listener for ${others.join(' and ')}`,
    );
}

function isForeign(address: string): boolean {
  if (address === '0.0.0.0' || address.startsWith('127.')) return false;
  const canonical = isIPv4(address) ? address : new SocketAddress({ address, family: 'ipv6' }).address;
  return !Object.values(networkInterfaces()).some(own => own?.some(one => one.address === canonical));
}
