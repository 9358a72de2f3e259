import { describe, expect, it } from 'vitest';
import { Places } from '../../../../../src/admin/ops/places/places.js';
import type { Stores } from '../../../../../src/admin/ops/storage/store-requests.js';
import { rpcFailure } from '../../../../../src/cluster/rpc/failure.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { StoreStatuses } from '../../../../../src/storage/kv/balance/store-statuses.js';
import { SERVICE, TENANT_SERVICES } from '../../../../../src/storage/kv/keys.js';
import { TransferHandler } from '../../../../../src/storage/store/transfer/handler.js';
import { cases, SEED } from '../../../../support/seed.js';
import { SeededRandom } from '../../../../support/sim/random.js';
import {
  attach,
  attachRequest,
  delay,
  detach,
  insert,
  insertRequest,
  pull,
  pushed,
  REFERENCE,
  read,
  readAttachReply,
  subscribe,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { message, NO_LOG, StoreHarness, TENANT } from '../../../../support/unit/storage/kv/store-harness.js';
import { page, set, setRequest } from '../../../../support/unit/storage/retain/retain-calls.js';
import { answerOf } from '../../../../support/unit/storage/store/transfer/answers.js';

const STORE = 1;
const PLACES = [TENANT, 'b', ...['c1', 'c3', 'r/1', 'r/3'].map(name => `${TENANT}/${name}`)];

/** The one store of a group, as main asks it. */
class Group implements Stores {
  store = new StoreHarness({ inbox: { queueMessagesMax: 10_000, queueBytesMax: 2 ** 30 } });
  private transfers = this.open();
  readonly statuses = new StoreStatuses({ wallMs: () => 0, monotonicMs: () => 0 });
  readonly ownStores = [STORE];

  private open(): TransferHandler {
    const look = () => this.store.nowMs;
    return new TransferHandler(this.store.ranges, { monotonicMs: look }, look);
  }

  state: Stores['state'] = async (_, ask) => ({
    kind: 'ok',
    value: answerOf(this.transfers, ask, this.store),
  });

  /** Lets everything become durable. */
  rest(): void {
    for (let i = 0; i < 5; i++) {
      this.store.ranges.tick();
      this.store.settle();
    }
  }

  /** Its thread died. */
  restart(): void {
    this.rest();
    this.store = this.store.restarted();
    this.transfers = this.open();
  }
}

/** Groups by name, and nodes that move tenants between them. */
class Cluster {
  readonly groups = new Map(['', 'gold', 'silver'].map(name => [name, new Group()]));
  readonly old = this.groups.get('')!;
  readonly young = this.groups.get('gold')!;
  private drawn = 0;

  /** `stall` is awaited before each of its questions to a store. */
  node(stall: () => unknown = () => undefined, weights?: Record<string, number>): Places {
    const stalling = (group: Group): Stores => ({
      ...group,
      async state(store, ask) {
        await stall();
        return group.state(store, ask);
      },
    });
    const places: Places = new Places({
      env: { log: NO_LOG, random: { u32: () => ++this.drawn } },
      groups: new Map([...this.groups].map(([name, group]) => [name, stalling(group)])),
      sleep: async () => {
        for (const group of this.groups.values()) group.rest();
      },
      hindrance: () => undefined,
      directiveFor: tenant =>
        weights && tenant.startsWith(TENANT) ? { prefix: TENANT, weights } : undefined,
      requestCopiedBytes: async tenant => places.copiedBytesOf(tenant),
      onChanged: () => undefined,
    });
    return places;
  }

  async move(group: string, meanwhile?: () => void): Promise<void> {
    const node = this.node(meanwhile);
    expect(await node.place(TENANT, group)).toBeUndefined();
    await node.finishMoves();
  }
}

function waiting({ store }: Group, clientId: string, tenant = TENANT): string[] {
  const { attachment, nextSeq } = attach(store, { clientId, tenant });
  pull(store, attachment, 1, 1000);
  const found = pushed(store).map(
    ({ seq, payload }) => `${seq}:${payload === REFERENCE ? read(store, attachment, seq)[0] : payload}`,
  );
  expect(found).toHaveLength(nextSeq - 1);
  detach(store, attachment);
  return found;
}

describe('a tenant that is moved', () => {
  it('has all its sessions and retained messages in its new group, and in no other', async () => {
    const cluster = new Cluster();
    const { old, young } = cluster;
    for (const tenant of [TENANT, 'other']) {
      const { attachment } = attach(old.store, { clientId: 'reader', tenant });
      subscribe(old.store, attachment, to('t'));
      insert(old.store, message('t', tenant), { tenant });
      set(old.store, 'r', tenant, {}, tenant);
    }
    await cluster.move('gold');
    expect(waiting(young, 'reader')).toEqual([`1:${TENANT}`]);
    expect(page(young.store, '#').topics).toEqual(['r']);
    expect(attach(young.store, { clientId: 'reader', tenant: 'other' }).sessionPresent).toBe(false);
    expect(waiting(old, 'reader', 'other')).toEqual(['1:other']);
    expect([old.store.ranges.inbox.storedCount, old.store.ranges.retain.storedCount]).toEqual([1, 1]);
  });

  it.each([false, true])(
    'gets a QoS 2 message once that had reached one of its ranges; split in the new group too: %s',
    async isSplit => {
      const cluster = new Cluster();
      const { old, young } = cluster;
      for (const { store } of isSplit ? [old, young] : [old]) {
        store.split(SERVICE.SESSIONS, `${TENANT}/m`);
        store.pass(200);
      }
      for (const clientId of ['ann', 'zoe'])
        subscribe(old.store, attach(old.store, { clientId }).attachment, to('t', 2));
      const once = message('t', 'x', { qos: 2 });
      const from = ({ store }: Group) => ({
        source: attach(store, { clientId: 'bob' }).attachment,
        packetId: 7,
      });
      const request = insertRequest(once, from(old));
      old.store.ranges.inbox.proposer.ranges[1].proposeInOrder = () => undefined;
      old.store.ask(1, OP.INBOX_INSERT, request);
      old.store.settle();
      old.restart();
      await cluster.move('gold');
      expect(attach(young.store, { clientId: 'bob' }).received).toEqual([]);
      expect(insert(young.store, once, from(young)).receivers).toBe(1);
      for (const clientId of ['ann', 'zoe']) expect(waiting(young, clientId)).toEqual(['1:x']);
    },
  );

  it('is refused by its old group, also after a restart, until it moves back', async () => {
    const cluster = new Cluster();
    const { old } = cluster;
    attach(old.store, { clientId: 'c' });
    await cluster.move('gold');
    old.restart();
    expect(attach(old.store, { clientId: 'c' }).status).toBe(STATUS.NO_QUORUM);
    expect(attach(old.store, { clientId: 'c', expirySeconds: 0, cleanStart: true }).status).toBe(
      STATUS.NO_QUORUM,
    );
    const asked = [
      old.store.ask(1, OP.INBOX_INSERT, insertRequest(message('t', 'late'))),
      old.store.ask(1, OP.RETAIN_SET, setRequest('t', 'late')),
    ];
    old.rest();
    for (const call of asked) expect(old.store.reply(call)).toBeUndefined();
    old.store.nowMs += 11_000;
    old.store.ranges.second();
    old.rest();
    for (const call of asked) expect(old.store.reply(call)?.u8()).toBe(STATUS.NO_QUORUM);
    await cluster.move('');
    expect(attach(old.store, { clientId: 'c' })).toMatchObject({ status: STATUS.OK, sessionPresent: true });
  });

  it('keeps its wills, which do not fall due on the way', async () => {
    const cluster = new Cluster();
    const { old, young } = cluster;
    const will = { delaySeconds: 0, message: message('gone', 'c') };
    attach(old.store, { clientId: 'c', will });
    await cluster.move('gold', () => {
      old.store.nowMs += 5_000;
      old.store.ranges.second();
    });
    expect(old.store.take(OP.INBOX_WILL)).toEqual([]);
    young.store.nowMs = old.store.nowMs + 61_000;
    young.store.ranges.second();
    young.rest();
    expect(young.store.take(OP.INBOX_WILL)).toHaveLength(1);
  });

  it('takes its delayed messages along, which do not fall due on the way', { tags: 'long' }, async () => {
    const cluster = new Cluster();
    const { old, young } = cluster;
    for (const { store } of [old, young]) {
      store.split(SERVICE.SESSIONS, `${TENANT}/m`);
      store.pass(200);
    }
    const dueMs = old.store.nowMs + 3_600_000;
    for (let number = 1; number <= 300; number++) delay(old.store, dueMs, number);
    delay(old.store, 2 * dueMs, 1, 'other');
    const totalsOf = ({ store }: Group) => new Map(store.ranges.inbox.localSessions.delayed.totals);
    const before = totalsOf(old).get(TENANT);
    await cluster.move('gold', () => {
      if (old.store.ranges.inbox.placements!.isMovedOut(TENANT)) old.store.nowMs = dueMs;
    });
    expect(old.store.take(OP.INBOX_DELAYED_DUE)).toEqual([]);
    for (const group of [old, young]) group.restart();
    expect([...totalsOf(old).keys()]).toEqual(['other']);
    expect([before?.messages, totalsOf(young).get(TENANT)]).toEqual([300, before]);
    young.store.nowMs = dueMs;
    young.rest();
    expect(young.store.take(OP.INBOX_DELAYED_DUE)).toHaveLength(1);
  });

  it('waits for a store that is busy for long, and reports the copied bytes meanwhile', async () => {
    const cluster = new Cluster();
    const { old, young } = cluster;
    subscribe(old.store, attach(old.store, { clientId: 'reader' }).attachment, to('t'));
    for (let i = 0; i < 100; i++) insert(old.store, message('t', 'x'.repeat(3000)));
    const node = cluster.node();
    const { state } = young;
    let refusals = 300;
    let reported: number | undefined;
    young.state = async (store, request) => {
      if (!node.copiedBytesOf(TENANT) || refusals === 0) return state(store, request);
      if (--refusals === 0) reported = (await node.report()).places[0]!.copiedBytes;
      return rpcFailure('throttled', 'the store is busy');
    };
    await node.place(TENANT, 'gold');
    await node.finishMoves();
    expect(reported).toBeGreaterThan(3000);
    expect((await node.report()).places).toEqual([{ tenant: TENANT, group: 'gold', moves: 1 }]);
  });

  it('goes to exactly one group when two nodes get different orders at once', async () => {
    const cluster = new Cluster();
    const answers = await Promise.all(['gold', 'silver'].map(group => cluster.node().place(TENANT, group)));
    expect(answers).toEqual([undefined, expect.stringContaining('moved elsewhere')]);
    const { places } = await cluster.node().report();
    expect(places).toEqual([{ tenant: TENANT, group: '', moves: 0, to: 'gold', copied: 0 }]);
  });

  const seeds = Array.from({ length: cases(2) }, (_, at) => SEED + at);
  it.each(seeds)(
    'loses nothing although stores restart, ranges split and merge, and nodes freeze during the move (seed %i)',
    { tags: 'long' },
    async seed => {
      const numbers = new SeededRandom(seed);
      const random = () => numbers.fraction();
      const any = <T>(all: readonly T[]) => all[Math.floor(random() * all.length)]!;
      const cluster = new Cluster();
      const groups = [...cluster.groups.values()];
      const clients = new Clients(random);
      /** A node that is behind asks any group that has ever had the tenant. */
      const change = () =>
        clients.change(
          any(groups.filter(one => one === cluster.old || one.store.ranges.inbox.placements!.of(TENANT)))
            .store,
        );
      for (let left = 40; left > 0; left--) change();
      const frozen = new Set<() => void>();
      let isCalm = false;
      const stall = () => {
        if (isCalm) return;
        if (random() < 0.3) change();
        if (random() < 0.02) any(groups).restart();
        if (seed % 2 === 0 && random() < 0.1) {
          const [{ store }, service] = [any(groups), any([...TENANT_SERVICES])];
          if (random() < 0.5) store.merge(service);
          else store.split(service, any(PLACES));
          store.pass(1000);
        }
        if (random() < 0.1) for (const { store } of groups) store.tick(1_000);
        return random() < 0.04 ? new Promise<void>(wake => frozen.add(wake)) : undefined;
      };
      const working = [];
      for (let round = 0; round < 30; round++) {
        const node = cluster.node(stall);
        working.push(node.place(TENANT, any([...cluster.groups.keys()])).then(() => node.finishMoves()));
        for (const wake of frozen) if (random() < 0.15 && frozen.delete(wake)) wake();
        await new Promise(setImmediate);
      }
      isCalm = true;
      for (const wake of frozen) wake();
      await Promise.all(working);
      const last = cluster.node();
      for (const _ of groups) {
        for (const group of groups) group.restart();
        await last.refresh();
        await last.finishMoves();
      }
      const [place] = (await last.report()).places;
      expect(place!.to).toBeUndefined();
      const home = cluster.groups.get(place!.group)!;
      clients.expectAllAt(home);
      for (const { store } of groups.filter(group => group !== home))
        expect([store.ranges.inbox.storedCount, store.ranges.retain.storedCount]).toEqual([0, 0]);
    },
  );
});

describe('a directive', () => {
  it('spreads the tenants of its prefix by weight, and no others', { tags: 'long' }, async () => {
    const cluster = new Cluster();
    for (let at = 0; at < 300; at++) set(cluster.old.store, 'r', 'x', {}, `${TENANT}${at}`);
    set(cluster.old.store, 'r', 'x', {}, 'other');
    const node = cluster.node(undefined, { gold: 2, silver: 1 });
    await node.followDirectives();
    const [left, gold, silver] = [...cluster.groups.values()].map(
      ({ store }) => store.ranges.retain.storedCount,
    );
    expect([left, gold! + silver!]).toEqual([1, 300]);
    expect(Math.abs(gold! - 200)).toBeLessThan(25);
    expect((await cluster.node().report()).places).toHaveLength(300);
    expect(await node.place(`${TENANT}0`, '')).toContain('a directive puts the tenant in');
  });

  it('moves no tenant if it names a group that is not a store group', async () => {
    const cluster = new Cluster();
    set(cluster.old.store, 'r', 'x');
    const node = cluster.node(undefined, { gold: 10, canary: 1 });
    await node.followDirectives();
    expect((await node.report()).places).toEqual([]);
  });
});

/** Clients that subscribe and publish, and remember what was acknowledged. */
class Clients {
  private readonly queues = new Map<string, string[]>();
  /** If one range refuses a message, the sessions of other ranges may have it (docs/guarantees.md). */
  private readonly refused = new Set<number>();
  private readonly retained = new Map<string, string>();
  private readonly random: () => number;
  private sent = 0;

  constructor(random: () => number) {
    this.random = random;
  }

  change(store: StoreHarness): void {
    const below = (count: number) => Math.floor(this.random() * count);
    const text = `${++this.sent}${'.'.repeat(below(4) === 0 ? 40_000 : 0)}`;
    const ask = (op: number, request: Parameters<StoreHarness['ask']>[2]) => {
      const call = store.ask(1, op, request);
      store.settle();
      return store.reply(call);
    };
    const kind = below(5);
    if (kind === 0) {
      const clientId = `c${below(3)}`;
      const request = attachRequest({ clientId, nowMs: store.nowMs, expirySeconds: 1_000_000 });
      const { status, attachment } = readAttachReply(ask(OP.INBOX_ATTACH, request)!);
      if (status !== STATUS.OK) return;
      subscribe(store, attachment, to('t'));
      if (!this.queues.has(clientId)) this.queues.set(clientId, []);
    } else if (kind === 1) {
      const status = ask(OP.INBOX_INSERT, insertRequest(message('t', text)))?.u8();
      if (status === STATUS.OK) for (const queue of this.queues.values()) queue.push(text);
      else this.refused.add(this.sent);
    } else if (kind === 2) {
      // They stand before the others in a copy, and fall due while it is made.
      const brief = { expirySeconds: 1 + below(8), publishedAtMs: store.nowMs };
      ask(OP.RETAIN_SET, setRequest(`b/${this.sent}`, text, brief));
    } else {
      const topic = `r/${below(30)}`;
      if (ask(OP.RETAIN_SET, setRequest(topic, text))?.u8() === STATUS.OK) this.retained.set(topic, text);
    }
  }

  expectAllAt(group: Group): void {
    const short = (text: string) => `${Number.parseInt(text, 10)} of ${text.length}`;
    for (const [clientId, queue] of this.queues) {
      const found = waiting(group, clientId).map(text => short(text.slice(text.indexOf(':') + 1)));
      const accepted = found.filter(text => !this.refused.has(Number.parseInt(text, 10)));
      expect(accepted, `queue of ${clientId}`).toEqual(queue.map(short));
    }
    const { messages } = page(group.store, 'r/#', { bytesMax: 2 ** 30 });
    expect(messages.map(({ topic, payload }) => `${topic} ${short(String(payload))}`).sort()).toEqual(
      [...this.retained].map(([topic, text]) => `${topic} ${short(text)}`).sort(),
    );
  }
}
