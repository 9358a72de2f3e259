import { describe, expect, it } from 'vitest';
import type { ByteWriter } from '../../../../src/common/base/bytes.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { WILL, writeDetach } from '../../../../src/common/contract/inbox.js';
import { writeReleased, writeSeqs } from '../../../../src/common/contract/inbox-messages.js';
import { writeFilters } from '../../../../src/common/contract/subscription.js';
import { TENANT_SERVICES } from '../../../../src/storage/kv/keys.js';
import { cases, SEED } from '../../../support/seed.js';
import {
  attachRequest,
  insertRequest,
  readAttachReply,
  subscribeRequest,
  to,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreCluster } from '../../../support/unit/storage/kv/store-cluster.js';
import { message, type StoreHarness } from '../../../support/unit/storage/kv/store-harness.js';
import { lookRequest, readPages, setRequest } from '../../../support/unit/storage/retain/retain-calls.js';

const CLIENTS = 8;
const TOPICS = ['a', 'a/b', 'b/b', 'c'];
const GROUPS = ['$share/g/a', '$share/g/+/b'];
const FILTERS = ['a', 'a/#', '+/b', '#', 'c', ...GROUPS];
const ROUNDS = 400;

/** Plays random client actions and faults on all nodes of a cluster. */
class Play {
  readonly cluster = new StoreCluster(3);
  private random: number;
  private attaching: { readonly store: StoreHarness; readonly callId: number }[] = [];
  /** All attachments so far, including those that have ended. */
  private readonly attachments = [1];
  private published = 0;

  constructor(seed: number) {
    this.random = Math.imul(seed, 7919) >>> 0;
  }

  private draw(max: number): number {
    this.random = (Math.imul(this.random, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((this.random / 2 ** 32) * max);
  }

  private of<T>(all: readonly T[]): T {
    return all[this.draw(all.length)]!;
  }

  round(): void {
    const { cluster } = this;
    const index = this.draw(cluster.stores.length);
    for (let left = this.draw(4); left >= 0; left--) this.ask(index);
    const fate = this.draw(60);
    if (fate === 0) cluster.restart(index);
    else if (fate === 1) cluster.cutOff.add(index);
    else if (fate < 6) cluster.cutOff.clear();
    if (fate < 40) cluster.settle();
    else cluster.pass(this.draw(10) * 100);
    this.listen();
  }

  private ask(index: number): void {
    const { nowMs } = this.cluster.stores[index]!;
    const attachment = this.of(this.attachments.slice(-CLIENTS * 2));
    const expirySeconds = this.of([0, 2, 1000, 1000]);
    const send = (op: number, write: (writer: ByteWriter) => void) =>
      this.cluster.stores[index]!.ask(1, op, write);
    const kind = this.draw(16);
    if (kind < 3) {
      const delaySeconds = this.of([0, 2]);
      const will = this.draw(2) === 0 ? { will: { delaySeconds, message: message('a', 'will') } } : {};
      const request = {
        clientId: `c${this.draw(CLIENTS)}`,
        cleanStart: this.draw(4) === 0,
        expirySeconds,
        nowMs,
      };
      const callId = send(OP.INBOX_ATTACH, attachRequest({ ...request, ...will }));
      this.attaching.push({ store: this.cluster.stores[index]!, callId });
    } else if (kind < 5) {
      const detached = { attachment, expirySeconds, nowMs, sentSeq: this.draw(5) };
      send(OP.INBOX_DETACH, writer =>
        writeDetach(writer, { ...detached, will: this.of(Object.values(WILL)) }),
      );
    } else if (kind < 8)
      send(
        OP.INBOX_SUBSCRIBE,
        subscribeRequest(attachment, to(this.of(FILTERS), this.draw(16), this.draw(3))),
      );
    else if (kind === 8)
      send(OP.INBOX_UNSUBSCRIBE, writer => writeFilters(writer.u53(attachment), [this.of(FILTERS)]));
    else if (kind < 13) this.insert(index, attachment);
    else if (kind === 13)
      send(this.of([OP.INBOX_ACKED, OP.INBOX_RECEIVED]), writer =>
        writeSeqs(writer, attachment, [this.draw(9) + 1]),
      );
    else if (kind === 14)
      send(OP.INBOX_RELEASED, writer => writeReleased(writer, attachment, this.draw(4) + 1));
    else
      send(
        OP.RETAIN_SET,
        setRequest(this.of(TOPICS), this.of(['', 'x', 'xy']), { expirySeconds: this.of([-1, 9]) }),
      );
  }

  private insert(index: number, attachment: number): void {
    const made = message(this.of(TOPICS), `${++this.published}`, {
      qos: 1 + this.draw(2),
      retain: this.draw(2) === 0,
    });
    const from =
      attachment > 0 && this.draw(3) === 0 ? { source: attachment, packetId: this.draw(4) + 1 } : {};
    const target = { groups: [[this.of(GROUPS), this.draw(2 ** 32)]] } as const;
    const request = { ...from, publisher: `c${this.draw(CLIENTS)}`, ...(this.draw(2) === 0 ? target : {}) };
    this.cluster.stores[index]!.ask(2, OP.INBOX_INSERT, insertRequest(made, request));
  }

  private listen(): void {
    this.attaching = this.attaching.filter(({ store, callId }) => {
      const reply = store.reply(callId);
      const { attachment } = reply === undefined ? { attachment: 0 } : readAttachReply(reply);
      if (attachment > 0) this.attachments.push(attachment);
      return reply === undefined;
    });
    for (const store of this.cluster.stores) {
      for (const will of store.take(OP.INBOX_WILL)) store.answer(will);
      store.sent.length = 0;
    }
  }

  /** Reconnects all stores and waits until every request is done. */
  rest(): void {
    this.cluster.cutOff.clear();
    for (let seconds = 0; seconds < 20; seconds++) {
      this.cluster.pass(1000);
      this.listen();
    }
  }

  /**
   * Publishes more messages. A store that has rebuilt its memory must deliver them to the same sessions as the others.
   */
  finale(): void {
    for (let left = 40; left > 0; left--) this.insert(this.draw(this.cluster.stores.length), 0);
    this.rest();
  }

  expectAlike(): void {
    for (const service of TENANT_SERVICES) {
      const [first, ...others] = this.cluster.states(service);
      expect(first!.length).toBeGreaterThan(4);
      for (const other of others) expect(other).toEqual(first);
    }
  }
}

describe('the sessions and retained messages of a cluster', () => {
  it.each(Array.from({ length: cases(1) }, (_, at) => SEED + at))(
    'are identical in all stores, byte for byte, whatever happens (seed %i)',
    { tags: 'long' },
    seed => {
      const play = new Play(seed);
      const { cluster } = play;
      for (let round = 0; round < ROUNDS; round++) play.round();
      play.rest();
      play.expectAlike();
      // A new store gets a snapshot, and must rebuild from it the same memory that the others have.
      const late = cluster.add();
      for (const service of TENANT_SERVICES) cluster.join(service, late);
      cluster.until(() => late.ranges.isStored);
      play.finale();
      play.expectAlike();
      for (const index of cluster.stores.keys()) if (index !== seed % 4) cluster.restart(index);
      play.finale();
      play.expectAlike();
    },
  );

  it('are visible to a lookup on another node directly after they were published', () => {
    const cluster = new StoreCluster(3);
    for (let round = 0; round < 20; round++) {
      const [from, at] = [cluster.stores[round % 3]!, cluster.stores[(round + 1 + (round % 2)) % 3]!];
      from.tell(1, OP.RETAIN_SET, setRequest(`r/${round}`, 'x'));
      const callId = at.ask(1, OP.RETAIN_LOOKUP, lookRequest([`r/${round}`]));
      cluster.settle();
      expect(readPages(at.reply(callId)!)[0]!.topics).toEqual([`r/${round}`]);
    }
  });
});
