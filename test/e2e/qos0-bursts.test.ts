import { expect, it, onTestFinished } from 'vitest';
import { useBroker } from '../support/e2e/broker.js';
import { TRANSPORTS, type Transport } from '../support/e2e/client/wire.js';
import { until } from '../support/e2e/deadline.js';
import { LoadClient, numberedPayload } from '../support/model/loads/load-client.js';

const broker = useBroker({ transports: TRANSPORTS, set: { 'threads.mqtt': 2 } });
const [DEVICES, EACH, PAYLOAD_BYTES] = [30, 25, 20_000];

it.each(TRANSPORTS)(
  'a reader on %s gets a whole burst of 15 MB that it reads only afterwards',
  async transport => {
    const faults: string[] = [];
    const open = (id: string, transport: Transport = 'tcp') => {
      const client = new LoadClient(id, { transport }, why => faults.push(why));
      onTestFinished(() => client.destroy());
      return client.connect(broker);
    };
    const reader = await open('reader', transport);
    const devices = await Promise.all(Array.from({ length: DEVICES }, (_, at) => open(`device-${at}`)));
    await reader.subscribe('births/#', 0);
    reader.setReading(false);
    const numbers = Array.from({ length: DEVICES * EACH }, (_, at) => at);
    const deviceOf = (number: number) => Math.floor(number / EACH);
    for (const number of numbers)
      void devices[deviceOf(number)]!.publish(`births/${number}`, numberedPayload(number, PAYLOAD_BYTES), 0);
    await Promise.all(devices.map(device => device.ping()));
    reader.setReading(true);
    await until('the burst has arrived', () => reader.received.length >= numbers.length);
    const received = reader.received.map(({ number }) => number);
    expect(received.sort((one, other) => deviceOf(one) - deviceOf(other))).toEqual(numbers);
    expect(faults).toEqual([]);
  },
);
