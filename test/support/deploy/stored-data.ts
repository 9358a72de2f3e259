/** Stores a retained message and a session with a queued message, which must outlive their containers. */
import { expect } from 'vitest';
import { connect } from '../e2e/client/client.js';
import type { Target } from '../e2e/client/wire.js';

const SESSION = { clientId: 'kept', clean: false, keepalive: 0 };

export async function storeData(target: Target): Promise<void> {
  const writer = await connect(target, { version: 5, keepalive: 0 });
  expect(await writer.publish('retained', 'kept', { qos: 1, retain: true })).toBeLessThan(0x80);
  const reader = await connect(target, SESSION);
  expect(await reader.subscribe('queued', { qos: 1 })).toEqual([1]);
  await reader.disconnect();
  expect(await writer.publish('queued', 'waiting', { qos: 1 })).toBe(0);
  await writer.disconnect();
}

/** Reads over WebSocket, so that both listeners are used. */
export async function expectData(target: Target): Promise<void> {
  const reader = await connect(target, { ...SESSION, transport: 'ws' });
  expect(reader.connack.sessionPresent).toBe(true);
  await reader.receive({ topic: 'queued', payload: 'waiting' });
  await reader.subscribe('retained', { qos: 1 });
  await reader.receive({ topic: 'retained', payload: 'kept', retain: true });
  await reader.disconnect();
}
