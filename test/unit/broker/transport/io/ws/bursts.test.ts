/** Large bursts in both directions, between real WebSockets and a broker with a clock that the test moves. */
import { generate } from 'mqtt-packet';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { WsListenOptions } from '../../../../../../src/broker/transport/io/ws/ws.js';
import { Broker, type BrokerOptions } from '../../../../../support/unit/broker/mqtt/harness.js';
import {
  IMPLEMENTATIONS,
  isOnNode,
  useListeners,
} from '../../../../../support/unit/broker/transport/io/listener-rig.js';
import { until } from '../../transport.contract.js';

const { open } = useListeners();
const MIB = 2 ** 20;
const PING = 9;

async function openDevice(name: string, options: BrokerOptions, settings: Partial<WsListenOptions> = {}) {
  const broker = new Broker({ hasRealSockets: true, ...options });
  const [shard] = broker.shards;
  const pumping = setInterval(() => broker.pump(), 1);
  onTestFinished(() => clearInterval(pumping));
  const device = await (await open(name, settings, shard.accept)).dial();
  device.send(generate({ cmd: 'connect', clientId: 'device' }));
  await device.untilReceived(4);
  return { broker, device };
}

describe.each(IMPLEMENTATIONS.filter(name => !isOnNode(name)))('a paused publisher on %s', name => {
  const MESSAGES = 64;

  /** Sends 2 MB while a rate pauses the client, which is four times the usual limit of a socket. */
  async function sendBurst(freeBytes: number, inflightInboundMax = MESSAGES + 2) {
    const limits = { clientBytesPerSecondMax: 100_000, packetBytesMax: 33_000, inflightInboundMax };
    const opened = await openDevice(name, { limits }, { measureFreeBytes: () => freeBytes });
    const payload = Buffer.alloc(32_000);
    for (let messageId = 1; messageId <= MESSAGES; messageId++)
      opened.device.send(generate({ cmd: 'publish', topic: 'picture', qos: 1, messageId, payload }));
    return opened;
  }

  it('gets all acknowledgements while the node has memory', async () => {
    const { broker, device } = await sendBurst(8 * MIB);
    const frames: Buffer[] = [];
    device.socket.on('data', bytes => frames.push(bytes));
    device.sendFrame(PING, Buffer.from('read'));
    await device.until(() => Buffer.concat(frames).includes('read') || device.ended, 'the pong');
    const acknowledged = () => device.receivedBytes / 4 - 1;
    await until(() => {
      broker.advance(1000);
      return acknowledged() === MESSAGES || device.ended;
    }, 'the acknowledgements');
    expect([acknowledged(), device.closeCode]).toEqual([MESSAGES, undefined]);
  });

  it.each([
    ['the memory is short', MIB, undefined],
    ['it exceeds its Receive Maximum', 8 * MIB, 20],
  ])('is closed if %s', async (_, freeBytes, receiveMax) => {
    const { device } = await sendBurst(freeBytes, receiveMax);
    await device.until(() => device.closeCode === 1013, 'the close frame');
  });
});

describe.each(IMPLEMENTATIONS.filter(name => name.startsWith('wss')))('pings on %s', name => {
  const FILE = generate({ cmd: 'publish', topic: 'file', payload: Buffer.alloc(8000) });
  /** The bytes of the CONNACK and the SUBACK. */
  const HEAD_BYTES = 9;

  /** Returns how far into the file each ping came. */
  async function pingsAroundFile(conflatedTopics: string[]): Promise<number[]> {
    const { broker, device } = await openDevice(name, { features: { conflatedTopics } });
    device.send(generate({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 'file', qos: 0 }] }));
    await device.untilReceived(HEAD_BYTES);
    // Pings follow writes only at an interval.
    const sinceMs = performance.now();
    await until(() => performance.now() - sinceMs > 100, 'the interval');
    broker.connect().publish('file', Buffer.alloc(8000));
    await device.untilReceived(HEAD_BYTES + FILE.length);
    device.send(generate({ cmd: 'pingreq' }));
    await device.untilReceived(HEAD_BYTES + FILE.length + 2);
    return device.pingPositions.map(position => position - HEAD_BYTES);
  }

  it('come only between packets', async () => {
    expect(await pingsAroundFile(['#'])).toEqual([0, FILE.length]);
  });

  it('do not reach a client without conflated topics', async () => {
    expect(await pingsAroundFile(['vehicles/+'])).toEqual([]);
  });
});
