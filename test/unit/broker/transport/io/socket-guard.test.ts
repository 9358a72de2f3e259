/** The guard on real sockets. The container is a number: a fixed use, plus what the kernel's table shows for the listener. */
import { readFileSync } from 'node:fs';
import { describe, expect, it, onTestFinished } from 'vitest';
import { parseSocketTable, readSocketTable } from '../../../../../src/broker/transport/io/socket-table.js';
import { listenTcp } from '../../../../../src/broker/transport/io/tcp/tcp.js';
import { listenTls } from '../../../../../src/broker/transport/io/tls/tls.js';
import { listenWs } from '../../../../../src/broker/transport/io/ws/ws.js';
import type { MemoryGauge } from '../../../../../src/common/base/memory-pressure.js';
import { DROP, MEMORY_DISCONNECTS, MEMORY_SUSPENDED } from '../../../../../src/common/base/metrics.js';
import type { Transport } from '../../../../support/e2e/client/wire.js';
import { LoadClient, numberedPayload } from '../../../../support/model/loads/load-client.js';
import { lacksProc } from '../../../../support/requirements.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import {
  IMPLEMENTATIONS,
  isOnNode,
  isSecure,
  useListeners,
} from '../../../../support/unit/broker/transport/io/listener-rig.js';
import { wsOptions } from '../../../../support/unit/broker/transport/io/options.js';
import { until } from '../transport.contract.js';

const MIB = 2 ** 20;
const LIMIT_BYTES = 32 * MIB;
const MESSAGE_BYTES = 128 * 1024;
const MESSAGES = 24;
/** The broker's time passes this much in each poll of a wait, so that its grace lasts for many turns of the clients. */
const POLL_MS = 20;
const { certificates, files } = useListeners();

/** Returns both queues of all sockets on a local port, including those that have been closed. */
function queuedBytesOn(port: number): number {
  const local = `0100007F:${port.toString(16).toUpperCase().padStart(4, '0')}`;
  const rows = readFileSync('/proc/self/net/tcp', 'latin1').matchAll(
    new RegExp(`: ${local} \\S+ (?!0A)\\w\\w (\\w+):(\\w+)`, 'g'),
  );
  return [...rows].reduce((sum, row) => sum + Number.parseInt(row[1]!, 16) + Number.parseInt(row[2]!, 16), 0);
}

async function inContainer(name: string) {
  const [transport, implementation] = name.split(' ') as [Transport, never];
  const broker = new Broker({ limits: { connectionBufferBytesMax: 4 * MESSAGE_BYTES } });
  const shard = broker.shards[0]!;
  const listen = transport === 'tcp' ? listenTcp : transport === 'tls' ? listenTls : listenWs;
  const options = { ...wsOptions(), tls: isSecure(name) ? files : undefined };
  const listener = await listen(options as never, shard.accept, implementation);
  const pump = setInterval(() => broker.pump(), 1);
  onTestFinished(() => listener.destroy().then(() => clearInterval(pump)));
  const gauge = {
    pressure: 0,
    freeBytes: LIMIT_BYTES,
    otherBytes: 21 * MIB,
    container: { limitBytes: LIMIT_BYTES, usedBytes: 0, socketBytes: 0 },
    onMeasured: undefined as MemoryGauge['onMeasured'],
    measure() {
      const socketBytes = queuedBytesOn(listener.port);
      this.container = { limitBytes: LIMIT_BYTES, usedBytes: this.otherBytes + socketBytes, socketBytes };
      this.onMeasured!();
    },
  };
  shard.limitMemory(gauge);
  shard.guardSockets(gauge, LIMIT_BYTES, readSocketTable);
  const faults: string[] = [];
  const target = { host: '127.0.0.1', ports: { [transport]: listener.port }, ca: certificates.ca };

  async function subscriber(id: string, qos: 0 | 1, isReading: boolean): Promise<LoadClient> {
    const client = new LoadClient(id, { transport, isPersistent: qos === 1 }, why => faults.push(why));
    onTestFinished(() => client.destroy());
    await (await client.connect(target)).subscribe('t', qos);
    client.setReading(isReading);
    return client;
  }

  /** Lets the broker's time pass until the condition holds. */
  const runUntil = (what: string, holds: () => boolean) =>
    until(() => {
      if (holds()) return true;
      gauge.measure();
      broker.advance(POLL_MS);
      return false;
    }, what);

  return { broker, gauge, faults, subscriber, runUntil, queuedBytes: () => queuedBytesOn(listener.port) };
}

describe.skipIf(lacksProc()).each(IMPLEMENTATIONS)('socket buffers on %s', name => {
  it('stay within the container, and cost neither a healthy reader nor a session a message', async () => {
    const { broker, gauge, faults, subscriber, runUntil, queuedBytes } = await inContainer(name);
    const healthy = await subscriber('healthy', 0, true);
    const stored = await subscriber('stored', 1, false);
    for (let i = 0; i < 7; i++) await subscriber(`stalled-${i}`, 0, false);
    const publisher = broker.connect();
    for (let number = 0; number < MESSAGES; number++) {
      publisher.publish('t', numberedPayload(number, MESSAGE_BYTES), { qos: 1 });
      await runUntil('the healthy reader', () => healthy.received.length > number);
    }
    // Without the guard, the kernel would have taken most of the 24 MiB.
    expect(queuedBytes()).toBeLessThan(6 * MIB);
    expect(broker.counter(MEMORY_SUSPENDED)).toBeGreaterThan(0);
    expect(broker.drops(DROP.SLOW_CONSUMER)).toBeGreaterThan(0);
    const warning = () => broker.warnings.find(line => 'socketBytes' in line);
    await runUntil('the warning', () => warning() !== undefined);
    expect(warning()).toMatchObject({ clientId: expect.stringMatching(/^st/) });
    expect(broker.counter(MEMORY_DISCONNECTS)).toBe(0);

    gauge.otherBytes = LIMIT_BYTES;
    await runUntil('the closes', () => broker.counter(MEMORY_DISCONNECTS) > 0);
    if (isOnNode(name)) await runUntil('the freed buffers', () => queuedBytes() < MIB);
    expect(broker.log.filter(line => 'socketBytes' in line)).toHaveLength(broker.counter(MEMORY_DISCONNECTS));

    gauge.otherBytes = 0;
    stored.destroy();
    const resumed = await subscriber('stored', 1, true);
    publisher.publish('t', numberedPayload(MESSAGES, 100), { qos: 1 });
    await runUntil('the last message', () =>
      [healthy, resumed].every(({ received }) => received.at(-1)?.number === MESSAGES),
    );
    const numbers = new Set([...stored.received, ...resumed.received].map(({ number }) => number));
    expect(numbers.size).toBe(MESSAGES + 1);
    expect(faults.filter(why => why.startsWith('healthy'))).toEqual([]);
  });
});

describe.skipIf(lacksProc()).each(IMPLEMENTATIONS.filter(name => name === 'ws uWebSockets.js'))(
  '%s',
  name => {
    it('suspends only the stalled one of two readers that share an address', async () => {
      const { broker, gauge, subscriber, queuedBytes } = await inContainer(name);
      gauge.otherBytes = 0;
      const healthy = await subscriber('healthy', 0, true);
      await subscriber('stalled', 0, false);
      const publisher = broker.connect();
      let sent = 0;
      const deliver = () => {
        publisher.publish('t', numberedPayload(sent++, MESSAGE_BYTES));
        return until(() => healthy.received.length === sent, 'the message');
      };
      while (queuedBytes() < 1.5 * MIB) await deliver();
      gauge.otherBytes = 0.8 * LIMIT_BYTES;
      gauge.measure();
      expect(broker.counter(MEMORY_SUSPENDED)).toBe(1);
      await deliver();
    });
  },
);

it("finds a socket in the kernel's tables by its ports and address", () => {
  const table = parseSocketTable([
    `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:075B 00000000:0000 0A 00000000:00000003 00:00000000 00000000     0        0 212 1
   1: 020011AC:075B 010011AC:C350 01 00010000:00000000 04:00000014 00000000  1000        0 4299 2
   2: 020011AC:075B 010011AC:C351 01 00000000:00000000 00:00000000 00000000  1000        0 4300 1
`,
    `   0: 0000000000000000FFFF0000020011AC:075B 0000000000000000FFFF0000010011AC:C352 01 00020000:00000010 04:00000014
   1: 000080FE000000000000000002000000:22B3 000080FE000000000000000001000000:C353 01 00000000:00000400 00:00000000
`,
  ]);
  expect([
    table.find(1883, '172.17.0.1', 50_000),
    table.find(1883, '172.17.0.1', 50_001),
    table.find(1883, '::ffff:172.17.0.1', 50_002),
    table.find(8883, 'fe80::1%eth0', 50_003),
    table.find(1883, '0.0.0.0', 0),
  ]).toEqual([
    { sendBytes: 65_536, receiveBytes: 0 },
    undefined,
    { sendBytes: 131_072, receiveBytes: 16 },
    { sendBytes: 0, receiveBytes: 1024 },
    undefined,
  ]);
});
