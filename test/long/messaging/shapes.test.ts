/** A setting means the same with the threads of any host. The unit tests of each component have the finer cases. */
import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, type BrokerOptions, useBrokers } from '../../support/e2e/broker.js';
import { attempt, connackCode, connect } from '../../support/e2e/client/client.js';
import { until } from '../../support/e2e/deadline.js';
import { shapeOf } from '../../support/e2e/shapes.js';
import { lacksProc } from '../../support/requirements.js';

const QUOTA_EXCEEDED = 0x97;
const MIB = 2 ** 20;
const numbers = (length: number) => Array.from({ length }, (_, at) => at);

const brokers = useBrokers();
async function start(cores: number, options: BrokerOptions = {}): Promise<Broker> {
  const broker = new Broker({ shape: shapeOf(cores), ...options });
  brokers.push(broker);
  await broker.start();
  return broker;
}

/** Connects clients one after the other, and returns the number that are accepted. */
async function accepted(broker: Broker, count: number, prefix: string): Promise<number> {
  const codes: number[] = [];
  for (const at of numbers(count))
    codes.push(connackCode(await attempt(broker, { version: 5, clientId: `${prefix}${at}` })));
  expect(codes.filter(code => code !== 0 && code !== QUOTA_EXCEEDED)).toEqual([]);
  return codes.filter(code => code === 0).length;
}

describe.each([2, 4, 8, 16])('a node with the threads of %i cores', cores => {
  it('takes 300 clients within 1,024 open files, and exactly limits.connectionsMax', async () => {
    const set = { 'limits.connectionsMax': 300 };
    const broker = await start(cores, { set, openFilesMax: 1024, transports: ['tcp', 'ws'] });
    expect(await accepted(broker, 320, 'c')).toBe(300);
  });

  it("admits a tenant's quota of connections, and their reconnects", async () => {
    const broker = await start(cores, { set: { 'admin.enabled': true } });
    const api = new ApiClient(broker);
    expect(await api.status('PUT /api/v1/tenants/default', { quotas: { connectionsMax: 10 } })).toBe(200);
    expect(await accepted(broker, 30, 'device')).toBe(10);
    for (const _ of numbers(3))
      await Promise.all(numbers(10).map(at => connect(broker, { version: 5, clientId: `device${at}` })));
    expect(await accepted(broker, 5, 'stranger')).toBe(0);
  });
});

it.skipIf(lacksProc())(
  'an idle node with the threads of 16 cores keeps no buffers of its start',
  async () => {
    const broker = await start(16);
    const status = `/proc/${broker.process!.pid}/status`;
    const anonymousBytes = () => 1024 * Number(/RssAnon:\s*(\d+)/.exec(readFileSync(status, 'utf8'))![1]);
    // The bound leaves room for source maps and other versions of Node.js. Probes in each thread once added 250 MiB.
    await until('it is below 420 MiB', async () => anonymousBytes() < 420 * MIB);
  },
);
