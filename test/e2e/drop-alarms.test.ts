import { expect, it } from 'vitest';
import { ApiClient } from '../support/e2e/api-client.js';
import { useBroker } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';

const broker = useBroker({
  set: {
    'admin.port': 0,
    'limits.connectionBufferBytesMax': 16_384,
    'limits.burstBytesMax': 0,
    'limits.retainedBytesMax': 10_000,
    'limits.sessionExpirySecondsMax': 1,
  },
});

it('each drop that nobody has asked for reaches the log and the status, with its client and a remedy', async () => {
  const stalled = await connect(broker, { clientId: 'stalled' });
  await stalled.subscribe('flood');
  stalled.wire.pause();
  const small = await connect(broker, {
    clientId: 'small',
    version: 5,
    properties: { maximumPacketSize: 200 },
  });
  await small.subscribe('flood');
  const away = await connect(broker, { clientId: 'away', version: 4, clean: false });
  await away.subscribe('jobs', { qos: 1 });
  away.wire.pause();
  const sender = await connect(broker, { clientId: 'sender', version: 4 });
  for (let i = 0; i < 100; i++) sender.post('flood', Buffer.alloc(200_000));
  sender.post('a/'.repeat(40), '');
  sender.post('$delayed/soon/a', '');
  sender.post('state', Buffer.alloc(20_000), { retain: true });
  sender.post('nobody/subscribes', '');
  await sender.publish('jobs', '', { qos: 1 });
  away.wire.destroy();

  const clients = {
    slow_consumer: 'stalled',
    too_large: 'small',
    topic_limit: 'sender',
    delay_invalid: 'sender',
    session_gone: 'away',
  };
  await eventually(async () => {
    const { health, findings } = (await new ApiClient(broker).send('GET /api/v1/status')).body;
    const alarm = (name: string) => findings.find((finding: { name: string }) => finding.name === name);
    const named = [...alarm('drops').what.matchAll(/Reason (\w+): [^"]*"(\w+)"/g)];
    expect(Object.fromEntries(named.map(match => match.slice(1)))).toEqual(clients);
    expect(alarm('drops').remedy).toContain('limits.connectionBufferBytesMax');
    expect([health, alarm('limit-drops').what]).toEqual(['yellow', expect.stringContaining('"sender"')]);
    for (const [reason, clientId] of Object.entries({ ...clients, retain_limit: 'sender' }))
      expect(broker.log()).toMatch(new RegExp(`${reason}.*${clientId}.*remedy`));
  });
  stalled.wire.destroy();
});
