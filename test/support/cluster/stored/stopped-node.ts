/**
 * Lists what a lone node stores from release 0.8.0 on, beyond contents.ts: a chain of logins, a queue at QoS
 * 0,
 * and the statuses and wills of more devices than its stop ends itself.
 */
import { expect } from 'vitest';
import type { Broker } from '../../e2e/broker.js';
import { connect } from '../../e2e/client/client.js';
import { ANN, addAnn, define, loginCode, USERS } from '../../e2e/definitions.js';
import { SET } from './contents.js';

export const STOPPED_SET = {
  'limits.sessionExpirySecondsMax': SET['limits.sessionExpirySecondsMax'],
  'features.queueQos0': true,
  'shutdown.publishWills': true,
  'threads.mqtt': 1,
  'threads.apply': 1,
  'admin.port': 0,
} as const;

const SESSION = { ...ANN, version: 5, clean: false, expiry: 0xffff_ffff } as const;
const MONITOR = { ...SESSION, clientId: 'monitor' } as const;
const TOPICS = Array.from({ length: 300 }, (_, at) => `status/${at}`);

/** Leaves the devices connected, so that the caller's stop meets them. */
export async function storeBeforeStop(broker: Broker): Promise<void> {
  await addAnn(broker);
  await define(broker, 'PUT /chains/login', USERS);
  for (const [at, topic] of TOPICS.entries()) {
    const will = { topic, payload: 'offline', qos: 1, retain: true };
    const device = await connect(broker, { ...(at % 2 === 0 ? SESSION : ANN), clientId: topic, will });
    await device.publish(topic, 'online', { qos: 1, retain: true });
  }
  const monitor = await connect(broker, MONITOR);
  await monitor.subscribe('weather', { qos: 0 });
  await monitor.subscribe('status/+', { qos: 1, rh: 2 });
  await monitor.disconnect();
  await (await connect(broker, ANN)).publish('weather', 'rain', { qos: 1 });
}

export async function expectAfterStop(broker: Broker): Promise<void> {
  expect(await loginCode(broker, { ...ANN, password: 'wrong' })).toBe(0x86);
  const monitor = await connect(broker, MONITOR);
  const expectOffline = async (retain: boolean) => {
    const topics: string[] = [];
    for (const _ of TOPICS) topics.push((await monitor.receive({ payload: 'offline', retain })).topic);
    expect(topics.sort()).toEqual(TOPICS.toSorted());
  };
  await monitor.receive({ payload: 'rain', qos: 0 });
  await expectOffline(false);
  await monitor.subscribe('status/+', { qos: 1 });
  await expectOffline(true);
}
