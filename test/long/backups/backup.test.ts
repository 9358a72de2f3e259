/** A backup of a running cluster or of a single node is restored elsewhere, and is served whole. */
import { createHash } from 'node:crypto';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { findAdmin } from '../../../src/admin/api/io/client.js';
import { loadConfig } from '../../../src/broker/config/config.js';
import { ByteReader, ByteWriter } from '../../../src/common/base/bytes.js';
import { RECORD, type StateRecord, writeRecord } from '../../../src/common/contract/state.js';
import {
  BackupWriter,
  checkBackup,
  FILE_RECORD,
  readBackup,
} from '../../../src/program/cli/state/backup-file.js';
import { importRecords } from '../../../src/program/cli/state/cluster-state.js';
import { databasesOfStopped } from '../../../src/program/offline/offline.js';
import { LmdbEngine } from '../../../src/storage/kv/io/lmdb-engine.js';
import { KIND_TOPIC, SERVICE } from '../../../src/storage/kv/keys.js';
import { topicKey } from '../../../src/storage/retain/topic-key.js';
import {
  COPIES,
  expectEntries,
  expectRestored,
  expectStored,
  SHORT_EXPIRY_MS,
  store,
} from '../../support/cluster/stored/contents.js';
import { settings, unpack, unpackBackup } from '../../support/cluster/stored/data.js';
import { expectFleet, hasFleet } from '../../support/cluster/stored/fleet.js';
import { addMany } from '../../support/cluster/stored/many.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { type Broker, runCli, useBrokers } from '../../support/e2e/broker.js';
import { connect, sleep } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';
import { dataOf, openAlone, openCluster, refused, run, scratchFolder } from '../../support/long/backups.js';
import { expectBusy, storeBusy } from '../../support/long/busy-state.js';
import { SmallDisk } from '../../support/long/netns/small-disk.js';
import { lacks } from '../../support/requirements.js';

/** A run with 100,000 sessions takes a minute and a half. */
const SESSIONS = Number(process.env.E2E_BACKUP_SESSIONS ?? 2_000);
/** This many of the sessions are resumed by a client. */
const CLIENTS = Math.min(SESSIONS, 500);

const brokers = useBrokers();
let folder: string;
beforeEach(() => {
  folder = scratchFolder();
});

function portOf(broker: Broker) {
  return findAdmin(loadConfig({ set: [`node.dataDir=${dataOf(broker)}`], env: {} }), {});
}

/** Returns the hash of each record in a backup, by the record's name. */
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

/** Runs `work`, and prints its time and the node's peak memory if the run has many sessions. */
async function timed(broker: Broker, what: string, work: () => Promise<string>): Promise<void> {
  const startMs = performance.now();
  const output = await work();
  const seconds = ((performance.now() - startMs) / 1000).toFixed(1);
  const memory = /VmHWM:\s+(\d+ kB)/.exec(readFileSync(`/proc/${broker.process!.pid}/status`, 'utf8'))![1];
  if (SESSIONS > 10_000)
    console.info(`${what}: ${seconds} s, memory of the node up to ${memory}; ${output.trim()}`);
}

describe("a cluster's sessions with every optional field", () => {
  async function openFilled(nodes: number): Promise<Broker> {
    const [{ broker }] = await openCluster(Array(nodes).fill(undefined));
    await store(broker, 'all');
    await Promise.all([storeBusy(broker), sleep(SHORT_EXPIRY_MS)]);
    return broker;
  }

  async function expectTaken(target: Broker, ...command: string[]): Promise<void> {
    await run(target, ...command);
    await expectBusy(target);
    await expectStored(target, 'all', 0, command[0] === 'restore');
  }

  it('are restored from a backup', { tags: 'smoke' }, async () => {
    const file = join(folder, 'all');
    await run(await openFilled(2), 'backup', file);
    const hosts = await openCluster([undefined, undefined]);
    await expectTaken(hosts[1].broker, 'restore', file);
  });

  it('are imported and salvaged from the directory of a killed node', async () => {
    const file = join(folder, 'all');
    const first = await openFilled(1);
    await first.kill9();
    await expectTaken(await openAlone(), 'import', dataOf(first));
    expect(await run(first, 'storage', 'salvage', file)).not.toContain('lost');
    await expectTaken(await openAlone(), 'restore', file);
  });
});

describe('a backup', () => {
  for (const release of ['0.5.0', '0.6.0', '0.7.0', '0.8.0', '0.9.0', '0.10.0', '0.11.0', '0.12.0', '0.13.0'])
    it(`that a cluster of ${release} has written is restored`, { tags: 'smoke' }, async () => {
      const file = join(folder, 'old');
      unpackBackup(release, file);
      const broker = await openAlone();
      await run(broker, 'restore', file);
      await expectRestored(broker, release, 0);
      if (hasFleet(release)) await expectFleet(broker);
    });

  it('carries a backlog of many pieces, each message whole and in order', async () => {
    const file = join(folder, 'all');
    const [first, second] = [await openAlone(), await openAlone()];
    const session = { version: 4, clientId: 'away', clean: false } as const;
    const away = await connect(first, session);
    await away.subscribe('backlog', { qos: 1 });
    away.drop();
    const payloads = Array.from({ length: 150 }, (_, at) => `${at}\n`.repeat(200 * at + 1));
    const publisher = await connect(first, { version: 5 });
    for (const payload of payloads) await publisher.publish('backlog', payload, { qos: 1 });
    await run(first, 'backup', file);
    await run(second, 'restore', file);
    const back = await connect(second, session);
    for (const payload of payloads) await back.receive({ topic: 'backlog', payload });
  });

  it('has each will that becomes due meanwhile, in its session or retained', { tags: 'smoke' }, async () => {
    const file = join(folder, 'all');
    const broker = await openAlone();
    const payloads = Array.from({ length: 500 }, (_, at) => `offline <${at}>`);
    const devices = await Promise.all(
      payloads.map((payload, at) => {
        const will = { topic: `state/${at}`, payload, qos: 1, retain: true };
        return connect(broker, { version: 4, clientId: `device-${at}`, clean: false, will });
      }),
    );
    const cutting = setInterval(() => existsSync(`${file}.part`) && devices.pop()?.drop(), 1);
    await run(broker, 'backup', file).finally(() => clearInterval(cutting));
    const bytes = readFileSync(file);
    expect(devices.length).toBeLessThan(payloads.length);
    expect(payloads.filter(payload => !bytes.includes(payload))).toEqual([]);
  });

  it('is checked whole, without a node and before a restore changes anything', {
    tags: 'smoke',
  }, async () => {
    const [good, bad] = [join(folder, 'good'), join(folder, 'bad')];
    unpackBackup('0.7.0', good);
    const writer = await BackupWriter.create(bad);
    const add = (record: StateRecord) => writer.write(writeRecord(new ByteWriter(), record).view());
    for await (const record of readBackup(good)) if (record.kind < FILE_RECORD.HEAD) await add(record);
    await add({ kind: RECORD.SESSION, body: new ByteWriter().text('acme').text('last').view() });
    await writer.finish((await checkBackup(good)).counts);
    await writer.close();
    const stderr = expect.stringMatching(/SHOAL_BACKUP_FILE.*the session acme\/last/);
    expect(await runCli(['restore', '--check', good])).toMatchObject({ code: 0 });
    expect(await runCli(['restore', '--check', bad])).toMatchObject({ code: 1, stderr });
    const broker = await openAlone();
    expect(await refused(broker, 'restore', bad)).toEqual(stderr);
    expect(await run(broker, 'backup', join(folder, 'after'))).toContain(
      'has 0 sessions and 0 retained messages',
    );
  });

  it('reports no success if a stored record cannot be restored, unless it may leave that out', async () => {
    const file = join(folder, 'all');
    const first = await openAlone();
    const client = await connect(first, { version: 5 });
    for (const topic of ['good', 'bad']) await client.publish(topic, 'x', { qos: 1, retain: true });
    await first.stop();
    const [[path]] = await databasesOfStopped(dataOf(first));
    const engine = new LmdbEngine({ path, durability: 'flush' });
    const key = topicKey(
      new ByteWriter(),
      SERVICE.RETAINED,
      'default',
      KIND_TOPIC,
      Buffer.from('bad'),
    ).view();
    const value = Buffer.from(engine.get(key)!);
    value.write('b#d', value.indexOf('bad'));
    await new Promise(durable => engine.write(writer => writer.put(key, value), durable));
    await engine.close();
    const name = 'the retained message default/b#d';
    const second = await openAlone();
    expect(await refused(second, 'import', dataOf(first))).toContain(name);
    expect(await run(first, 'storage', 'salvage', join(folder, 'salvaged'))).toContain(name);
    await first.launch();
    expect(await refused(first, 'backup', file)).toContain(name);
    expect(readdirSync(folder)).toEqual(['salvaged']);
    expect(await run(first, 'backup', '--partial', file)).toContain(`lacks ${name}`);
    expect(await run(second, 'restore', file)).toContain('1 retained message of');
  });

  it('of a single node is served whole by another', async () => {
    const file = join(folder, 'all');
    const first = await openAlone('2');
    expect(await run(first, 'backup', file)).toMatch(/has \d+ sessions and \d+ retained messages/);
    expect(await refused(first, 'restore', file)).toMatch(/SHOAL_ADMIN_REFUSED.*has \d+ sessions/);
    await expectStored(first, '2', 0);
    const second = await openAlone();
    await run(second, 'restore', file);
    await expectRestored(second, '2', 0);
    await second.restart();
    await expectRestored(second, '2', 1);
    expect(readdirSync(folder)).toEqual(['all']);
  });

  it('of a cluster is made at one node and restored at another, with the map and the rules', async () => {
    const file = join(folder, 'all');
    const [first] = await openCluster(['2', undefined]);
    expect((await first!.kv('rules', 'set', 'settleMs=4321')).code).toBe(0);
    expect(await run(first!.broker, 'backup', file)).toMatch(/retained messages and \d+ entries of the map/);
    const hosts = await openCluster([undefined, undefined, undefined]);
    await run(hosts[1]!.broker, 'restore', file);
    for (const copy of COPIES) await expectRestored(hosts[copy]!.broker, '2', copy);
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
    const backup = run(first, 'backup', file);
    for (let i = 0; i < 100; i++) {
      await publisher.publish('news', `${i}`, { qos: 1 });
      await online.receive({ payload: `${i}` });
    }
    await Promise.all([backup, sleep(1_100)]);
    const second = await openAlone();
    await run(second, 'restore', file);
    // The disconnected session has expired by now. For the connected one, expiry and will delay start at the restore.
    const expired = await connect(second, { version: 5, clean: false, clientId: 'left' });
    expect(expired.connack.sessionPresent).toBe(false);
    const back = await connect(second, reader);
    expect(back.connack.sessionPresent).toBe(true);
    await expired.subscribe('wills', { qos: 1 });
    await expired.expectNoMore();
    back.drop();
    await expired.receive({ payload: 'gone' });
  });

  it.skipIf(lacks(process.getuid?.() === 0 ? undefined : 'only root can mount a small disk'))(
    "is complete through a cluster's node whose disk is full",
    async () => {
      const file = join(folder, 'all');
      const disk = new SmallDisk();
      onTestFinished(() => disk.close());
      const hosts = await openCluster([undefined, undefined]);
      const { broker: full } = await ClusterHost.make('full', hosts[0], {
        ...(await settings()),
        'node.dataDir': disk.path,
      });
      brokers.push(full);
      await full.start();
      await expectReplicated(hosts);
      const reader = await connect(hosts[0].broker, {
        version: 5,
        clean: false,
        clientId: 'reader',
        expiry: 600,
      });
      for (let at = 0; !full.log().includes('a write failed'); at++) {
        disk.free();
        disk.fill();
        await reader.publish(`large/${at}`, 'x'.repeat(200_000), { qos: 1, retain: true });
      }
      await reader.subscribe('last filter', { qos: 1 });
      await reader.publish('lamp', 'last retained', { qos: 1, retain: true });
      expect(await new ApiClient(full).run('backup', file)).toMatchObject({ code: 0 });
      expect(['last filter', 'last retained'].filter(text => !readFileSync(file).includes(text))).toEqual([]);
    },
  );

  it('declares a queue only when its jobs are restored', async () => {
    const file = join(folder, 'all');
    const first = await openAlone();
    await run(first, 'queues', 'set', 'crew', 'jobs/#');
    await (await connect(first, { version: 5 })).publish('jobs/1', 'kept', { qos: 1 });
    await run(first, 'backup', file);
    const second = await openAlone();
    const queues = async () => (await new ApiClient(second).send('GET /api/v1/queues')).body.items;
    async function* observed(): AsyncGenerator<StateRecord> {
      for await (const record of readBackup(file)) {
        yield record;
        for (const queue of await queues()) expect(queue).toMatchObject({ depth: { messages: 1 } });
      }
    }
    const { head } = await checkBackup(file);
    const counts = { retained: 0, sessions: 0, entries: 0 };
    await importRecords(portOf(second), head.source, observed, counts, expect.unreachable);
    await eventually(async () =>
      expect(await queues()).toMatchObject([{ name: 'crew', depth: { messages: 1 } }]),
    );
  });

  it(`has ${SESSIONS} sessions as they were, also when it is restored in two parts`, {
    timeout: HUNG_MS + 4 * SESSIONS,
  }, async () => {
    const oldDir = join(folder, 'old');
    unpack('2', oldDir);
    await addMany(oldDir, SESSIONS, SESSIONS);
    const first = await openAlone();
    await run(first, 'import', oldDir);
    const publisher = await connect(first, { version: 5 });
    for (let i = 0; i < SESSIONS; i += 2)
      await publisher.publish(`many/${i}/commands`, `for ${i}`, { qos: 1 });
    const [one, other] = [join(folder, 'one'), join(folder, 'other')];
    await timed(first, `backup of ${SESSIONS} sessions`, () => run(first, 'backup', one));
    const second = await openAlone();
    const { head } = await checkBackup(one);
    const counts = { retained: 0, sessions: 0, entries: 0 };
    async function* part(): AsyncGenerator<StateRecord> {
      for await (const record of readBackup(one)) {
        if (counts.sessions > SESSIONS / 2) return;
        yield record;
      }
    }
    await importRecords(portOf(second), head.source, part, counts, expect.unreachable);
    await timed(second, 'restore of the other half', () => run(second, 'restore', one));
    await run(second, 'backup', other);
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
