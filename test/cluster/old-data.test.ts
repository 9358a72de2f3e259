/**
 * What brokers of released builds have stored is served by this one, whole: a data directory of each storage version
 * (test/data/storage, written by stored/write.test.ts), by itself, in clusters, and through crashes.
 */
import { join } from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import { type WriteBreaker, writeBreaker } from '../e2e/breakage.js';
import { Broker, useBrokers } from '../e2e/broker.js';
import { connect } from '../e2e/client/client.js';
import { ClusterHost, expectWhole } from '../e2e/cluster-host.js';
import { HUNG_MS } from '../hung.js';
import { settings, unpack } from './stored/data.js';
import { COPIES, EVERYWHERE, expectEntries, expectStored } from './stored/holdings.js';

/** Data directories that are taken through crashes; each but the first has one crash, later than the one before. */
const CRASHED = Number(process.env.E2E_OLD_DATA_CRASHED ?? 1);
const WRITES_MAX = 100;
/** Of the node of a cluster that dies: after so many writes of a thread, and then after so many of the next process. */
const CLUSTER_WRITES = (process.env.E2E_OLD_DATA_WRITES ?? '40,20').split(',').map(Number);
const NEWS_MS = 10_000;
const SET = await settings();

const hosts: ClusterHost[] = [];
const brokers = useBrokers();
afterEach(() => {
  hosts.length = 0;
});

/** A cluster with what there is of `names` in the nodes' data directories. */
async function open(names: readonly (string | undefined)[], env = {}): Promise<void> {
  for (const [i, name] of names.entries()) {
    const host = await ClusterHost.make(`node-${i}`, hosts[0], SET, i === 1 ? env : {});
    if (name !== undefined) host.broker.prepare = dataDir => unpack(name, dataDir);
    hosts.push(host);
    brokers.push(host.broker);
  }
  await Promise.all(brokers.map(broker => broker.start().catch(expectKilled)));
}

function expectKilled(error: Error): void {
  if (!error.message.includes('signal SIGKILL')) throw error;
}

async function openAlone(name: string, breaker?: WriteBreaker): Promise<Broker> {
  const broker = new Broker({ set: { ...SET, 'threads.mqtt': 1 }, ...(breaker && { env: breaker.env }) });
  broker.prepare = dataDir => unpack(name, dataDir);
  brokers.push(broker);
  await broker.start().catch(error => {
    if (breaker === undefined) throw error;
  });
  return broker;
}

describe.each(['1', '2'])('what storage version %s holds', name => {
  it('is served by a node that is alone, also after the next starts', async () => {
    const broker = await openAlone(name);
    await expectStored(broker, name, 0);
    await broker.restart();
    await expectStored(broker, name, 1);
    await broker.kill9();
    await broker.launch();
    await expectStored(broker, name, 2);
  });
});

it('is there once, wherever the process dies that takes it over', {
  timeout: HUNG_MS + 120_000 * CRASHED,
}, async () => {
  const breaker = writeBreaker();
  for (let round = 0; round < CRASHED; round++) {
    const name = round % 2 === 0 ? '2' : '1';
    let writes = Math.max(round, 1);
    breaker.dieAfter(writes);
    const broker = await openAlone(name, breaker);
    // The first dies a write later each time, until it does not.
    while (round === 0 && broker.process === undefined && writes < WRITES_MAX) {
      breaker.dieAfter(++writes);
      await broker.launch().catch(() => undefined);
    }
    await broker.kill9();
    breaker.dieAfter(Number.POSITIVE_INFINITY);
    await broker.launch();
    await expectStored(broker, name, 0);
    await broker.kill9();
  }
});

it('one node of a cluster brings it along, and all serve it', async () => {
  await open(['2', undefined, undefined]);
  await expectWhole(hosts, NEWS_MS);
  for (const copy of COPIES) await expectStored(hosts[copy]!.broker, '2', copy);
  await expectEntries(join(hosts[0]!.broker.dataDir, 'data'), '2');
});

/**
 * A client that was at several nodes has one session from now on. It has all subscriptions, and gets what waited anywhere.
 * Of retained messages of one topic one stays.
 */
it('each node of a cluster has its own, with the same client at all, and one dies meanwhile', async () => {
  const names = ['1', '2', '2b'];
  const breaker = writeBreaker();
  const [first, ...others] = CLUSTER_WRITES;
  breaker.dieAfter(first!);
  await open(names, breaker.env);
  const dying = hosts[1]!.broker;
  for (const writes of [...others, Number.POSITIVE_INFINITY]) {
    await dying.kill9();
    breaker.dieAfter(writes);
    await dying.launch().catch(expectKilled);
  }
  await expectWhole(hosts, NEWS_MS);
  for (const [i, name] of names.entries()) await expectStored(hosts[(i + 1) % 3]!.broker, name, 0);
  const [{ broker }] = hosts as [ClusterHost];
  const client = await connect(broker, { version: 5, clientId: EVERYWHERE, clean: false, expiry: 60 });
  expect(client.connack.sessionPresent).toBe(true);
  const waited = names.flatMap(name => [`for all, at ${name}`, `only at ${name}`]);
  expect((await client.receiveTexts(waited.length)).sort()).toEqual(waited.sort());
  const publisher = await connect(hosts[1]!.broker, { version: 5 });
  for (const name of names) await publisher.publish(`${EVERYWHERE}/${name}`, `now ${name}`, { qos: 1 });
  expect(await client.receiveTexts(names.length)).toEqual(names.map(name => `now ${name}`));
  await publisher.subscribe(`${EVERYWHERE}/all`);
  expect(names.map(name => `for all, at ${name}`)).toContain((await publisher.receiveTexts(1))[0]);
  await publisher.expectNothing();
  await client.expectNothing();
});
