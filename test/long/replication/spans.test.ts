/** A tenant whose sessions lie in four ranges, on three nodes with two mqtt threads each. */
import { beforeAll, describe, expect, it } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { DEFAULT_TENANT } from '../../../src/common/plugin/plugin.js';
import { connect, sleep, unique } from '../../support/e2e/client/client.js';
import { expectReplicated, storageNodesOf, useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { clusterOf, expectPrograms } from '../../support/model/model.js';
import { splitTenant } from '../../support/model/split.js';
import { cases } from '../../support/seed.js';

/** The first letter of a client id in each range. */
const LETTERS = ['a', 'c', 'm', 't'];
const MESSAGES = 200;

const hosts = useCluster({ 'threads.mqtt': 2 });
const client = (at: number, options = {}) =>
  connect(hosts[at % hosts.length]!.broker, { version: 5, ...options });
const persistent = (letter: string) => ({ clientId: unique(letter), clean: false, expiry: 600 });

async function sessionRanges() {
  const { ranges } = await hosts[0]!.ask<RangesReport>('GET', '/kv/ranges');
  return ranges.filter(({ service }) => service === 'sessions');
}

/** Returns the number of entries that a store has applied, once it is at least `least` and no longer rises. */
async function entriesAtRest(least: number): Promise<number> {
  const read = () => storageNodesOf(hosts)[0]!.broker.metric('shoalmq_kv_applied_entries_total');
  let entries = 0;
  await eventually(async () => {
    entries = await read();
    expect(entries).toBeGreaterThanOrEqual(least);
    await sleep(1200); // The figure is updated once a second.
    expect(await read()).toBeLessThan(entries + 5);
  });
  return entries;
}

beforeAll(async () => {
  await splitTenant(hosts);
  for (const [at, letter] of LETTERS.entries())
    await eventually(async () => {
      const ranges = await sessionRanges();
      if (ranges.length === at)
        await hosts[0]!.ask('POST', '/kv/split', {
          range: ranges.at(-1)!.id,
          key: `${DEFAULT_TENANT}/${letter}`,
        });
      expect(ranges.length).toBeGreaterThan(at);
    });
  await expectReplicated(hosts);
});

describe('a stored message', () => {
  it.each([1, 2, 4])(
    'takes one entry in each of the %i ranges with subscribers, and none in the others',
    async count => {
      const topic = unique('counted/');
      const sessions = LETTERS.map(persistent);
      for (const [at, session] of sessions.entries()) {
        const subscriber = await client(at, session);
        await subscriber.subscribe(at < count ? topic : `${topic}/other`, { qos: 1 });
        await subscriber.disconnect();
      }
      const [writer, before] = [await client(1), await entriesAtRest(0)];
      for (let n = 0; n < MESSAGES; n++) await writer.publish(topic, `${n}`, { qos: 1 });
      const after = await entriesAtRest(before + count * MESSAGES);
      expect(Math.round((after - before) / MESSAGES)).toBe(count);
      for (const session of sessions.slice(0, count)) await (await client(2, session)).receiveTexts(MESSAGES);
    },
  );
});

it('the SUBACK of a persistent session means that every later message from every node is stored', async () => {
  await Promise.all(
    LETTERS.map(async (letter, at) => {
      const [reader, writer] = [await client(at, persistent(letter)), await client(at + 1)];
      for (let left = cases(40); left > 0; left--) {
        const topic = unique('trial/');
        await writer.publish(topic, 'enters the cache', { qos: 1 });
        await reader.subscribe(topic, { qos: 1 });
        await writer.publish(topic, 'x', { qos: 1 });
        await reader.receive({ topic, payload: 'x' });
      }
    }),
  );
});

it('generated programs behave like the model', () =>
  expectPrograms(clusterOf(hosts, { mayPause: true }), 'split tenant', cases(10)));
