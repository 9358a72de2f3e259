import { afterEach, expect, it } from 'vitest';
import { acceptAll } from '../../../src/plugin/plugin.js';
import { Broker } from '../harness.js';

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
