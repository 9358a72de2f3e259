/**
 * This build serves everything that released builds have stored. test/data/storage holds a data directory of each
 * storage version, written by long/upgrades/write-data.test.ts. long/upgrades/old-data-crashes.test.ts crashes nodes while they migrate.
 * The directory of version 3 comes from release 0.4.0. Later releases have the same storage version and later range
 * versions, and their directories have the names of the releases.
 */

import { expect, it } from 'vitest';
import { ARCHIVE_SET, EVENTS_SET, expectArchive, expectEvents } from '../support/cluster/stored/archive.js';
import { COPIES, expectEntries, expectStored } from '../support/cluster/stored/contents.js';
import { settings, unpack } from '../support/cluster/stored/data.js';
import { expectFleet, hasFleet } from '../support/cluster/stored/fleet.js';
import { expectAfterStop, STOPPED_SET } from '../support/cluster/stored/stopped-node.js';
import { expectLastStates, isWithinWriteBack, WRITE_BACK_SET } from '../support/cluster/stored/write-back.js';
import { ApiClient } from '../support/e2e/api-client.js';
import { Broker, useBrokers } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { ClusterHost, expectWhole, startAll } from '../support/e2e/cluster-host.js';
import { offline, resume } from '../support/e2e/protocol/sessions.js';

const SET = await settings();

const brokers = useBrokers();

for (const name of [
  '1',
  '2',
  '3',
  '0.6.0',
  '0.7.0',
  '0.8.0',
  '0.9.0',
  '0.10.0',
  '0.11.0',
  '0.12.0',
  '0.13.0',
])
  it(`a single node serves the directory ${name}, also after a stop and a kill`, async () => {
    const broker = new Broker({ set: { ...SET, 'threads.mqtt': 1, 'admin.port': 0 } });
    broker.prepare = dataDir => unpack(name, dataDir);
    brokers.push(broker);
    await broker.start();
    await expectStored(broker, name, 0);
    await broker.restart();
    await expectStored(broker, name, 1);
    await broker.kill9();
    await broker.launch();
    await expectStored(broker, name, 2);
    if (hasFleet(name)) await expectFleet(broker);
  });

for (const stores of [1, 3])
  it(`a standalone node with ${stores} stores has upgraded the format of 0.7.0 when its first client connects`, {
    tags: stores > 1 ? ['long'] : [],
  }, async () => {
    const broker = new Broker({
      set: { ...SET, 'features.queueQos0': true, 'threads.mqtt': 1, 'threads.apply': stores },
    });
    broker.prepare = dataDir => unpack('0.7.0', dataDir);
    brokers.push(broker);
    await broker.start();
    // The format of 0.7.0 cannot queue a message at QoS 0.
    await offline(broker, 'blind', 'blind/set', 5, 0);
    const publisher = await connect(broker, { version: 5 });
    publisher.post('blind/set', 'close');
    await publisher.ping();
    await (await resume(broker, 'blind', { expiry: 0 })).receive({ payload: 'close' });
    await expectStored(broker, '0.7.0', 0);
  });

for (const release of ['0.8.0', '0.9.0', '0.10.0', '0.11.0', '0.12.0', '0.13.0'])
  it(`a single node finishes a stop of ${release}, and has its logins and its queue at QoS 0`, async () => {
    const broker = new Broker({ set: STOPPED_SET });
    broker.prepare = dataDir => unpack(`${release}-stopped`, dataDir);
    brokers.push(broker);
    await broker.start();
    await expectAfterStop(broker);
  });

it('a single node has the records of devices that 0.10.0 has saved', async () => {
  const broker = new Broker({ set: STOPPED_SET });
  broker.prepare = dataDir => unpack('0.10.0-stopped', dataDir);
  brokers.push(broker);
  await broker.start();
  const { body } = await new ApiClient(broker).send('GET /api/v1/devices/status%2F7');
  expect(body).toMatchObject({ connections: [{ user: 'ann', by: 'server' }] });
});

for (const release of ['0.11.0', '0.12.0', '0.13.0'])
  it(`a single node has the archive of ${release}, with its open log and its gaps`, async () => {
    const broker = new Broker({ set: ARCHIVE_SET });
    broker.prepare = dataDir => unpack(`${release}-archive`, dataDir);
    brokers.push(broker);
    await broker.start();
    await expectArchive(broker);
  });

it.each(['0.12.0', '0.13.0'])('a single node has the events that %s has recorded', async release => {
  const broker = new Broker({ set: EVENTS_SET });
  broker.prepare = dataDir => unpack(`${release}-events`, dataDir);
  brokers.push(broker);
  await broker.start();
  await expectEvents(broker);
});

it('a single node serves a directory of 0.10.0 that was killed during a write-back', async () => {
  const name = '0.10.0-write-back';
  const broker = new Broker({ set: { ...SET, ...WRITE_BACK_SET } });
  let wasWithinWriteBack: Promise<boolean> | undefined;
  broker.prepare = dataDir => {
    unpack(name, dataDir);
    wasWithinWriteBack = isWithinWriteBack(dataDir);
  };
  brokers.push(broker);
  await broker.start();
  expect(await wasWithinWriteBack).toBe(true);
  await expectLastStates(broker);
  await expectStored(broker, name, 0);
  await broker.kill9();
  await broker.launch();
  await expectLastStates(broker);
  await broker.restart();
  await expectLastStates(broker);
  await expectStored(broker, name, 1);
});

it('all nodes of a cluster serve the old data that one of them brings', { tags: 'long' }, async () => {
  const hosts: ClusterHost[] = [];
  for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0], SET));
  brokers.push(...hosts.map(({ broker }) => broker));
  hosts[0].broker.prepare = dataDir => unpack('2', dataDir);
  await startAll(hosts);
  await expectWhole(hosts);
  for (const copy of COPIES) await expectStored(hosts[copy].broker, '2', copy);
  await expectEntries(hosts[0].dataDir, '2');
});
