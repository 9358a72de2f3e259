/** Four nodes without learners, so that one of them reaches each range of sessions only through its leader. */
import { beforeAll, expect, it } from 'vitest';
import type { RangeRow, RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { DEFAULT_TENANT } from '../../../src/common/plugin/plugin.js';
import { connect, sleep, unique } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

/** The time after which a request without a majority is refused, and a little more. */
const REFUSED_MS = 12_000;

const hosts: ClusterHost[] = [];
stopAfterAll(() => hosts);

const nodeOf = ({ name }: { name: string }) => name.split('@')[1]!;
const hostNamed = (name: string) => hosts.find(host => host.name === name)!;
const nodesOf = ({ members }: RangeRow) => members.map(nodeOf).sort().join('');
const persistent = (letter: string) => ({
  clientId: unique(letter),
  clean: false,
  expiry: 600,
  version: 5 as const,
});

async function sessionRanges(): Promise<RangeRow[]> {
  const { ranges } = await hostNamed('d').ask<RangesReport>('GET', '/kv/ranges');
  return ranges.filter(({ service }) => service === 'sessions');
}

/** Moves the range at `index` to the named nodes. */
function place(index: number, nodes: string): Promise<void> {
  return eventually(async () => {
    const range = (await sessionRanges())[index]!;
    const from = [...nodesOf(range)].find(name => !nodes.includes(name));
    const to = [...nodes].find(name => !nodesOf(range).includes(name));
    if (from && to && range.state === 'well')
      await hosts[0]!.ask('POST', '/kv/move', {
        range: range.id,
        from: `apply-0@${from}`,
        to: `apply-0@${to}`,
      });
    expect([nodesOf(range), range.state]).toEqual([nodes, 'well']);
  });
}

beforeAll(async () => {
  for (const name of 'abcd') hosts.push(await ClusterHost.make(name, hosts[0]));
  await startAll(hosts);
  await expectWhole(hosts);
  await expectReplicated(hosts);
  const [a] = hosts;
  await a.ask('POST', '/kv/balancers', { name: 'spread', running: false });
  await a.ask('POST', '/kv/rules', { set: { learners: 0 } });
  await eventually(async () => {
    const ranges = await sessionRanges();
    expect(ranges[0]!.members).toHaveLength(3);
    if (ranges.length === 1)
      await a.ask('POST', '/kv/split', { range: ranges[0]!.id, key: `${DEFAULT_TENANT}/m` });
    expect(ranges).toHaveLength(2);
  });
  await place(0, 'abc');
  await place(1, 'acd');
});

it('keeps its clients, their order and QoS 2 while a range moves and its leader dies', async () => {
  const { broker } = hostNamed('d');
  const topic = unique('t/');
  const readers = await Promise.all(['a', 'z'].map(letter => connect(broker, persistent(letter))));
  for (const reader of readers) await reader.subscribe(topic, { qos: 2 });
  const writer = await connect(broker, persistent('b'));
  let sent = 0;
  const during = async (event: Promise<unknown>) => {
    let isOver = false;
    const ended = event.finally(() => (isOver = true));
    for (let after = 0; after < 10; after += Number(isOver)) {
      expect(await writer.publish(topic, `${++sent}`, { qos: 2 })).toBe(0);
      for (const reader of readers) expect(await reader.receiveTexts(1)).toEqual([`${sent}`]);
    }
    await ended;
  };
  await during(place(0, 'abd'));
  await during(place(0, 'abc'));
  const leader = hostNamed(nodeOf((await sessionRanges())[0]!.leader!));
  await during(leader.broker.kill9());
  await during(leader.broker.launch());
  for (const reader of readers) await reader.expectNoMore();
  await expectWhole(hosts);
  await expectReplicated(hosts);
});

it('stores the message of an MQTT 3.1.1 publisher once in each range, though one is long without a majority', async () => {
  const { broker } = hostNamed('d');
  const topic = unique('t/');
  const [stalled, well] = await Promise.all(['a', 'z'].map(letter => connect(broker, persistent(letter))));
  for (const reader of [stalled, well]) await reader.subscribe(topic, { qos: 2 });
  const writer = await connect(broker, { version: 4 });
  await writer.publish(topic, 'before', { qos: 2 });
  for (const reader of [stalled, well]) await reader.receive({ payload: 'before' });
  for (const name of 'bc') await hostNamed(name).broker.kill9();
  const published = writer.publish(topic, 'during', { qos: 2 });
  await well.receive({ payload: 'during' });
  await sleep(REFUSED_MS);
  for (const name of 'bc') await hostNamed(name).broker.launch();
  await published;
  await stalled.receive({ payload: 'during' });
  for (const reader of [stalled, well]) await reader.expectNoMore();
});
