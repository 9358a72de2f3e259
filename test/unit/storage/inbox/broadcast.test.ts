import { describe, expect, it } from 'vitest';
import { OP } from '../../../../src/common/contract/contract.js';
import { writeSeqs } from '../../../../src/common/contract/inbox-messages.js';
import { CREDIT_BYTES } from '../../../../src/common/contract/inbox-push.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { BODIES_VERSION } from '../../../../src/storage/kv/migrate/old-rules.js';
import { FEW_READERS_VERSION } from '../../../../src/storage/kv/replicated/records.js';
import { cases, randomFor } from '../../../support/seed.js';
import { bodyCounts } from '../../../support/unit/storage/inbox/body-counts.js';
import { GatewayCluster } from '../../../support/unit/storage/inbox/gateway-cluster.js';
import {
  acked,
  attach,
  detach,
  insert,
  insertRequest,
  payloads,
  pull,
  pushed,
  REFERENCE,
  read,
  readInsertReply,
  readReadReply,
  subscribe,
  to,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';

const FIRMWARE = 'f'.repeat(20_000);
/** This becomes a body even for a few connected clients. */
const IMAGE = 'i'.repeat(400_000);

function fleet(store: StoreHarness, count: number): number[] {
  return Array.from({ length: count }, (_, at) => {
    const { attachment } = attach(store, { clientId: `device-${at}` });
    subscribe(store, attachment, to('a/b'));
    return attachment;
  });
}

const sentBytes = (store: StoreHarness) => store.sent.reduce((sum, { body }) => sum + body.length, 0);

function countsOf(store: StoreHarness): number[] {
  store.pass(1100);
  store.checkpoint();
  return bodyCounts(store.engine);
}

describe('the pushes of a broadcast', () => {
  it.each([
    ['a small message once', 'x'.repeat(200), 'x'.repeat(200)],
    ['only the reference of a large message', FIRMWARE, REFERENCE],
  ])('carry %s', (_, payload, seen) => {
    const store = new StoreHarness();
    const attachments = fleet(store, 20);
    for (const attachment of attachments) pull(store, attachment, 1, 10);
    store.sent.length = 0;
    insert(store, payload);
    expect(sentBytes(store)).toBeLessThan(1000);
    expect(payloads(store)).toEqual(Array(20).fill(`1:${seen}`));
    expect(read(store, attachments[7], 1, 2)).toEqual([payload, undefined]);
  });

  it('share their commits if a burst takes several chunks, and keep its order', () => {
    const store = new StoreHarness({ chunkSessions: 3 });
    const attachments = fleet(store, 12);
    for (const attachment of attachments) pull(store, attachment, 1, 100);
    const commitsOf = (texts: string[]) => {
      const before = store.ranges.raft.commits;
      const calls = texts.map(text => store.ask(2, OP.INBOX_INSERT, insertRequest(message('a/b', text))));
      store.settle();
      for (const call of calls) expect(readInsertReply(store.reply(call)!).receivers).toBe(12);
      const all = pushed(store);
      for (const own of attachments)
        expect(all.filter(({ attachment }) => attachment === own).map(({ payload }) => payload)).toEqual(
          texts,
        );
      return store.ranges.raft.commits - before;
    };
    expect(commitsOf([...'abcdefghij'])).toBe(commitsOf(['k']));
  });

  it('use credit by their bytes', () => {
    const store = new StoreHarness();
    const [attachment] = fleet(store, 1);
    for (let left = 6; left > 0; left--) insert(store, 'x'.repeat(3.5 * CREDIT_BYTES));
    pull(store, attachment, 1, 9);
    expect(pushed(store)).toHaveLength(3);
    pull(store, attachment, 0, 1);
    expect(pushed(store)).toHaveLength(1);
  });
});

describe('the body of a broadcast', () => {
  it('is stored once for all chunks, counts for each queue, and does not inflate the size of its range', () => {
    const store = new StoreHarness({ chunkSessions: 3 });
    fleet(store, 20);
    insert(store, FIRMWARE);
    expect(countsOf(store)).toEqual([20]);
    const [range] = store.ranges.inbox.proposer.coprocessors;
    expect(range.tally.total.bytes).toBeGreaterThan(20 * FIRMWARE.length);
    expect(range.hints().bytes / FIRMWARE.length).toBeCloseTo(1.25, 1);
  });

  it.each([
    [0, []],
    [1, []],
    [2, [3]],
  ])('for three clients, of which %i are away, has the counts %j', (away, counts) => {
    const store = new StoreHarness();
    for (const attachment of fleet(store, 3).slice(0, away)) detach(store, attachment);
    insert(store, FIRMWARE);
    expect(countsOf(store)).toEqual(counts);
  });

  it('bounds the copies that a few stalled clients leave on the disk', () => {
    const store = new StoreHarness({
      inbox: { queueMessagesMax: 10, queueBytesMax: 2 ** 22, queueDropPolicy: 'newest' },
    });
    const attachments = fleet(store, 16);
    // The first eight fill a sixteenth of 32 MiB.
    for (let seq = 1; seq <= 10; seq++) insert(store, `${seq}`.padEnd(2 ** 18));
    expect(countsOf(store)).toEqual([16, 16]);
    for (const attachment of attachments) acked(store, attachment, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10);
    store.pass(200);
    insert(store, FIRMWARE);
    expect(countsOf(store)).toEqual([]);
  });

  it('goes when the message expires', () => {
    const store = new StoreHarness();
    const attachments = fleet(store, 3);
    insert(store, message('a/b', IMAGE, { expirySeconds: 2 }));
    expect(countsOf(store)).toEqual([3]);
    store.pass(2000);
    for (const attachment of attachments) pull(store, attachment, 1, 10);
    expect([payloads(store), countsOf(store)]).toEqual([[], []]);
  });

  it.each(Array.from({ length: cases(4) }, (_, at) => at))(
    'lives exactly as long as a queue has it (history %i)',
    at => {
      const random = randomFor(`bodies ${at}`);
      let store = new StoreHarness({
        inbox: { queueMessagesMax: 4, queueDropPolicy: 'oldest' },
        chunkSessions: random.pick([2, 1000]),
        journalLimits: random.pick([{}, { tailsBytes: 1500 }]),
      });
      const open = (clientId: string, cleanStart = false) => {
        const { attachment } = attach(store, { clientId, cleanStart });
        subscribe(store, attachment, to('a/b', 1, random.below(3)));
        return { clientId, attachment, nextSeq: 1, queue: new Map<number, string>() };
      };
      const devices = [...'abcde'].map(clientId => open(clientId));
      const publish = () => {
        const payload = `${random.below(20)}`.padEnd(random.pick([10, 300, 9000, 70_000, IMAGE.length]));
        insert(store, payload);
        for (const device of devices)
          if (device.queue.set(device.nextSeq++, payload).size > 4)
            device.queue.delete(Math.min(...device.queue.keys()));
      };
      const acknowledge = ({ attachment, queue }) => {
        const seqs = [...queue.keys()].filter(seq => random.chance(0.6) && queue.delete(seq));
        acked(store, attachment, ...seqs);
      };
      const crash = () => {
        store = store.restarted();
        for (const device of devices) device.attachment = open(device.clientId).attachment;
      };
      const steps = [
        publish,
        publish,
        publish,
        acknowledge,
        acknowledge,
        crash,
        device => Object.assign(device, open(device.clientId, true)),
        ({ clientId }) => store.split(SERVICE.SESSIONS, `${TENANT}/${clientId}`),
        () => store.merge(SERVICE.SESSIONS),
        () => store.pass(4000),
      ];
      for (let left = 30; left > 0; left--) {
        random.pick(steps)(random.pick(devices));
        store.pass(200);
      }
      for (const { attachment, queue } of devices)
        expect(read(store, attachment, ...queue.keys())).toEqual([...queue.values()]);
      countsOf(store);
      for (const { attachment } of devices) detach(store, attachment, { expirySeconds: random.below(2) });
      store.pass(2000);
      expect([countsOf(store), store.ranges.journal.bodies.savedBytes]).toEqual([[], 0]);
    },
  );

  it('moves once with a range, and leaves the store that has no entry left', () => {
    const cluster = new GatewayCluster(2);
    const [, , last] = ['a', 'b', 'x', 'y', 'z'].map(clientId => cluster.connect(clientId, 't'));
    cluster.reply(cluster.publish('t', IMAGE));
    expect(payloads(cluster.gateway)).toEqual(Array(5).fill(`1:${REFERENCE}`));
    cluster.split('m');
    let movedBytes = 0;
    cluster.passes = (_, to, frame) => to !== 4 || (movedBytes += frame.length) > 0;
    cluster.move('x', [1, 2, 4]);
    expect(movedBytes).toBeLessThan(2 * IMAGE.length);
    cluster.gossip();
    cluster.pass(6000);
    expect(cluster.stores.map(({ engine }) => bodyCounts(engine))).toEqual([[2], [5], [5], [], [3]]);
    expect(readReadReply(cluster.call(OP.INBOX_READ, writer => writeSeqs(writer, last, [1])))).toEqual([
      IMAGE,
    ]);
    // The store gives up the range while its journal has an added and a removed entry.
    acked(cluster.gateway, last, 1);
    cluster.reply(cluster.publish('t', `${IMAGE}2`));
    cluster.move('x', [1, 2]);
    cluster.pass(6000);
    expect(cluster.stores.map(({ engine }) => bodyCounts(engine))).toEqual([[2, 2], [4, 5], [4, 5], [], []]);
  });

  it('is counted once although its transaction has failed', () => {
    const cluster = new GatewayCluster();
    for (const clientId of 'abc') cluster.connect(clientId, 't');
    const { engine } = cluster.stores[(cluster.leaderOf('a') + 1) % 3];
    cluster.reply(cluster.publish('t', IMAGE));
    engine.full = true;
    cluster.reply(cluster.publish('t', IMAGE));
    cluster.pass(1500);
    engine.full = false;
    cluster.pass(12_000);
    expect(bodyCounts(engine)).toEqual([6]);
  });

  it('exists for a few connected clients as long as a node of the last release may apply it', () => {
    const cluster = new GatewayCluster(1, FEW_READERS_VERSION - 1);
    for (const clientId of 'abc') cluster.connect(clientId, 't');
    cluster.reply(cluster.publish('t', FIRMWARE));
    cluster.pass(5000);
    expect(bodyCounts(cluster.stores[0].engine)).toEqual([3]);
  });

  it('does not exist in a range below its version', () => {
    const cluster = new GatewayCluster(1, BODIES_VERSION - 1);
    for (const clientId of 'abc') cluster.connect(clientId, 't');
    cluster.reply(cluster.publish('t', IMAGE));
    cluster.pass(5000);
    expect(bodyCounts(cluster.stores[0].engine)).toEqual([]);
    expect(payloads(cluster.gateway)).toEqual(Array(3).fill(`1:${IMAGE}`));
  });
});
