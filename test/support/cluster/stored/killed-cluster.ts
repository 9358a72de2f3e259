/**
 * Lists what a cluster of three nodes stores while it is killed, beyond contents.ts: a flow of numbered messages, each of which
 * is queued for an offline session and replaces a retained message. Node c dies first, so its replicas are behind the others.
 */
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished } from 'vitest';
import { LmdbEngine } from '../../../../src/storage/kv/io/lmdb-engine.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { RangeLog } from '../../../../src/storage/kv/replicated/log.js';
import { heldRanges } from '../../../../src/storage/store/transfer/held-ranges.js';
import type { Broker, Settings } from '../../e2e/broker.js';
import { connect } from '../../e2e/client/client.js';
import { ClusterHost, PRODUCTION_TIMING } from '../../e2e/cluster-host.js';
import { pack, unpack } from './data.js';

const READER = { version: 5, clientId: 'flow-reader', clean: false, expiry: 0xffff_ffff } as const;
const TOPIC = 'flow';
/** The number of unacknowledged messages that the publisher keeps in flight. */
const WINDOW = 20;
/** Node c is killed after this many acknowledgements, and the others after twice as many. */
const FIRST_KILL = 100;

export async function makeHosts(set: Settings): Promise<ClusterHost[]> {
  const hosts: ClusterHost[] = [];
  for (const name of ['a', 'b', 'c'])
    hosts.push(await ClusterHost.make(name, hosts[0], set, PRODUCTION_TIMING));
  return hosts;
}

/** Returns the number of messages that were acknowledged. */
export async function killUnderLoad([a, b, c]: readonly Broker[]): Promise<number> {
  const reader = await connect(a, READER);
  await reader.subscribe(TOPIC, { qos: 1 });
  await reader.disconnect();
  const publisher = await connect(a, { version: 5 });
  let [sent, acknowledged] = [0, 0];
  for (; ; acknowledged++) {
    while (sent < acknowledged + WINDOW) publisher.post(TOPIC, String(sent++), { qos: 1, retain: true });
    if (acknowledged === FIRST_KILL) await c.kill9();
    if (acknowledged === 2 * FIRST_KILL) break;
    expect((await publisher.expect('puback')).reasonCode ?? 0).toBe(0);
  }
  await Promise.all([a.kill9(), b.kill9()]);
  return acknowledged;
}

/** Expects every acknowledged message once and in order. Of the others, any may have been stored. */
export async function expectFlow(broker: Broker, acknowledged: number): Promise<void> {
  const client = await connect(broker, { version: 5 });
  await client.subscribe(TOPIC, { qos: 1 });
  expect(Number((await client.receive({ retain: true })).payload)).toBeGreaterThanOrEqual(acknowledged - 1);
  await client.unsubscribe(TOPIC);
  await client.publish(TOPIC, 'end', { qos: 1 });
  const reader = await connect(broker, READER);
  const numbers: number[] = [];
  for (let text = ''; ([text] = await reader.receiveTexts(1))[0] !== 'end';) numbers.push(Number(text));
  expect(numbers.slice(0, acknowledged)).toEqual(Array.from({ length: acknowledged }, (_, at) => at));
  expect(numbers).toEqual([...new Set(numbers)].sort((one, other) => one - other));
}

/** Returns the last index in the log of the sessions of a stopped node. */
async function lastIndexIn(dataDir: string): Promise<number> {
  const engine = new LmdbEngine({ path: join(dataDir, 'ranges'), durability: 'flush', isReadOnly: true });
  const { lastIndex } = RangeLog.open(heldRanges(engine, SERVICE.SESSIONS)[0].id, engine)!;
  await engine.close();
  return lastIndex;
}

function scratchFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-cluster-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

export function packCluster(hosts: readonly ClusterHost[], name: string, acknowledged: number): void {
  const folder = scratchFolder();
  for (const host of hosts) {
    cpSync(host.dataDir, join(folder, host.name), { recursive: true });
    // The ports in this file may belong to another program when the directory is opened.
    rmSync(join(folder, host.name, 'members.json'), { force: true });
  }
  writeFileSync(join(folder, 'acknowledged'), String(acknowledged));
  pack(folder, name);
}

/** Lets each host start with its directory of the saved cluster. Returns what `killUnderLoad` has returned. */
export async function unpackCluster(hosts: readonly ClusterHost[], name: string): Promise<number> {
  const folder = scratchFolder();
  unpack(name, folder);
  for (const host of hosts)
    host.broker.prepare = dataDir => cpSync(join(folder, host.name), dataDir, { recursive: true });
  expect(await lastIndexIn(join(folder, 'c'))).toBeLessThan(await lastIndexIn(join(folder, 'a')));
  return Number(readFileSync(join(folder, 'acknowledged'), 'utf8'));
}
