import { expect, it } from 'vitest';
import { PRESSURE } from '../../src/common/base/memory-pressure.js';
import { useBroker } from '../support/e2e/broker.js';
import { until } from '../support/e2e/deadline.js';
import { LoadClient, numberedPayload } from '../support/model/loads/load-client.js';

const MIB = 2 ** 20;
// The budget of the queues is larger than the node, so only the memory limit stops the publisher.
const broker = useBroker({
  set: { 'node.memoryBytesMax': 256 * MIB, 'limits.connectedQueuesBytesMax': 1024 * MIB },
});

it('refuses connections while a backlog fills the memory, delivers it, and recovers', async () => {
  const faults: string[] = [];
  const connect = (id: string) => new LoadClient(id, {}, why => faults.push(why)).connect(broker);
  const pressure = () => broker.metric('shoalmq_memory_pressure');
  const [reader, publisher] = [await connect('reader'), await connect('publisher')];
  await reader.subscribe('t', 1);
  reader.setReading(false);
  let sent = 0;
  while (faults.length === 0) {
    for (let i = 0; i < 4; i++) await publisher.publish('t', numberedPayload(sent++, 1_000_000), 1);
    expect(sent).toBeLessThan(256);
    if ((await pressure()) < PRESSURE.NO_CONNECTIONS) continue;
    // The metric is the peak of all threads, and the mqtt thread may not have reached it yet.
    const late = await connect('late');
    if (faults.length === 0) await late.disconnect();
  }
  expect(faults[0]).toBe(`late was refused with ${0x97}`);
  await until('the log names the measure', () => broker.log().includes('refuses new connections'));

  reader.setReading(true);
  await until('the backlog has arrived', () => reader.received.length === sent);
  await until('the pressure has ended', async () => (await pressure()) === PRESSURE.NONE);
  for (const client of [await connect('next'), reader, publisher]) await client.disconnect();
  expect(faults.filter(why => !why.startsWith('late'))).toEqual([]);
});
