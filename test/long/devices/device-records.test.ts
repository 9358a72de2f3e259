/** The records of devices on real nodes that stop, crash, or are flooded with random ids. */
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { connect as openTcp } from 'node:net';
import { join } from 'node:path';
import { generate } from 'mqtt-packet';
import { describe, expect, it } from 'vitest';
import type { DeviceRanking } from '../../../src/common/clients/devices.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, type Settings, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { expectWhole, useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { randomFor } from '../../support/seed.js';

/** Returns the gone devices, each also as a text with its id and its state. */
async function gone(broker: Broker, query = '') {
  const ranking: DeviceRanking = (await new ApiClient(broker).send(`GET /api/v1/devices?${query}`)).body;
  return {
    warnings: undefined,
    ...ranking,
    rows: ranking.items.map(({ clientId, state }) => `${clientId} ${state}`).sort(),
  };
}

const expectGone = (broker: Broker, query: string, expected: object) =>
  eventually(async () => expect(await gone(broker, query)).toMatchObject(expected));

/** Connects a device and resets its socket. Without a will, that would be a load balancer's check. */
async function lose({ host, ports }: Broker, clientId: string, login = {}): Promise<void> {
  const socket = openTcp(ports.tcp, host);
  const will = { topic: 'status', payload: Buffer.from('offline') };
  socket.write(generate({ cmd: 'connect', clientId, will, ...login }));
  const [connack] = await once(socket, 'data');
  socket.resetAndDestroy();
  if (connack[3] !== 0) throw new Error(`${clientId} is refused`);
}

describe('three nodes', () => {
  const hosts = useCluster({ 'threads.mqtt': 2, 'auth.login': '[{kind: users}]', 'auth.anonymous': true });
  const brokersOf = () => hosts.map(({ broker }) => broker);

  it('delete on a returning node what was forgotten or deleted while it was down', async () => {
    const [a, , c] = brokersOf();
    const api = new ApiClient(a);
    await api.send('PUT /api/v1/users/ann?tenant=acme', { password: 'right' });
    for (const node of [a, c]) {
      for (const id of ['past-kept', 'past-forgotten']) await lose(node, id);
      await eventually(() => lose(node, 'past-of-acme', { username: 'acme/ann', password: 'right' }));
    }
    await expectGone(a, 'prefix=past', { total: 3, warnings: undefined });
    await c.stop();
    await expectGone(a, '', { warnings: [expect.stringMatching(/Node c has left|node c did not answer/)] });
    await api.send('DELETE /api/v1/devices/past-forgotten');
    await eventually(async () =>
      expect((await api.send('DELETE /api/v1/tenants/acme')).body.deleted).toBe(true),
    );
    await c.launch();
    await expectWhole(hosts);
    await expectGone(c, '', { missing: [] });
    expect((await gone(c, 'prefix=past')).items).toMatchObject([
      { clientId: 'past-kept', connections: [{ node: 'c' }, { node: 'a' }] },
    ]);
  });

  it('call no device gone that has moved, also while its node is frozen or killed', async () => {
    const [a, b, c] = brokersOf();
    await lose(a, 'moving');
    await expectGone(b, 'prefix=moving', { rows: ['moving lost'] });
    for (const node of [b, a, b, c]) {
      await connect(node, { clientId: 'moving' });
      expect((await gone(a, 'prefix=moving')).rows).toEqual([]);
    }
    await lose(a, 'roaming');
    await connect(c, { clientId: 'roaming' });
    const unknown = { rows: ['roaming unknown'], missing: ['c'] };
    hosts[2].signal('SIGSTOP');
    expect(await gone(a, 'prefix=roaming')).toMatchObject(unknown);
    await c.kill9();
    expect(await gone(b, 'prefix=roaming')).toMatchObject(unknown);
    expect(await new ApiClient(a).status('GET /api/v1/devices/never-seen')).toBe(503);
    await c.launch();
    await expectGone(a, '', { missing: [], warnings: [expect.stringContaining('Node c has lost records')] });
  });
});

describe('other setups', () => {
  const brokers = useBrokers();
  const hasFile = (broker: Broker) =>
    existsSync(join(String(broker.settings()['node.dataDir']), 'devices.bin'));

  async function started(set: Settings = {}): Promise<Broker> {
    const broker = new Broker({ set });
    brokers.push(broker);
    await broker.start();
    return broker;
  }

  it('a node in 256 MiB lists ten dead devices after 100,000 random ids from their address', {
    timeout: 300_000,
  }, async () => {
    const broker = await started({ 'node.memoryBytesMax': 2 ** 28 });
    const dead = Array.from({ length: 10 }, (_, at) => `sensor-${at}`);
    for (const id of dead) await lose(broker, id);
    const random = randomFor('random ids');
    const flood = async () => {
      for (let count = 0; count < 2_000; count++)
        await lose(broker, `${random.u32().toString(36)}${random.u32()}`);
    };
    await Promise.all(Array.from({ length: 50 }, flood));
    await broker.restart();
    const { rows, total } = await gone(broker, 'limit=50');
    expect(rows).toEqual(expect.arrayContaining(dead.map(id => `${id} lost`)));
    expect(total).toBeLessThan(20_000);
  });

  it('a node in memory has no file, and the key that turns the records off deletes it', async () => {
    const [inMemory, onDisk] = [
      await started({ 'storage.kind': 'memory', 'admin.enabled': true }),
      await started(),
    ];
    for (const broker of brokers) {
      await lose(broker, 'lamp');
      await expectGone(broker, '', { rows: ['lamp lost'] });
      await broker.stop();
    }
    expect([hasFile(inMemory), hasFile(onDisk)]).toEqual([false, true]);
    onDisk.changed = { 'devices.keepDays': 0 };
    await onDisk.launch();
    await (await connect(onDisk)).disconnect();
    expect((await gone(onDisk)).rows).toEqual([]);
    await onDisk.stop();
    expect(hasFile(onDisk)).toBe(false);
  });
});
