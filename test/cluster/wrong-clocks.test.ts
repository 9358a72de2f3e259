/** Three nodes whose machines have clocks of their own. test/e2e/wrong-clocks.test.ts has a standalone node. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { connect, sleep } from '../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  FRONTEND,
  startAll,
  stopAfterAll,
} from '../support/e2e/cluster-host.js';
import { eventually } from '../support/e2e/deadline.js';
import { MachineClocks } from '../support/e2e/machine-clocks.js';
import { Operator } from '../support/e2e/operator.js';
import { IS_POSIX } from '../support/requirements.js';

const HOUR_MS = 3_600_000;
const RETAINED = { qos: 1, retain: true } as const;
const hosts: ClusterHost[] = [];
const machines = [new MachineClocks(), new MachineClocks(), new MachineClocks()];

// The last node stores nothing, so that the ranges go on at once while it is paused.
beforeAll(async () => {
  for (const [at, name] of ['a', 'b', 'c'].entries())
    hosts.push(await ClusterHost.make(name, hosts[0], at === 2 ? FRONTEND : {}, machines[at].env));
  await startAll(hosts);
  await expectWhole(hosts);
  await expectReplicated(hosts, 1);
});
stopAfterAll(() => hosts);
afterAll(() => {
  for (const machine of machines) machine.close();
});

const retainedOn = async (topic: string) =>
  (await new Operator(hosts[0]).ask('GET /retained', { filter: topic })).items.map(one =>
    atob(one.payloadBase64),
  );

it('dates follow the majority of the wall clocks on every node', async () => {
  const expectOffsets = (hours: number) =>
    eventually(async () => {
      for (const { broker } of hosts)
        expect(await broker.metric('shoalmq_clock_offset_seconds')).toBeCloseTo(hours * 3600, -1);
    });
  machines[0].setError(HOUR_MS);
  machines[1].setError(2 * HOUR_MS);
  await expectOffsets(1);
  for (const machine of machines) machine.setError(0);
  await expectOffsets(0);
});

describe.skipIf(!IS_POSIX)('a machine that was paused with its clocks', () => {
  it.each(['message', 'deletion', 'status'])('loses no retained %s that it reads at once', async kind => {
    const [near, , paused] = hosts;
    const topics = [0, 1, 2].map(round => `${kind}/${round}`);
    const payload = kind === 'deletion' ? '' : 'second';
    for (const topic of topics) {
      const will = kind === 'status' ? { topic, payload: 'offline', ...RETAINED } : undefined;
      const first = await connect(near.broker, { version: 5 });
      const second = await connect(paused.broker, { version: 5, will });
      await second.publish(topic, 'route', RETAINED);
      await machines[2].pause(paused.broker.process!, async () => {
        await sleep(400);
        await first.publish(topic, 'first', RETAINED);
        second.post(topic, payload, RETAINED);
      });
      await second.expect('puback');
      expect(await retainedOn(topic)).toEqual(payload === '' ? [] : [payload]);
      await second.disconnect();
    }
  });
});

it('a clock that runs fast lets no status of another node lose', async () => {
  // Gossip is more frequent in tests, so it takes more than the rate of NTP to let the nodes differ.
  machines[0].slew(0.5);
  for (let round = 0; round < 20; round++) {
    const topic = `slew/${round}`;
    const will = { topic, payload: 'offline', ...RETAINED };
    const clients = await Promise.all([0, 2].map(at => connect(hosts[at].broker, { version: 5, will })));
    await sleep(100);
    for (const [at, client] of clients.entries()) await client.publish(topic, `${at}`, RETAINED);
    expect(await retainedOn(topic)).toEqual(['1']);
    for (const client of clients) await client.disconnect();
  }
});
