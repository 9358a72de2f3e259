/**
 * Lists what releases from 0.12.0 on store beyond contents.ts: a session that belongs to its user, a batch with several topics,
 * and rules and a sink for all tenants. `expectFleet` consumes the batch.
 */
import { expect } from 'vitest';
import { ApiClient } from '../../e2e/api-client.js';
import type { Broker } from '../../e2e/broker.js';
import { attempt, connackCode, connect } from '../../e2e/client/client.js';
import { eventually } from '../../e2e/deadline.js';
import { define } from '../../e2e/definitions.js';
import { TENANT_USER } from './contents.js';

/** A user of the default tenant. */
export const OWNER = { username: 'dora', password: 'pw' } as const;

const SESSION = { version: 5, clientId: 'fleet-reader', clean: false, expiry: 0xffff_ffff } as const;
const TOPICS = ['fleet/batch/a', 'fleet/batch/b'];
const BATCH = Array.from({ length: 20 }, (_, at) => ({ topic: TOPICS[at % 2]!, payload: `batched ${at}` }));
const ID_REFUSED = 0x85;
const DENIED = 0x87;

/** Returns whether the saved data of this name, such as `0.12.0-cluster`, has these contents. */
export function hasFleet(name: string): boolean {
  return /^0\.(1[2-9]|[2-9]\d)\./.test(name);
}

export async function storeFleet(broker: Broker): Promise<void> {
  const rules = [{ permission: 'deny', action: 'all', topic: 'fleet/private' }];
  expect(await new ApiClient(broker).status('PUT /api/v1/access-rules/all-tenants/all', { rules })).toBe(200);
  // The sink is paused, so it collects its messages and never connects.
  const settings = {
    url: 'http://127.0.0.1:1',
    topics: [{ filter: 'fleet/up' }],
    allTenants: true,
    paused: true,
  };
  await define(broker, 'PUT /bridges/fleet', { settings });
  for (const user of [OWNER, TENANT_USER]) {
    const device = await connect(broker, { version: 5, ...user });
    await device.publish('fleet/up', 'for the sink', { qos: 1 });
    await device.disconnect();
  }

  const reader = await connect(broker, { ...SESSION, ...OWNER });
  await reader.subscribe('fleet/batch/#', { qos: 1 });
  await reader.disconnect();
  const publisher = await connect(broker, { version: 5 });
  // A batch forms only on topics whose receivers the thread knows.
  for (const topic of TOPICS) await publisher.publish(topic, 'single', { qos: 1 });
  const packets = BATCH.map(one =>
    publisher.encode({
      cmd: 'publish',
      ...one,
      qos: 1,
      messageId: publisher.nextId(),
      retain: false,
      dup: false,
    }),
  );
  publisher.sendBytes(Buffer.concat(packets));
  for (const _ of BATCH) await publisher.expect('puback');
  await publisher.disconnect();
}

export async function expectFleet(broker: Broker): Promise<void> {
  expect(connackCode(await attempt(broker, SESSION))).toBe(ID_REFUSED);
  const reader = await connect(broker, { ...SESSION, ...OWNER });
  expect(await reader.receiveTexts(2)).toEqual(['single', 'single']);
  for (const message of BATCH) await reader.receive(message);
  await reader.expectNoMore();
  await reader.disconnect();

  for (const user of [OWNER, TENANT_USER]) {
    const device = await connect(broker, { version: 5, ...user });
    expect(await device.publish('fleet/private', 'x', { qos: 1 })).toBe(DENIED);
    await device.disconnect();
  }
  for (const tenant of ['default', 'acme'])
    await eventually(async () => {
      const { body } = await new ApiClient(broker).send(
        `GET /api/v1/clients/$bridge%2Ffleet?tenant=${tenant}`,
      );
      expect(body).toMatchObject({ queuedMessages: 1 });
    });
  const { body } = await new ApiClient(broker).send('GET /api/v1/bridges');
  expect(body.items).toMatchObject([{ name: 'fleet' }]);
}
