/**
 * A cluster of the release before is upgraded node by node, and some go back before the last one follows, while clients go on:
 * both releases side by side are one cluster. SHOALMQ_ROUNDS, SHOALMQ_BETWEEN_MS and SHOALMQ_CLIENTS make it longer and larger.
 */
import { beforeAll, describe, expect, it } from 'vitest';
import { askAdmin } from '../../src/admin/io/client.js';
import type { RangesReport } from '../../src/admin/ranges.js';
import { RANGE_VERSION } from '../../src/kv/replicated/records.js';
import { Wanderers } from '../cluster/roaming-clients.js';
import { useBrokers } from '../e2e/broker.js';
import { connect, sleep } from '../e2e/client/client.js';
import { ClusterHost, eventually, expectWhole, NEWS_MS, SEED_MS } from '../e2e/cluster-host.js';
import { HUNG_MS } from '../hung.js';
import { commandOf, commandOfNext, LAST_RELEASE, missing } from './old-releases.js';

/** How long each mixture of the two is under load. */
const BETWEEN_MS = Number(process.env.SHOALMQ_BETWEEN_MS ?? 1_000);
const ROUNDS = Number(process.env.SHOALMQ_ROUNDS ?? 1);
const QUIET = Number(process.env.SHOALMQ_CLIENTS ?? 20);
/** The longer form is run by itself. Beside other suites this tells only whether a node was waited for in vain. */
const ABSENCE_MS = ROUNDS > 1 ? 2_000 : 10_000;
/** A store gives one command at a time, and waits half a minute for one that has no effect. */
const RAISED_MS = 60_000;
const SET = { 'limits.queueMessagesMax': 1_000_000, 'limits.queueBytesMax': 1_000_000_000 };
const REASON = missing(LAST_RELEASE);

const brokers = useBrokers();

async function makeHosts(...names: string[]): Promise<ClusterHost[]> {
  const hosts: ClusterHost[] = [];
  for (const name of names) hosts.push(await ClusterHost.make(name, hosts[0], SET));
  brokers.push(...hosts.map(({ broker }) => broker));
  return hosts;
}

/** All ranges come to it: map, sessions, retained messages. */
async function expectLevel(host: ClusterHost, level: number): Promise<void> {
  await eventually(RAISED_MS, async () => {
    const { ranges } = await askAdmin<RangesReport>(host.port, 'GET', '/kv/ranges');
    expect(ranges.map(range => range.level)).toEqual([level, level, level]);
  });
}

describe.skipIf(REASON !== undefined)(`from release ${LAST_RELEASE}${REASON ? `: ${REASON}` : ''}`, () => {
  let former = '';
  beforeAll(() => {
    former = commandOf(LAST_RELEASE);
  });

  it('and back, node by node under load: no message is lost, and nobody is away for long', {
    timeout: HUNG_MS + ROUNDS * (60_000 + 5 * BETWEEN_MS),
  }, async () => {
    const hosts = await makeHosts('a', 'b', 'c');
    const current = hosts[0]!.broker.cli;
    for (const { broker } of hosts) broker.cli = former;
    await Promise.all(hosts.map(({ broker }) => broker.start()));
    await expectWhole(hosts, SEED_MS);

    const clients = new Wanderers();
    const anywhere = () => hosts[Math.floor(Math.random() * hosts.length)]!.broker;
    // What a live client of another node gets as well that release may double at QoS 2, when its publisher moves.
    for (const [group, ...qualities] of [['live', 1] as const, ['stored', 1, 2] as const]) {
      await clients.subscriber(group, anywhere);
      await clients.subscriber(group, anywhere);
      if (group === 'live') clients.listener(group, anywhere);
      for (const qos of qualities) clients.publisher(group, qos, anywhere);
    }
    for (let i = 0; i < QUIET; i++)
      if (i % 2 === 0) await clients.subscriber('quiet', anywhere);
      else clients.listener('quiet', anywhere);

    const replace = async ({ broker }: ClusterHost, cli: string) => {
      await sleep(BETWEEN_MS);
      await broker.stop();
      broker.cli = cli;
      await broker.launch();
      await expectWhole(hosts, SEED_MS);
    };
    for (let round = 0; round < ROUNDS; round++)
      for (const cli of [current, former]) await replace(hosts[round % hosts.length]!, cli);
    for (const host of hosts) await replace(host, current);
    await sleep(BETWEEN_MS);
    expect(await clients.settle()).toEqual([]);
    console.log(
      `${clients.sent} messages; ${clients.absencesMs.length} absences, half of them up to ${Math.round(clients.absenceMs(50))} ms, 99 % up to ${Math.round(clients.absenceMs(99))} ms`,
    );
    expect(clients.absenceMs(99)).toBeLessThan(ABSENCE_MS);
    await expectLevel(hosts[0]!, RANGE_VERSION);
    const { broker } = hosts[2]!;
    await broker.stop();
    broker.cli = former;
    await expect(broker.launch()).rejects.toThrow('SHOAL_STORAGE_VERSION');
  });
});

it('to a release with other commands and frames: they are used when all nodes know them, and none can go back then', {
  tags: 'long',
}, async () => {
  const next = commandOfNext();
  const hosts = await makeHosts('a', 'b');
  const [a, b] = hosts as [ClusterHost, ClusterHost];
  const current = a.broker.cli;
  b.broker.cli = next;
  await a.broker.start();
  await b.broker.start();
  await expectWhole(hosts, NEWS_MS);
  const pass = async (text: string) => {
    const subscriber = await connect(a.broker, { version: 5, clientId: 'reader', clean: false, expiry: 60 });
    await subscriber.subscribe('levels', { qos: 1, rh: 2 });
    const publisher = await connect(b.broker, { version: 5 });
    await publisher.publish('levels', text, { qos: 1, retain: true });
    expect(await subscriber.receiveTexts(1)).toEqual([text]);
  };
  await expectLevel(b, RANGE_VERSION);
  await pass('of two releases');
  await a.broker.stop();
  a.broker.cli = next;
  await a.broker.launch();
  await expectLevel(b, RANGE_VERSION + 1);
  await pass('of the next one');
  await a.broker.stop();
  a.broker.cli = current;
  await expect(a.broker.launch()).rejects.toThrow('this release follows up to');
  a.broker.cli = next;
  await a.broker.launch();
  await expectWhole(hosts, RAISED_MS);
  await pass('of the next one again');
});
