/**
 * Nodes crash while they migrate the data directories of released builds. Everything stored is still served once.
 *
 * `E2E_OLD_DATA_CRASHED=12` makes a long run.
 */

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { V2Store } from '../../../src/program/node/migrate/v2-store.js';
import { EVERYWHERE, expectStored } from '../../support/cluster/stored/contents.js';
import { settings, unpack } from '../../support/cluster/stored/data.js';
import { type WriteBreaker, writeBreaker } from '../../support/e2e/breakage.js';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { ClusterHost, expectWhole } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';

/** The number of data directories. The first crashes again and again, and each further one once, a write later. */
const DIRECTORIES = Number(process.env.E2E_OLD_DATA_CRASHED ?? 1);
const WRITES_MAX = 100;
/** The crashing node of the cluster dies after the first number of writes, and its next process after the second. */
const CLUSTER_WRITES = (process.env.E2E_OLD_DATA_WRITES ?? '10,6').split(',').map(Number);
const SET = await settings();

const brokers = useBrokers();
const breaker = writeBreaker();
const commitBreaker = writeBreaker({ countsFiles: false });

const isMigrating = (broker: Broker) => V2Store.isMigrationPending(join(broker.dataDir, 'data'));

function ignoreKill(error: Error): void {
  if (!error.message.includes('signal SIGKILL')) throw error;
}

/** Starts a node until `isDone`. Each process dies one write later than the last. Returns the number of starts. */
async function crashUntil(broker: Broker, by: WriteBreaker, isDone: () => boolean): Promise<number> {
  let writes = 0;
  while (!isDone()) {
    expect(writes).toBeLessThan(WRITES_MAX);
    await broker.kill9();
    by.dieAfter(++writes);
    await broker.launch().catch(ignoreKill);
  }
  return writes;
}

it('a single node may crash after any write of its migration', {
  timeout: HUNG_MS + 120_000 * DIRECTORIES,
}, async () => {
  for (let round = 0; round < DIRECTORIES; round++) {
    const name = round % 2 === 0 ? '2' : '1';
    breaker.dieAfter(Math.max(round, 1));
    const env = { ...breaker.env };
    const broker = new Broker({ set: { ...SET, 'threads.mqtt': 1 }, env });
    broker.prepare = dataDir => unpack(name, dataDir);
    brokers.push(broker);
    await expect(broker.start()).rejects.toThrow('signal SIGKILL');
    if (round === 0) {
      await crashUntil(broker, breaker, () => existsSync(join(broker.dataDir, 'data/ranges')));
      // The main thread writes more files at each start than the migration has commits, so only commits count now.
      Object.assign(env, commitBreaker.env);
      const starts = await crashUntil(broker, commitBreaker, () => !isMigrating(broker));
      expect(starts - 1, 'crashes within the migration').toBeGreaterThan(1);
      Object.assign(env, breaker.env);
    }
    await broker.kill9();
    breaker.dieAfter(Number.POSITIVE_INFINITY);
    await broker.launch();
    await expectStored(broker, name, 0);
    await broker.kill9();
  }
});

/**
 * A client that had a session on several nodes has one session afterwards, with all subscriptions and all queued messages.
 * One of the retained messages of a topic remains.
 */
it('a cluster merges the old data of all its nodes, although one of them crashes', async () => {
  // The seed brings the only map, because nodes with different maps do not form a cluster. The third node has no data.
  const names = ['2', '1'];
  const hosts: ClusterHost[] = [];
  for (const at of [0, 1, 2]) {
    hosts.push(await ClusterHost.make(`node-${at}`, hosts[0], SET, at === 1 ? breaker.env : {}));
    brokers.push(hosts[at].broker);
  }
  for (const [at, name] of names.entries()) hosts[at].broker.prepare = dataDir => unpack(name, dataDir);
  const crashing = hosts[1].broker;
  await Promise.all([hosts[0].broker.start(), hosts[2].broker.start()]);
  for (const [at, writes] of CLUSTER_WRITES.entries()) {
    breaker.dieAfter(writes);
    await expect(at === 0 ? crashing.start() : crashing.launch()).rejects.toThrow('signal SIGKILL');
    expect(isMigrating(crashing), `the crash after ${writes} writes interrupts the migration`).toBe(true);
  }
  breaker.dieAfter(Number.POSITIVE_INFINITY);
  await crashing.launch();
  await expectWhole(hosts);
  // A node that has had no majority for ten seconds is ready before its migration is complete.
  await eventually(() => expect(hosts.some(({ broker }) => isMigrating(broker))).toBe(false));
  for (const [at, name] of names.entries()) await expectStored(hosts[(at + 1) % 3].broker, name, 0);
  const client = await connect(hosts[0].broker, {
    version: 5,
    clientId: EVERYWHERE,
    clean: false,
    expiry: 60,
  });
  expect(client.connack.sessionPresent).toBe(true);
  const queued = names.flatMap(name => [`for all, at ${name}`, `only at ${name}`]);
  expect((await client.receiveTexts(queued.length)).sort()).toEqual(queued.sort());
  const publisher = await connect(crashing, { version: 5 });
  for (const name of names) await publisher.publish(`${EVERYWHERE}/${name}`, `now ${name}`, { qos: 1 });
  expect(await client.receiveTexts(names.length)).toEqual(names.map(name => `now ${name}`));
  await publisher.subscribe(`${EVERYWHERE}/all`);
  expect(names.map(name => `for all, at ${name}`)).toContain((await publisher.receiveTexts(1))[0]);
  await publisher.expectNoMoreRetained();
  await client.expectNoMore();
});
