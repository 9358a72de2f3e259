/**
 * `npm run perf -- offline`: the disk that one large message takes for very many offline sessions, from its
 * acknowledgement and a crash until its last receiver has it. A database file never shrinks, so its used pages count.
 */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { open, type RootDatabase } from 'lmdb';
import { ClusterNode } from './cluster-node.js';
import { describeMachine, machineLine } from './machine.js';
import { positive } from './options.js';
import { alignedTable, formatNumber } from './report.js';
import { Client, diskBytes, forEachDevice, makeSessions } from './stored.js';
import { ROOT } from './targets.js';

const MIB = 2 ** 20;
const NEW_MIB_MAX = 64;
const TOPIC = 'firmware';
/** The payload repeats a random mark of this length, by which its copies are found in the database. */
const MARK_BYTES = 16;
const FREE_MS = 20_000;
const LOOK_MS = 2000;

interface Options {
  readonly sessions: number;
  readonly payload: number;
  readonly sample: number;
  readonly build?: string;
}

type Database = RootDatabase<Buffer, Buffer>;
type Stats = Record<'pageSize' | 'treeBranchPageCount' | 'treeLeafPageCount' | 'overflowPages', number>;

async function inspect<T>(dataDir: string, read: (database: Database) => T): Promise<T> {
  const database: Database = open({
    path: path.join(dataDir, 'ranges'),
    noSubdir: false,
    readOnly: true,
    encoding: 'binary',
    keyEncoding: 'binary',
  });
  try {
    return read(database);
  } finally {
    await database.close();
  }
}

function usedMib(database: Database): number {
  const { pageSize, treeBranchPageCount, treeLeafPageCount, overflowPages } = database.getStats() as Stats;
  return (pageSize * (treeBranchPageCount + treeLeafPageCount + overflowPages)) / MIB;
}

function isStored(dataDir: string, payload: Buffer): Promise<boolean> {
  const mark = payload.subarray(0, MARK_BYTES);
  return inspect(dataDir, database => {
    for (const { value } of database.getRange({ start: Buffer.of(0) })) if (value.includes(mark)) return true;
    return false;
  });
}

/** The data file lacks the changes in the redo log, which an orderly stop commits. */
async function whenFreed(node: ClusterNode, dataDir: string, payload: Buffer): Promise<void> {
  const deadlineMs = performance.now() + FREE_MS;
  while (await isStored(dataDir, payload)) {
    if (performance.now() > deadlineMs)
      throw new Error(`the payload is still stored after ${FREE_MS / 1000} s`);
    await sleep(LOOK_MS);
    await node.stop();
    await node.start();
  }
}

async function publishAndKill(node: ClusterNode, payload: Buffer): Promise<void> {
  const client = new Client(node.port, 'publisher', true);
  client.send({ cmd: 'publish', topic: TOPIC, payload, qos: 1, messageId: 1, retain: false, dup: false });
  await client.atMost(0);
  await node.stop('SIGKILL');
}

async function receive(port: number, device: number, payload: Buffer): Promise<void> {
  let isWhole = false;
  const client = new Client(
    port,
    `device-${device}`,
    false,
    received => (isWhole = received.equals(payload)),
  );
  client.expectMessage();
  await client.atMost(0);
  client.end();
  if (!isWhole) throw new Error(`device ${device} got a wrong payload`);
}

async function endSession(port: number, device: number): Promise<void> {
  const client = new Client(port, `device-${device}`, true);
  await client.atMost(0);
  client.end();
}

/** Adds a line to `lines` for each step, and returns the MiB of new data. It rejects if a step fails. */
async function play(
  node: ClusterNode,
  dataDir: string,
  options: Options,
  lines: string[][],
): Promise<number> {
  const step = async (title: string, work: () => Promise<unknown>) => {
    process.stderr.write(`${title}\n`);
    const startMs = performance.now();
    await work();
    const seconds = (performance.now() - startMs) / 1000;
    const used = await inspect(dataDir, usedMib);
    lines.push([title, ...[seconds, used, diskBytes(dataDir) / MIB].map(value => value.toFixed(2))]);
    return used;
  };
  const { port } = node;
  const payload = Buffer.alloc(options.payload, randomBytes(MARK_BYTES));
  const last = options.sessions - 1;
  const stride = Math.max(1, Math.ceil(last / options.sample));
  const sampled = Math.ceil(last / stride);
  await step('the node starts', () => node.start());
  const before = await step(`${formatNumber(options.sessions)} sessions subscribe and leave`, () =>
    makeSessions(port, options.sessions, () => TOPIC),
  );
  const killed = await step('the message is acknowledged, and the node is killed', () =>
    publishAndKill(node, payload),
  );
  // An orderly stop empties the journal, which could otherwise hide the size of the queues.
  const restarted = await step('the node recovers, stops and starts', async () => {
    await node.start();
    await node.stop();
    await node.start();
  });
  await step(`${formatNumber(sampled)} sessions get the message`, () =>
    forEachDevice(sampled, at => receive(port, at * stride, payload)),
  );
  await step('the others end, except for one', () =>
    forEachDevice(last, async device => {
      if (device % stride !== 0) await endSession(port, device);
    }),
  );
  if (!(await isStored(dataDir, payload)))
    throw new Error('the payload of the last session is not in the database');
  await step('the last session gets the message', () => receive(port, last, payload));
  await step('the payload leaves the database', () => whenFreed(node, dataDir, payload));
  return Math.max(killed, restarted) - before;
}

export async function measureOffline(args: readonly string[]): Promise<void> {
  const options = new Command('perf offline')
    .description(
      'Sends one message at QoS 1 to offline sessions, and kills the node. Exits with 1 unless the new data takes at most ' +
        `${NEW_MIB_MAX} MiB, a sample gets the message, and its space is free when all sessions have it or have ended.`,
    )
    .option('--sessions <n>', 'persistent sessions', positive, 100_000)
    .option('--payload <bytes>', 'size of the message', positive, 1_000_000)
    .option('--sample <n>', 'sessions that return for the message; the others end', positive, 100)
    .option('--build <directory>', 'a built checkout to measure in place of this one')
    .parse(args, { from: 'user' })
    .opts<Options>();
  const machine = machineLine(describeMachine());
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-offline-'));
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }));
  const node = (await ClusterNode.make(directory, 1, undefined, path.resolve(options.build ?? ROOT)))[0]!;
  const lines: string[][] = [];
  const verdict = await play(node, path.join(directory, '0'), options, lines).then(
    newMib => `${newMib <= NEW_MIB_MAX ? 'met' : 'missed'}: ${formatNumber(newMib)} MiB of new data`,
    (error: Error) => `failed: ${error.message}`,
  );
  await node.stop('SIGKILL');
  const head = ['step', 'seconds', 'MiB of used pages', 'MiB of files'];
  process.stdout.write(`${machine}\n\n${alignedTable(head, [0], lines)}\n\n${verdict}\n`);
  if (!verdict.startsWith('met')) process.exitCode = 1;
}
