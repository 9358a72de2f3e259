/** A backup of a running cluster, or of a lone node, what becomes of it when it is restored, and directories that are imported. */
import { createHash } from 'node:crypto';
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { findAdmin } from '../../src/admin/io/client.js';
import { ByteReader } from '../../src/base/bytes.js';
import { checkBackup, readBackup } from '../../src/cli/state/backup-file.js';
import { importRecords } from '../../src/cli/state/cluster-state.js';
import { loadConfig } from '../../src/config/config.js';
import { RECORD, type StateRecord } from '../../src/contract/state.js';
import { settings, unpack } from '../cluster/stored/data.js';
import { COPIES, EVERYWHERE, expectEntries, expectStored } from '../cluster/stored/holdings.js';
import { addMany } from '../cluster/stored/many.js';
import { Broker, runCli, type Settings, useBrokers } from '../e2e/broker.js';
import { connect } from '../e2e/client/client.js';
import { ClusterHost, eventually, expectWhole } from '../e2e/cluster-host.js';
import { HUNG_MS } from '../hung.js';

const SET: Settings = { ...(await settings()), 'admin.enabled': true, 'admin.port': 0, 'threads.mqtt': 1 };
const NEWS_MS = 10_000;
/** 100,000 take a minute and a half. */
const SESSIONS = Number(process.env.E2E_BACKUP_SESSIONS ?? 2_000);
/** Of these the clients come back. */
const CLIENTS = Math.min(SESSIONS, 500);

let folder: string;
const brokers = useBrokers();

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'shoalmq-backup-'));
});
afterEach(() => {
  rmSync(folder, { recursive: true });
});

/** A lone node, maybe with what a released build has stored. */
async function openAlone(
  prepare?: string | ((dataDir: string) => void),
  more: Settings = {},
): Promise<Broker> {
  const broker = new Broker({ set: { ...SET, ...more } });
  if (typeof prepare === 'string') broker.prepare = dataDir => unpack(prepare, dataDir);
  else if (prepare !== undefined) broker.prepare = prepare;
  brokers.push(broker);
  await broker.start();
  return broker;
}

async function openCluster(names: readonly (string | undefined)[]): Promise<ClusterHost[]> {
  const hosts: ClusterHost[] = [];
  for (const [i, name] of names.entries()) {
    const host = await ClusterHost.make(`node-${i}`, hosts[0], SET);
    if (name !== undefined) host.broker.prepare = dataDir => unpack(name, dataDir);
    hosts.push(host);
    brokers.push(host.broker);
  }
  await Promise.all(hosts.map(({ broker }) => broker.start()));
  await expectWhole(hosts, NEWS_MS);
  return hosts;
}

const dataOf = (broker: Broker) => join(broker.dataDir, 'data');

/** As an operator types it, on the machine of the node. */
async function order(broker: Broker, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await runCli([...args, '--set', `node.dataDir=${dataOf(broker)}`]);
  expect(code, stderr).toBe(0);
  return stdout;
}

async function refused(broker: Broker, ...args: string[]): Promise<string> {
  const { code, stderr } = await runCli([...args, '--set', `node.dataDir=${dataOf(broker)}`]);
  expect(code).toBe(1);
  return stderr;
}

function portOf(broker: Broker) {
  return findAdmin(loadConfig({ set: [`node.dataDir=${dataOf(broker)}`], env: {} }), {});
}

/** All that a backup holds: of each thing its name, and a sum of the whole. */
async function listing(file: string): Promise<Map<string, string>> {
  await checkBackup(file);
  const found = new Map<string, string>();
  for await (const { kind, body } of readBackup(file)) {
    if (kind > RECORD.ENTRY) continue;
    const reader = new ByteReader(body);
    const name = `${kind} ${reader.text()} ${kind === RECORD.RETAINED ? found.size : reader.text()}`;
    found.set(name, createHash('sha1').update(body).digest('base64'));
  }
  return found;
}

/** With many sessions it says what that took. */
async function timed(broker: Broker, what: string, work: () => Promise<string>): Promise<void> {
  const beganMs = performance.now();
  const said = await work();
  const seconds = ((performance.now() - beganMs) / 1000).toFixed(1);
  const memory = /VmHWM:\s+(\d+ kB)/.exec(readFileSync(`/proc/${broker.process!.pid}/status`, 'utf8'))![1];
  if (SESSIONS > 10_000)
    console.info(`${what}: ${seconds} s, memory of the node up to ${memory}; ${said.trim()}`);
}

describe('a tenant with stores of its own', { tags: 'long' }, () => {
  it('is in a backup and in its directory, and is brought to where the next cluster has it', async () => {
    const file = join(folder, 'all');
    const first = await openAlone('2', { 'storage.groups': 'gold' });
    await order(first, 'traffic', 'place', 'default', 'gold');
    await order(first, 'backup', file);
    const second = await openAlone(undefined, { 'storage.groups': 'silver' });
    await order(second, 'traffic', 'place', 'default', 'silver');
    await order(second, 'restore', file);
    await expectStored(second, '2', 0);
    await first.stop();
    const third = await openAlone();
    await order(third, 'import', dataOf(first));
    await expectStored(third, '2', 0);
  });

  it('is refused by a node that lacks its group, which makes no backup without it', async () => {
    const first = await openAlone(undefined, { 'storage.groups': 'gold' });
    await order(first, 'traffic', 'place', 'default', 'gold');
    await eventually(NEWS_MS, async () => expect(first.log()).toContain('a tenant has been moved'));
    await first.stop();
    const second = await openAlone(dataDir => cpSync(dataOf(first), dataDir, { recursive: true }));
    await expect(connect(second, { version: 5, expiry: 60 })).rejects.toThrow();
    expect(await refused(second, 'backup', join(folder, 'all'))).toContain('no such group');
    expect(second.log()).toContain('add them to storage.groups');
  });
});

describe('a backup', () => {
  it('of a lone node is served whole by another', async () => {
    const file = join(folder, 'all');
    const first = await openAlone('2');
    expect(await order(first, 'backup', file)).toMatch(/has \d+ sessions and \d+ retained messages/);
    expect(await refused(first, 'restore', file)).toMatch(/SHOAL_ADMIN_REFUSED.*has \d+ sessions/);
    await expectStored(first, '2', 0);
    const second = await openAlone();
    await order(second, 'restore', file);
    await expectStored(second, '2', 0);
    await second.restart();
    await expectStored(second, '2', 1);
    expect(readdirSync(folder)).toEqual(['all']);
  });

  it('of a cluster is made at one node and restored at another, with the map and the rules', async () => {
    const file = join(folder, 'all');
    const [first] = await openCluster(['2', undefined]);
    expect((await first!.kv('rules', 'set', 'settleMs=4321')).code).toBe(0);
    expect(await order(first!.broker, 'backup', file)).toMatch(
      /retained messages and \d+ entries of the map/,
    );
    const hosts = await openCluster([undefined, undefined, undefined]);
    await order(hosts[1]!.broker, 'restore', file);
    for (const copy of COPIES) await expectStored(hosts[copy]!.broker, '2', copy);
    await expectEntries(dataOf(hosts[0]!.broker), '2');
    expect((await hosts[2]!.kv('rules')).stdout).toMatch(/settleMs +4321/);
  });

  it('is made while clients are served, and finds them connected', async () => {
    const file = join(folder, 'all');
    const first = await openAlone();
    const will = { topic: 'wills', payload: Buffer.from('gone'), qos: 1 as const, retain: true };
    const reader = { version: 5, clean: false, clientId: 'reader', expiry: 600, will } as const;
    const online = await connect(first, reader);
    await online.subscribe('news', { qos: 1 });
    const left = await connect(first, { version: 5, clean: false, clientId: 'left', expiry: 1 });
    await left.disconnect();
    const publisher = await connect(first, { version: 5 });
    const backup = order(first, 'backup', file);
    for (let i = 0; i < 100; i++) {
      await publisher.publish('news', `${i}`, { qos: 1 });
      await online.receive({ payload: `${i}` });
    }
    await backup;
    const second = await openAlone();
    await order(second, 'restore', file);
    // Whoever had left has expired by now. Who was connected has its time from now on, and so has its will.
    const expired = await connect(second, { version: 5, clean: false, clientId: 'left' });
    expect(expired.connack.sessionPresent).toBe(false);
    const back = await connect(second, reader);
    expect(back.connack.sessionPresent).toBe(true);
    await expired.subscribe('wills', { qos: 1 });
    await expired.expectNothing();
    back.drop();
    await expired.receive({ payload: 'gone' });
  });

  it(`has ${SESSIONS} sessions as they were, also when it is restored in two parts`, {
    tags: 'long',
    timeout: HUNG_MS + 4 * SESSIONS,
  }, async () => {
    const former = join(folder, 'former');
    unpack('2', former);
    await addMany(former, SESSIONS, SESSIONS);
    const first = await openAlone();
    await order(first, 'import', former);
    const publisher = await connect(first, { version: 5 });
    for (let i = 0; i < SESSIONS; i += 2)
      await publisher.publish(`many/${i}/commands`, `for ${i}`, { qos: 1 });
    const [one, other] = [join(folder, 'one'), join(folder, 'other')];
    await timed(first, `backup of ${SESSIONS} sessions`, () => order(first, 'backup', one));
    const second = await openAlone();
    const { head } = await checkBackup(one);
    const counts = { retained: 0, sessions: 0, entries: 0 };
    async function* part(): AsyncGenerator<StateRecord> {
      for await (const record of readBackup(one)) {
        if (counts.sessions > SESSIONS / 2) return;
        yield record;
      }
    }
    await importRecords(portOf(second), head.source, part(), counts, expect.unreachable);
    await timed(second, 'restore of the other half', () => order(second, 'restore', one));
    await order(second, 'backup', other);
    const [was, is] = [await listing(one), await listing(other)];
    expect(was.size).toBeGreaterThan(2 * SESSIONS);
    expect(is).toEqual(was);
    for (let i = 0; i < CLIENTS; i++) {
      const client = await connect(second, { version: 5, clean: false, clientId: `many-${i}` });
      expect(client.connack.sessionPresent).toBe(true);
      if (i % 2 === 0) await client.receive({ topic: `many/${i}/commands`, payload: `for ${i}` });
      client.drop();
    }
  });
});

describe('the data directory of a node that does not run', () => {
  it.each(['1', '2'])('is imported into a running one, storage version %s', async name => {
    const former = join(folder, 'former');
    unpack(name, former);
    const broker = await openAlone();
    await order(broker, 'import', former);
    await expectStored(broker, name, 0);
    // All of it is there already.
    await order(broker, 'import', former);
    await expectStored(broker, name, 1);
  });

  it('is that of this release, too', async () => {
    const former = await openAlone('2');
    await expectStored(former, '2', 0);
    const hosts = await openCluster([undefined, undefined]);
    expect(await refused(hosts[1]!.broker, 'import', dataOf(former))).toContain('SHOAL_DATA_DIR_LOCKED');
    await former.kill9();
    await order(hosts[1]!.broker, 'import', dataOf(former));
    await expectStored(hosts[0]!.broker, '2', 1);
    await expectStored(hosts[1]!.broker, '2', 2);
  });

  it('leaves what the cluster has, and brings what its sessions want', async () => {
    const former = join(folder, 'former');
    unpack('2', former);
    const broker = await openAlone();
    const options = { version: 5, clean: false, expiry: 600, clientId: EVERYWHERE } as const;
    const client = await connect(broker, options);
    await client.subscribe(`${EVERYWHERE}/all`, { qos: 1 });
    await client.disconnect();
    const publisher = await connect(broker, { version: 5 });
    await publisher.publish(`${EVERYWHERE}/all`, 'ours', { qos: 1, retain: true });
    await order(broker, 'import', former);
    await publisher.publish(`${EVERYWHERE}/2`, 'not subscribed to', { qos: 1 });
    const back = await connect(broker, options);
    expect(back.connack.sessionPresent).toBe(true);
    expect(await back.receiveTexts(2)).toEqual(['ours', 'for all, at 2']);
    await back.expectNothing();
    await publisher.subscribe(`${EVERYWHERE}/all`);
    expect(await publisher.receiveTexts(1)).toEqual(['ours']);
  });
});
