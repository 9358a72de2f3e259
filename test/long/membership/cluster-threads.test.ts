/** A thread or a whole node of a cluster dies, and no later change of subscriptions happens to repair the routes. */
import { beforeAll, expect, it } from 'vitest';
import { threadBreaker } from '../../support/e2e/breakage.js';
import { connect } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

const breaker = threadBreaker();
const hosts: ClusterHost[] = [];

beforeAll(async () => {
  for (const name of 'abc')
    hosts.push(await ClusterHost.make(name, hosts[0], {}, name === 'c' ? breaker.env : {}));
  await startAll(hosts);
  await expectWhole(hosts);
  await expectReplicated(hosts);
});
stopAfterAll(() => hosts);

it.each([
  ['mqtt', 1],
  ['match', 2],
  ['apply', 3],
])(
  'messages go both ways after the %s thread has died, also to a shared group that is offline',
  async (name, thread) => {
    const [healthy, , faulty] = hosts.map(({ broker }) => broker);
    const member = { version: 5, clientId: name, clean: false, expiry: 600 };
    const first = await connect(faulty, member);
    await first.subscribe(`$share/g/${name}`, { qos: 2 });
    await first.disconnect();
    breaker.break(thread);
    await eventually(async () => expect(faulty.log()).toMatch(new RegExp(`${name}-0.*runs again`)));
    const clients = await Promise.all([healthy, faulty].map(broker => connect(broker, { version: 5 })));
    for (const [at, client] of clients.entries()) {
      const other = clients[1 - at];
      await other.subscribe(`to/${at}`, { qos: 1 });
      await client.publish(name, `${at}`, { qos: 2 });
      await client.publish(`to/${at}`, 'x', { qos: 1 });
      expect(await other.receiveTexts(1)).toEqual(['x']);
    }
    expect(await (await connect(faulty, member)).receiveTexts(2)).toEqual(['0', '1']);
    expect(await faulty.metric('shoalmq_thread_restarts_total')).toBe(thread);
  },
);

it('an ordered group keeps each publisher with one member after a node with other members has died', async () => {
  const members = await Promise.all(hosts.map(({ broker }) => connect(broker, { version: 5 })));
  const got = members.map(() => [] as string[]);
  for (const [at, member] of members.entries()) {
    await member.subscribe('$oshare/g/jobs', { qos: 0 });
    member.handler = ({ payload }) => got[at].push(`${payload}`);
  }
  const publishers = await Promise.all(Array.from({ length: 20 }, () => connect(hosts[0].broker)));
  const round = async () => {
    for (const texts of got) texts.length = 0;
    for (const [at, one] of publishers.entries()) for (const _ of 'abcd') one.post('jobs', `${at}`);
    await eventually(async () => expect(got.flat()).toHaveLength(80));
    expect(got.flatMap(texts => [...new Set(texts)])).toHaveLength(20);
  };
  await round();
  const { broker } = hosts.pop();
  await broker.kill9();
  broker.removeFiles();
  await eventually(async () => expect(hosts[0].broker.log()).toContain('a host is lost'));
  // This SUBACK shows that the match thread has processed the loss of the node.
  await publishers[0].subscribe('else');
  await round();
});
