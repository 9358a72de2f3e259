/** The input of a waiting client outlasts the end of its connection on each transport (mqtt/server/waits.test.ts). */
import { generate } from 'mqtt-packet';
import { describe, expect, it, onTestFinished } from 'vitest';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import { IMPLEMENTATIONS, useListeners } from '../../../../support/unit/broker/transport/io/listener-rig.js';
import { until } from '../transport.contract.js';

const { open } = useListeners();
const READINGS = [...'abc'];

/** Connects a device that waits for a rate, and whose readings and DISCONNECT the broker has not read. */
async function openWaiting(name: string) {
  const broker = new Broker({ hasRealSockets: true, limits: { clientBytesPerSecondMax: 1000 } });
  const [shard] = broker.shards;
  const pumping = setInterval(() => broker.pump(), 1);
  onTestFinished(() => clearInterval(pumping));
  const watcher = broker.connect();
  watcher.subscribe(['reading', 'state']);
  const device = await (await open(name, {}, shard.accept)).dial();
  device.send(generate({ cmd: 'connect', clientId: 'device', will: { topic: 'state', payload: 'will' } }));
  await device.untilReceived(4);
  const { connection } = shard.sessions.get({ tenant: 'default', clientId: 'device' })!;
  device.send(generate({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 'command', qos: 0 }] }));
  await device.untilReceived(9);
  device.send(generate({ cmd: 'publish', topic: 'large', payload: Buffer.alloc(3000) }));
  await until(() => connection.isPaused, 'the pause');
  for (const payload of READINGS) device.send(generate({ cmd: 'publish', topic: 'reading', payload }));
  device.send(generate({ cmd: 'disconnect' }));
  await until(() => device.socket.writableLength === 0, 'the writes');
  return { broker, watcher, device, connection };
}

describe.each(IMPLEMENTATIONS)('a waiting client on %s', name => {
  it.each(['a takeover', 'a kick'])('loses nothing by %s', async ending => {
    const { broker, watcher, connection } = await openWaiting(name);
    if (ending === 'a kick') connection.kick();
    else broker.socket().sendConnect({ clientId: 'device' });
    await until(() => connection.openSocket === null, 'the end');
    broker.pump();
    expect(watcher.payloads()).toEqual(READINGS);
  });

  it.each([1, 2, 3])(
    'loses nothing if it closes, and the next writes to it fail (%i in a turn)',
    async writes => {
      const { broker, watcher, device, connection } = await openWaiting(name);
      // uWebSockets.js reads even while paused, and drops unread input at a reset, with or without a wait.
      await new Promise(polled => setImmediate(setImmediate, polled));
      device.socket.destroy();
      await until(() => {
        for (let left = writes; left > 0; left--) broker.connect().publish('command', 'x');
        return connection.socket.holdsClose || connection.openSocket === null;
      }, 'a failed write');
      await until(() => {
        broker.advance(100);
        return connection.openSocket === null;
      }, 'the end');
      broker.pump();
      expect(watcher.payloads()).toEqual(READINGS);
    },
  );
});
