/**
 * Measures the cost of knowing another node's subscriptions. Clients of node A subscribe to distinct filters, and each
 * SUBACK confirms that node B has them. Then B restarts, and receives all filters before it opens its listeners. The
 * memory of B's whole process is compared with that of the same node without subscriptions.
 */
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { generate, type IPacket, parser } from 'mqtt-packet';
import { ClusterNode } from './cluster-node.js';
import { formatNumber } from './report.js';

/** A garbage collection has had time to run after this wait. */
const SETTLE_MS = 8_000;
const FILTERS_OF_CLIENT = 10_000;
const FILTERS_OF_PACKET = 1_000;
/** Clients that subscribe at a time. */
const CLIENTS_AT_ONCE = 8;
/** This many connections reach every mqtt thread of a node. */
const PUBLISHERS = 200;
/** The targets for each million filters, on a node with one mqtt thread. */
const SECONDS_MAX = 10;
const MEGABYTES_MAX = 160;

/** Sends one message, which makes the connection's mqtt thread load its table of filters. */
async function publishOnce(port: number): Promise<void> {
  const socket = connect(port, '127.0.0.1');
  socket.write(
    generate({ cmd: 'connect', clientId: '', protocolId: 'MQTT', protocolVersion: 4, clean: true }),
  );
  await once(socket, 'data');
  socket.write(
    generate({ cmd: 'publish', topic: 'none', payload: '', qos: 1, messageId: 1, dup: false, retain: false }),
  );
  await once(socket, 'data');
  socket.destroy();
}

/** Returns the resident memory of a process at rest, in MB. */
async function megabytes({ pid, port }: ClusterNode): Promise<number> {
  await Promise.all(Array.from({ length: PUBLISHERS }, () => publishOnce(port)));
  await sleep(SETTLE_MS);
  const [, kib] = /VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))!;
  return (Number(kib) * 1024) / 1e6;
}

/** Subscribes one client to filters of its own; resolves with its connection when all are confirmed. */
async function subscribe(port: number, client: number, count: number): Promise<Socket> {
  const socket = connect(port, '127.0.0.1');
  let unconfirmed = Math.ceil(count / FILTERS_OF_PACKET);
  const confirmed = new Promise<void>((done, fail) => {
    const reader = parser({ protocolVersion: 4 });
    reader.on('packet', (packet: IPacket) => {
      if (packet.cmd === 'suback' && --unconfirmed === 0) done();
    });
    socket.on('data', (data: Buffer) => reader.parse(data));
    socket.once('error', fail);
    socket.once('close', () => fail(new Error('a client was disconnected')));
  });
  socket.write(
    generate({ cmd: 'connect', clientId: `c${client}`, protocolId: 'MQTT', protocolVersion: 4, clean: true }),
  );
  for (let from = 0, messageId = 1; from < count; from += FILTERS_OF_PACKET, messageId++) {
    const length = Math.min(FILTERS_OF_PACKET, count - from);
    const subscriptions = Array.from({ length }, (_, at) => ({
      topic: `device/${client * FILTERS_OF_CLIENT + from + at}/command`,
      qos: 1 as const,
    }));
    socket.write(generate({ cmd: 'subscribe', messageId, subscriptions }));
  }
  await confirmed;
  return socket;
}

/** Connections that hold `filters` subscriptions together. */
async function subscribeAll(port: number, filters: number): Promise<Socket[]> {
  const sockets: Socket[] = [];
  const clients = Math.ceil(filters / FILTERS_OF_CLIENT);
  let next = 0;
  const work = async () => {
    for (let client = next++; client < clients; client = next++)
      sockets.push(
        await subscribe(port, client, Math.min(FILTERS_OF_CLIENT, filters - client * FILTERS_OF_CLIENT)),
      );
  };
  await Promise.all(Array.from({ length: CLIENTS_AT_ONCE }, work));
  return sockets;
}

export const FILTERS_HEAD = [
  'subscriptions of another node',
  'seconds',
  'MB of its process',
  'more than without',
  'wanted',
  'verdict',
];

/** The rows below `FILTERS_HEAD`. */
export async function measureFilters(filters: number): Promise<string[][]> {
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-filters-'));
  const [a, b] = (await ClusterNode.make(directory, 2)) as [ClusterNode, ClusterNode];
  const wanted = `< ${SECONDS_MAX} s, < ${MEGABYTES_MAX} MB`;
  const row = (what: string, ms: number, total: number, without: number) => {
    const isMet = ms < SECONDS_MAX * 1000 && total - without < MEGABYTES_MAX;
    const figures = [ms / 1000, total, total - without].map(formatNumber);
    return [what, ...figures, wanted, isMet ? 'met' : 'missed'];
  };
  try {
    await a.start();
    await b.start();
    const none = await megabytes(b);
    await b.stop();
    const emptyMs = await b.start();
    const again = await megabytes(b);
    const startMs = performance.now();
    const sockets = await subscribeAll(a.port, filters);
    const madeMs = performance.now() - startMs;
    const made = row(`${formatNumber(filters)} are made and confirmed`, madeMs, await megabytes(b), again);
    await b.stop();
    const startedMs = await b.start();
    const taken = row('the node starts again and takes them in', startedMs, await megabytes(b), again);
    for (const socket of sockets) socket.removeAllListeners('close').destroy();
    return [
      [
        'it starts again, and there are none',
        ...[emptyMs / 1000, again, again - none].map(formatNumber),
        '-',
        '-',
      ],
      made,
      taken,
    ];
  } finally {
    await Promise.all([a.stop(), b.stop()]);
    rmSync(directory, { recursive: true, force: true });
  }
}
