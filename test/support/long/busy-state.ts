/** Stores what only a running broker has, beside cluster/stored/contents.ts: connected clients with every optional field. */
import { expect } from 'vitest';
import { expectRich, RICH, TENANT_USER } from '../cluster/stored/contents.js';
import type { Broker } from '../e2e/broker.js';
import { type ConnectOptions, connect } from '../e2e/client/client.js';
import { eventually } from '../e2e/deadline.js';
import { run } from './backups.js';

const VERSIONS = [3, 4, 5] as const;
/** A message of this size is stored once for all its receivers. */
const BROADCAST = 'x'.repeat(20_000);
const USER = { version: 5, ...TENANT_USER } as const;

function deviceOf(role: string, version: (typeof VERSIONS)[number]): ConnectOptions {
  const clientId = `${role}-${version}`;
  const will = { topic: `state/${clientId}`, payload: Buffer.from('offline'), qos: 1 as const, retain: true };
  const device = { ...TENANT_USER, version, clientId, clean: false, will };
  if (version !== 5) return device;
  return { ...device, expiry: 3_600, will: { ...will, properties: { ...RICH, willDelayInterval: 600 } } };
}

export async function storeBusy(broker: Broker): Promise<void> {
  await run(broker, 'tenants', 'set', 'acme', 'limits.queueMessagesMax=77');
  await run(broker, 'queues', 'set', 'crew', 'jobs/#', '--attempts', '1', '--ack-timeout', '1s');
  const worker = await connect(broker, { version: 5 });
  await worker.subscribe('$share/crew/jobs/#', { qos: 1 });
  const employer = await connect(broker, { version: 5 });
  await employer.publish('jobs/failed', 'x', { qos: 1, properties: RICH });
  await expectDeadLetter(broker);
  await worker.expect('publish');
  await worker.disconnect();
  await employer.publish('jobs/waiting', 'x', { qos: 1 });
  await employer.publish('$delayed/3600/later', 'x', { qos: 1, properties: RICH });
  for (const version of VERSIONS)
    for (const role of ['returning', 'dead']) {
      const device = await connect(broker, deviceOf(role, version));
      await device.publish(`state/${device.clientId}`, 'online', { qos: 1, retain: true });
      await device.subscribe('firmware', { qos: 1 });
    }
  await (await connect(broker, USER)).publish('firmware', BROADCAST, { qos: 1 });
}

export async function expectBusy(broker: Broker): Promise<void> {
  const watcher = await connect(broker, USER);
  for (const version of VERSIONS) {
    await (await connect(broker, deviceOf('returning', version))).receive({ payload: BROADCAST });
    await watcher.subscribe(`state/dead-${version}`, { qos: 1 });
    await watcher.receive({ payload: 'online' });
    // The end of a session publishes its will.
    await connect(broker, { ...USER, clientId: `dead-${version}` });
    const { properties } = await watcher.receive({ payload: 'offline' });
    if (version === 5) expectRich(properties);
  }
  await expectDeadLetter(broker);
  const worker = await connect(broker, { version: 5 });
  await worker.subscribe('$share/crew/jobs/#', { qos: 1 });
  await worker.receive({ topic: 'jobs/waiting' });
  expect(await run(broker, 'delayed', 'list')).toContain('later');
  expect(await run(broker, 'tenants', 'show', 'acme')).toMatch(/queueMessagesMax\D+77/);
}

function expectDeadLetter(broker: Broker): Promise<void> {
  return eventually(async () =>
    expect(await run(broker, 'dead-letters', 'list', 'queue/crew')).toContain('jobs/failed'),
  );
}
