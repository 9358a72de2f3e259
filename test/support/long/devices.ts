/** Stores the sessions of some dozen devices, and checks them later. */
import { expect } from 'vitest';
import { RoamingClients } from '../cluster/roaming-clients.js';
import type { Broker } from '../e2e/broker.js';
import { connect } from '../e2e/client/client.js';
import { HUNG_MS } from '../hung.js';

export const DEVICES = Array.from({ length: 80 }, (_, at) => `device-${at}`);
export const TIMEOUT = { timeout: HUNG_MS + 120_000 };
const sessionOf = (clientId: string) => ({ version: 5, clientId, clean: false, expiry: 3600 });

/** Gives each device a session with one waiting message, and stores a retained message. */
export async function fill(broker: Broker): Promise<void> {
  for (const device of DEVICES) {
    const client = await connect(broker, sessionOf(device));
    await client.subscribe(`to/${device}`, { qos: 1 });
    await client.disconnect();
  }
  const publisher = await connect(broker, { version: 5 });
  for (const device of DEVICES) await publisher.publish(`to/${device}`, device, { qos: 1 });
  await publisher.publish('state', 'kept', { qos: 1, retain: true });
  await publisher.disconnect();
}

export async function expectFilled(broker: Broker): Promise<void> {
  for (const device of DEVICES) {
    const client = await connect(broker, sessionOf(device));
    expect(await client.receiveTexts(1)).toEqual([device]);
    await client.subscribe('state', { qos: 0 });
    expect(await client.receiveTexts(1)).toEqual(['kept']);
    await client.disconnect();
  }
}

export async function roam(where: () => Broker): Promise<RoamingClients> {
  const clients = new RoamingClients();
  for (let at = 0; at < 2; at++) await clients.subscriber('flow', where);
  for (const qos of [1, 2] as const) clients.publisher('flow', qos, where);
  return clients;
}
