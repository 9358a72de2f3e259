/** Slow subscribers on real sockets. The rules are in test/unit/broker/mqtt/delivery/conflation.test.ts. */
import { expect, it } from 'vitest';
import { ApiClient } from '../support/e2e/api-client.js';
import { useBroker } from '../support/e2e/broker.js';
import { connect, unique } from '../support/e2e/client/client.js';
import { TRANSPORTS } from '../support/e2e/client/wire.js';
import { eventually } from '../support/e2e/deadline.js';
import { playViewers, VIEWER_SETTINGS } from '../support/e2e/generated-viewers.js';
import { cases, randomFor, sized } from '../support/seed.js';

const broker = useBroker({ transports: TRANSPORTS, set: { ...VIEWER_SETTINGS, 'threads.mqtt': 3 } });

it.runIf(process.platform === 'linux').each(TRANSPORTS)(
  'a reader on %s is among the slowest while only the kernel holds its backlog',
  async transport => {
    const [api, topic] = [new ApiClient(broker), unique('log')];
    // Conflation would keep the kernel's buffer short, and a persistent session has none.
    const reader = await connect(broker, { transport, clientId: unique('reader'), clean: false });
    const publisher = await connect(broker);
    await reader.subscribe(topic);
    reader.wire.pause();
    await eventually(async () => {
      await publisher.publish(topic, Buffer.alloc(32 * 1024), { qos: 1 });
      const { connection } = (await api.send(`GET /api/v1/clients/${reader.clientId}`)).body;
      expect(connection.unsentBytes).toBeGreaterThan(200 * 1024);
    });
    await eventually(async () => {
      const [{ clientId, connection }] = (await api.send('GET /api/v1/slowest-subscribers')).body.items;
      expect([clientId, connection.port > 0, connection.delayMs > 0]).toEqual([reader.clientId, true, true]);
    });
    expect(await broker.metric('shoalmq_pending_bytes')).toBe(0);
    reader.wire.resume();
    await eventually(async () => {
      const { connection } = (await api.send(`GET /api/v1/clients/${reader.clientId}`)).body;
      expect([connection.unsentBytes, connection.delayMs]).toEqual([0, 0]);
    });
  },
);

it('generated viewers end with the true state', { timeout: 3_600_000 }, async () => {
  for (let at = 0; at < cases(1); at++)
    await playViewers([broker], TRANSPORTS, randomFor(`viewers ${at}`), sized(5, 15));
  expect(await broker.metric('shoalmq_conflated_total')).toBeGreaterThan(0);
  expect(await broker.metric('shoalmq_drops_total', /slow_consumer/)).toBeGreaterThan(0);
});
