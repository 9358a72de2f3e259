/** Asks Linux about all TCP sockets, because neither Node.js nor uWebSockets.js can ask a socket about itself. */

import { closeSync, openSync, readdirSync, readSync } from 'node:fs';
import { tcpInputs } from '../../../common/base/io/libc.js';
import { plainAddress } from '../../../common/base/ip.js';
import type { ReadBytes } from '../hidden-input.js';
import type { SocketQueues, SocketTable } from '../transport.js';
import { ipv6Text } from './proxy-protocol.js';

const FILES = ['/proc/self/net/tcp', '/proc/self/net/tcp6'];
/** The kernel returns a page of whole lines for each read. */
const READ_BYTES = 64 * 1024;
/** Matches the local port, the remote address and port, and both queues, unless the socket listens or they are empty. */
const ROW = /:(\w{4}) (\w+):(\w{4}) (?!0A)\w\w (?!0{8}:0{8})(\w{8}):(\w{8})/g;

/** Returns the sockets of this network namespace that have a queue now. A table that cannot be read has none. */
export function readSocketTable(): SocketTable {
  return parseSocketTable(readPages());
}

function* readPages(): Generator<string> {
  const buffer = Buffer.allocUnsafe(READ_BYTES);
  for (const file of FILES) {
    let fd: number | undefined;
    try {
      fd = openSync(file, 'r');
      for (let length = readSync(fd, buffer); length > 0; length = readSync(fd, buffer))
        yield buffer.toString('latin1', 0, length);
    } catch {
      // A kernel without IPv6 has no second table.
    } finally {
      if (fd !== undefined) closeSync(fd);
    }
  }
}

export function parseSocketTable(pages: Iterable<string>): SocketTable {
  const sockets = new Map<string, SocketQueues>();
  for (const page of pages)
    for (const [, localPort, address, port, send, receive] of page.matchAll(ROW)) {
      const queues = { sendBytes: hex(send!), receiveBytes: hex(receive!) };
      sockets.set(keyOf(hex(localPort!), addressOf(address!), hex(port!)), queues);
    }
  return { find: (...connection) => sockets.get(keyOf(...connection)) };
}

/** Measures how much this process has read from each of its TCP connections. */
export function measureReadBytes(): ReadBytes {
  const sockets = new Map<string, number>();
  for (const { localPort, address, port, readBytes } of tcpInputs(openDescriptors()))
    sockets.set(keyOf(localPort, textOf(address), port), readBytes);
  return (...connection) => sockets.get(keyOf(...connection));
}

function openDescriptors(): number[] {
  try {
    return readdirSync('/proc/self/fd').map(Number);
  } catch {
    return [];
  }
}

function keyOf(localPort: number, address: string, port: number): string {
  return `${localPort} ${plainAddress(address.split('%', 1)[0]!)} ${port}`;
}

const hex = (digits: string): number => Number.parseInt(digits, 16);

/** The table shows an address as words of 32 bits in the machine's byte order. */
function addressOf(digits: string): string {
  return textOf(new Uint8Array(Uint32Array.from(digits.match(/\w{8}/g) ?? [], hex).buffer));
}

function textOf(address: Uint8Array): string {
  return address.length === 16 ? ipv6Text(address, 0) : address.join('.');
}
