import { expect, it } from 'vitest';
import type { Broker } from '../../support/e2e/broker.js';
import { connect, open, unique, VERSIONS } from '../../support/e2e/client/client.js';
import { until } from '../../support/e2e/deadline.js';

export function takeoverSuite(broker: Broker): void {
  it.each(VERSIONS)(
    'the same client identifier closes the older connection, level %i [MQTT-3.1.4-3]',
    async version => {
      const clientId = unique('over');
      const older = await connect(broker, { version, clientId });
      const newer = await connect(broker, { version, clientId });
      await older.expectRefused(0x8e);
      await newer.ping();
    },
  );

  it('works from any version to any other', async () => {
    const clientId = unique('mixed');
    let older = await connect(broker, { version: 3, clientId });
    for (const version of [4, 5, 4, 3, 5] as const) {
      const newer = await connect(broker, { version, clientId });
      await older.expectRefused(0x8e);
      older = newer;
    }
  });

  it('a hundred takeovers in quick succession leave exactly one connection', async () => {
    const clientId = unique('storm');
    const clients = await Promise.all(Array.from({ length: 100 }, () => open(broker, { version: 5 })));
    for (const client of clients) client.sendConnect({ clientId, clean: false, expiry: 30 });
    await until('one connection is left', () => clients.filter(client => !client.closed).length <= 1);
    const left = clients.filter(client => !client.closed);
    expect(left.length).toBe(1);
    await left[0]!.expect('connack', { reasonCode: 0 });
    await left[0]!.ping();
  });
}
