import { expect, it } from 'vitest';
import {
  estimateSessionMemory,
  SESSION_BYTES,
  SUBSCRIPTION_BYTES,
} from '../../../../src/storage/inbox/state/session-memory.js';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';

it('counts the stored sessions and their subscriptions, but not their messages', () => {
  const broker = new Broker();
  expect(estimateSessionMemory(broker.engine)).toBe(0);
  for (const filters of [['a'], ['a', 'b/#', 'c/+']]) {
    const client = broker.connect({ clean: false, expiry: 600 });
    client.subscribe(filters, { qos: 1 });
    client.disconnect();
  }
  const publisher = broker.connect();
  for (let i = 0; i < 10; i++) publisher.publish('a', 'queued', { qos: 1 });
  broker.advance(5000);
  expect(estimateSessionMemory(broker.engine)).toBe(2 * SESSION_BYTES + 4 * SUBSCRIPTION_BYTES);
});
