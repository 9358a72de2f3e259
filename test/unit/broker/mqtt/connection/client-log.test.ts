import { afterEach, expect, it } from 'vitest';
import { acceptAll, permitAll } from '../../../../../src/common/plugin/plugin.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
afterEach(() => broker.close());

const FROM = { remoteAddress: '192.0.2.1', remotePort: 1, transport: 'tcp' };

it('logs refusals, forced disconnects, connects and disconnects', () => {
  const authenticate: typeof acceptAll.authenticate = request =>
    request.userName === 'mallory'
      ? { kind: 'refuse', reasonCode: 0x86, reason: 'user or password is wrong' }
      : acceptAll.authenticate(request);
  broker = new Broker({ authenticator: { ...acceptAll, authenticate } });
  const stranger = broker.socket();
  stranger.sendConnect({ clientId: 'x', username: 'mallory' });
  broker.pump();
  const refused = { clientId: 'x', user: 'mallory', reasonCode: 0x86, ...FROM };
  expect(broker.log.splice(0)).toMatchObject([
    { level: 'info', message: 'a client is refused: user or password is wrong', ...refused },
  ]);
  broker.connect({ clientId: 'a' });
  const second = broker.connect({ clientId: 'a' });
  second.disconnect();
  expect(
    broker.log.splice(0).map(({ level, clientId, reasonCode }) => [level, clientId, reasonCode]),
  ).toEqual([
    ['debug', 'a', undefined],
    ['info', 'a', 0x8e],
    ['debug', 'a', undefined],
    ['debug', 'a', undefined],
    ['debug', 'a', undefined],
  ]);
});

it('logs the size of an oversized packet, and the setting', () => {
  broker = new Broker({ limits: { packetBytesMax: 200, connectBytesMax: 300 } });
  broker.connect({ version: 4 }).publish('t', 'x'.repeat(294));
  broker.socket().sendConnect({ version: 4, clientId: 'x'.repeat(385) });
  broker.pump();
  expect(broker.log.filter(({ level }) => level === 'info')).toMatchObject([
    {
      message: 'a packet is larger than limits.packetBytesMax: it has 300 bytes, and 200 are allowed',
      ...FROM,
    },
    {
      message: expect.stringContaining('limits.connectBytesMax: it has 400 bytes, and 300 are allowed'),
      ...FROM,
    },
  ]);
});

it('is not filled by clients that try again and again', () => {
  broker = new Broker({ features: { mqtt31: false } });
  const attempt = () => {
    broker.socket().sendConnect({ version: 3, clientId: 'old' });
    broker.pump();
  };
  for (let i = 0; i < 80; i++) attempt();
  expect(broker.log).toHaveLength(50);
  broker.advance(1_000);
  attempt();
  expect(broker.log).toHaveLength(51);
  expect(broker.log[50]).toMatchObject({ clientId: 'old', omitted: 30 });
});

it('logs denied packets at a limited rate', () => {
  broker = new Broker({ authorizer: { ...permitAll, mayPublish: () => false, maySubscribe: () => false } });
  const client = broker.connect({ clientId: 'a' });
  broker.log.length = 0;
  client.subscribe('secret/#');
  for (let i = 0; i < 30; i++) client.publish('secret/x', 'x');
  expect(broker.log).toHaveLength(10);
  expect(broker.log.splice(0).slice(0, 2)).toMatchObject([
    {
      level: 'info',
      message: expect.stringContaining('SUBSCRIBE is denied'),
      clientId: 'a',
      topic: 'secret/#',
    },
    { level: 'info', message: expect.stringContaining('PUBLISH is denied'), topic: 'secret/x', ...FROM },
  ]);
  broker.advance(1_000);
  client.publish('secret/y', 'x', { qos: 1 });
  expect(broker.log).toMatchObject([{ topic: 'secret/y', omitted: 21 }]);
});

it('logs a session that expires with queued messages, whether the sweeper or a CONNECT finds it', () => {
  broker = new Broker();
  for (const [clientId, expiry] of Object.entries({ swept: 2, empty: 2, late: 60 })) {
    const client = broker.connect({ clientId, expiry });
    client.subscribe(clientId === 'empty' ? 'other' : 't', { qos: 1 });
    client.disconnect();
  }
  broker.connect().publish('t', 'x', { qos: 1 });
  broker.advance(5_000);
  expect(broker.warnings.splice(0)).toMatchObject([{ clientId: 'swept', messages: 1, expirySeconds: 2 }]);
  broker.wallMs += 60_000;
  broker.shards[0].tick();
  broker.connect({ clientId: 'late', expiry: 60, clean: false });
  expect(broker.warnings).toMatchObject([{ clientId: 'late', messages: 1 }]);
});
