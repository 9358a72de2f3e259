/** One of two ranges of sessions loses its majority, while the other keeps serving. */
import { expect, it } from 'vitest';
import { RoamingClients } from '../../support/cluster/roaming-clients.js';
import { connect, open } from '../../support/e2e/client/client.js';
import { LARGE_QUEUES, useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { Operator } from '../../support/e2e/operator.js';
import { rangesOf, spreadSessions, votersOf } from '../../support/long/spread.js';

const QUOTA_EXCEEDED = 0x97;
const SERVER_UNAVAILABLE = 0x88;

const hosts = useCluster(LARGE_QUEUES, {}, 5);

it('a range without a majority stops only its own sessions', async () => {
  // The voters of the map and the retained messages stay where they are, so the victims must not be a majority of them.
  const others = [...(await rangesOf(hosts[0], 'map')), ...(await rangesOf(hosts[0], 'retained'))].map(
    votersOf,
  );
  const pairs = hosts.flatMap((one, at) => hosts.slice(at + 1).map(other => [one, other]));
  const victims = pairs.find(
    pair => !others.some(voters => pair.every(({ name }) => voters.includes(name))),
  )!;
  const survivors = hosts.filter(host => !victims.includes(host));
  const names = (some: typeof hosts) => some.map(({ name }) => name);
  await spreadSessions(survivors[0], { '': names([...victims, survivors[0]]), m: names(survivors) });

  const session = { version: 5, clientId: 'ann', clean: false, expiry: 600 } as const;
  const ann = await connect(survivors[1].broker, session);
  await ann.subscribe('to/ann', { qos: 1 });
  await ann.disconnect();
  const writer = await connect(survivors[1].broker, { version: 5, clientId: 'writer' });
  await writer.publish('to/ann', 'before', { qos: 1 });
  const clients = new RoamingClients();
  for (const { broker } of survivors) await clients.subscriber('up', () => broker);
  for (const qos of [1, 2] as const) clients.publisher('up', qos, () => survivors[qos].broker);
  await clients.expectProgress();

  await Promise.all(victims.map(({ broker }) => broker.kill9()));
  writer.post('to/ann', 'refused', { qos: 1 });
  const refused = await open(survivors[2].broker, { version: 5 });
  refused.sendConnect(session);
  await clients.expectProgress();
  await writer.expect('puback', { reasonCode: QUOTA_EXCEEDED });
  await refused.expect('connack', { reasonCode: SERVER_UNAVAILABLE });
  const zoe = await connect(survivors[2].broker, { ...session, clientId: 'zoe' });
  await zoe.subscribe('to/zoe', { qos: 2 });
  await writer.publish('to/zoe', 'meanwhile', { qos: 2 });
  await zoe.receive({ payload: 'meanwhile' });
  await clients.expectProgress();
  await eventually(async () => {
    const findings = (await survivors[1].findings()).map(({ what }) => what).join('\n');
    expect(findings).toMatch(
      /first key to default\/m\) can be neither read nor written.*Only the sessions in it/,
    );
    const { body } = await new Operator(survivors[1]).once('GET /clients/ann');
    expect(body).toMatchObject({ queuedMessages: 1, missing: names(victims) });
  });

  await Promise.all(victims.map(({ broker }) => broker.launch()));
  const back = await eventually(() => connect(survivors[1].broker, session));
  await back.receive({ payload: 'before' });
  expect(await clients.settle()).toEqual([]);
  expect(clients.absencesMs).toEqual([]);
});
