/** Clusters whose ranges are below version 7 are converted through their own logs (src/storage/kv/migrate/conversion.ts). */
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { applyJournal } from '../../../src/storage/inbox/state/journal.js';
import { LmdbEngine } from '../../../src/storage/kv/io/lmdb-engine.js';
import { TENANT_SERVICES } from '../../../src/storage/kv/keys.js';
import { entriesIn } from '../../../src/storage/kv/kv.js';
import { RangeLog } from '../../../src/storage/kv/replicated/log.js';
import { RANGE_VERSION } from '../../../src/storage/kv/replicated/records.js';
import { stateSpans } from '../../../src/storage/kv/replicated/spans.js';
import { heldRanges } from '../../../src/storage/store/transfer/held-ranges.js';
import { RoamingClients } from '../../support/cluster/roaming-clients.js';
import { useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  LARGE_QUEUES,
  PRODUCTION_TIMING,
  startAll,
} from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { commandOf, lacksCommit, RELEASES } from '../../support/long/old-releases.js';
import { rangesOf } from '../../support/long/spread.js';
import { randomFor } from '../../support/seed.js';

const SECOND_RELEASE = RELEASES['0.2.0'];
/** Four subscribers, two members of a group, two publishers, and the two receivers of the last message. */
const SESSIONS = 10;
const brokers = useBrokers();

/** Returns the applied index and the entries of each range in the directory of a stopped node. */
async function replicasOf({ broker }: ClusterHost) {
  const path = join(broker.dataDir, 'data', 'ranges');
  const engine = new LmdbEngine({ path, durability: 'flush', isReadOnly: true });
  engine.writeUnflushed(applyJournal);
  const replicas = [...TENANT_SERVICES]
    .flatMap(service => heldRanges(engine, service))
    .map(range => ({
      applied: RangeLog.open(range.id, engine)!.applied,
      entries: stateSpans(range)
        .flatMap(span => entriesIn(engine, span))
        .map(entry => entry.map(bytes => Buffer.from(bytes).toString('latin1')).join('=')),
    }));
  await engine.close();
  return replicas;
}

/**
 * Waits until all nodes have applied the whole logs of both ranges, whose clients must have left. The last entry of each
 * range is a message that is larger than everything else in its queues.
 */
async function expectLogsApplied(): Promise<void> {
  const lastMessage = 'x'.repeat(200_000);
  for (const clientId of ['a-last', 'z-last']) {
    const client = await connect(brokers[0], { version: 5, clientId, clean: false, expiry: 600 });
    await client.subscribe('last', { qos: 1 });
    client.drop();
  }
  await eventually(async () => {
    let offline = 0;
    for (const broker of brokers) offline += await broker.metric('shoalmq_sessions', /persistent_stored/);
    expect(offline).toBe(SESSIONS);
  });
  await (await connect(brokers[0], { version: 5 })).publish('last', lastMessage, { qos: 1 });
  for (const broker of brokers)
    await eventually(async () =>
      expect(await broker.metric('shoalmq_queued_bytes')).toBeGreaterThanOrEqual(2 * lastMessage.length),
    );
}

describe.skipIf(lacksCommit(SECOND_RELEASE))(`a cluster of release ${SECOND_RELEASE}`, () => {
  it('refuses a rolling upgrade, and is converted whole after it was killed under load', async () => {
    const hosts: ClusterHost[] = [];
    for (const name of 'abc')
      hosts.push(await ClusterHost.make(name, hosts[0], LARGE_QUEUES, PRODUCTION_TIMING));
    brokers.push(...hosts.map(({ broker }) => broker));
    const [a, b, c] = hosts;
    a.dropBootstrapKey();
    const current = a.broker.cli;
    for (const broker of brokers) broker.cli = commandOf(SECOND_RELEASE);
    await startAll(hosts);
    await expectWhole(hosts);
    await expectReplicated(hosts);

    const clients = new RoamingClients();
    const random = randomFor('conversion');
    const anywhere = () => random.pick([a, b]).broker;
    for (const _ of [1, 2, 3, 4]) await clients.subscriber('flow', anywhere);
    await clients.sharedGroup('flow', anywhere);
    await eventually(async () => {
      const ranges = await rangesOf(a);
      if (ranges.length === 1) await a.ask('POST', '/kv/split', { range: ranges[0].id, key: 'default/g' });
      expect(ranges).toHaveLength(2);
    });
    for (const qos of [1, 2] as const) clients.publisher('flow', qos, anywhere);
    await clients.expectProgress();

    // From here on, node c lacks entries that the others apply with the old release.
    await c.broker.stop();
    c.broker.cli = current;
    await expect(c.broker.launch()).rejects.toThrow(/SHOAL_RELEASE_TOO_OLD.*Stop all nodes/s);
    await clients.expectProgress();
    await Promise.all([a, b].map(({ broker }) => broker.kill9()));

    for (const broker of brokers) broker.cli = current;
    await Promise.all(brokers.map(broker => broker.launch()));
    await expectWhole(hosts);
    await clients.expectProgress();
    expect(await clients.settle()).toEqual([]);
    await eventually(async () => expect(await rangesOf(a)).toMatchObject([{ level: RANGE_VERSION }]));
    await expectReplicated(hosts);
    clients.move(anywhere);
    await expectLogsApplied();
    await Promise.all(brokers.map(broker => broker.kill9()));
    const [first, ...others] = await Promise.all(hosts.map(replicasOf));
    for (const replicas of others) expect(replicas).toEqual(first);
  });
});
