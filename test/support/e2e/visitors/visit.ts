/** Sends bytes to the ports of a node that a test has started. */
import { once } from 'node:events';
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';

export interface Visit {
  readonly port: number;
  /** The bytes that precede the TLS handshake or the other bytes. */
  readonly proxyHeader?: Buffer | undefined;
  readonly isSecure?: boolean;
  /** The visitor pauses after each of them. */
  readonly pieces: readonly Buffer[];
  readonly ending?: 'end' | 'destroy' | 'reset';
}

const PAUSE_MS = 15;
/** A port may wait for more input, so a visitor leaves after this time. No outcome depends on it. */
const STAY_MS = 500;

/** Returns the TCP ports on which a process listens, so that a new port is visited without a change here. */
export function portsOf(pid: number): number[] {
  const folder = `/proc/${pid}/fd`;
  const files = readdirSync(folder).map(name => {
    try {
      return readlinkSync(`${folder}/${name}`);
    } catch {
      return 'closed since it was listed';
    }
  });
  const rows = readFileSync(`/proc/${pid}/net/tcp`, 'utf8').trim().split('\n').slice(1);
  const ports = rows
    .map(row => row.trim().split(/\s+/))
    .filter(row => row[3] === '0A' && files.includes(`socket:[${row[9]}]`))
    .map(row => Number.parseInt(row[1]!.split(':')[1]!, 16));
  return [...new Set(ports)].sort((a, b) => a - b);
}

export async function visit({ port, proxyHeader, isSecure, pieces, ending = 'end' }: Visit): Promise<void> {
  const raw = connect({ host: '127.0.0.1', port, noDelay: true });
  await once(raw, 'connect');
  raw.on('error', () => {});
  if (proxyHeader !== undefined) await new Promise(written => raw.write(proxyHeader, written));
  const socket: Socket =
    isSecure && !raw.destroyed ? connectTls({ socket: raw, rejectUnauthorized: false }) : raw;
  const event = (name: string) => new Promise(happened => socket.once(name, happened));
  const leaving = Promise.race([event('close'), sleep(STAY_MS, undefined, { ref: false })]);
  socket.on('error', () => {}).resume();
  if (isSecure) await Promise.race([event('secureConnect'), leaving]);
  for (const piece of pieces) {
    socket.write(piece);
    await sleep(PAUSE_MS);
  }
  if (ending === 'end') {
    socket.end();
    await leaving;
  } else if (ending === 'reset' && raw.writable && socket.writable) raw.resetAndDestroy();
  socket.destroy();
  raw.destroy();
}
