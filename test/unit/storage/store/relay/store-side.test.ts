import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { ShoalError } from '../../../../../src/common/base/errors.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { CALL_EVENT, CALLER_WANTS } from '../../../../../src/common/contract/kv-relay.js';
import { leadersOf } from '../../../../../src/storage/kv/balance/cluster-view.js';
import { decodeResponse, encodeOrder } from '../../../../../src/storage/kv/balance/order-codec.js';
import {
  decodeReplica,
  decodeStore,
  replicaKey,
  storeKey,
} from '../../../../../src/storage/kv/balance/status-codec.js';
import { CALL_KIND } from '../../../../../src/storage/kv/client/client.js';
import type { KvWriter } from '../../../../../src/storage/kv/engine/engine.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { OUTCOME } from '../../../../../src/storage/kv/replicated/commands.js';
import { KvThread } from '../../../../../src/storage/store/relay/store-side.js';
import { mapAnswer, ThreadNode, ThreadWorld } from '../../../../support/unit/storage/store/thread-world.js';

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date'] });
});
afterEach(() => {
  vi.useRealTimers();
});

const opened: { close(): void }[] = [];
afterEach(() => {
  for (const one of opened.splice(0)) one.close();
});

function world(count: number, options: ConstructorParameters<typeof ThreadWorld>[1] = {}): ThreadWorld {
  const made = new ThreadWorld(count, options);
  opened.push(made);
  return made;
}

describe('a store thread by itself', () => {
  it('reports that it is open, and nothing else until it has the cluster status', () => {
    const { nodes, run } = bound(world(1));
    const [node] = nodes as [ThreadNode];
    run(5000);
    expect(node.storeId).toBe(node.ranges.raft.id);
    expect(node.services).toEqual([SERVICE.MAP, SERVICE.SESSIONS, SERVICE.RETAINED]);
    expect([node.published.size, node.heard.length]).toEqual([0, 0]);
  });

  it('publishes its status and that of its ranges', () => {
    const { nodes, run } = bound(world(1, { isLone: true }));
    const [node] = nodes as [ThreadNode];
    const told = new Map<string, Buffer | undefined>();
    const { set } = node.published;
    node.published.set = function (key, bytes) {
      told.set(key, bytes);
      return set.call(this, key, bytes);
    };
    node.standing(false, [101]);
    run(100);
    const own = [...node.ranges.raft.replicas][0]!;
    expect(decodeStore(told.get(storeKey(node.storeId))!)).toMatchObject({
      host: 101,
      name: 'apply-0@n0',
      services: [],
    });
    expect(decodeReplica(told.get(replicaKey(node.storeId, own.rangeId))!)).toMatchObject({
      leads: true,
    });
  });

  it('makes no range before it has found its cluster', { tags: 'long' }, () => {
    const { nodes, run } = bound(world(1));
    const [node] = nodes as [ThreadNode];
    node.standing(false, [101]);
    run(120_000);
    expect([...node.ranges.raft.replicas]).toEqual([]);
    node.standing(true, [101]);
    run(20_000);
    expect([...node.ranges.raft.replicas]).toHaveLength(3);
  });

  it('has no timer but its manager’s once its ranges are at rest', { tags: 'long' }, () => {
    const one = world(1, { isLone: true });
    const [node] = one.nodes as [ThreadNode];
    one.meet();
    one.run(30_000);
    expect(node.statusOf(node.set('a'))).toBe(STATUS.OK);
    one.run(60_000);
    expect(vi.getTimerCount()).toBe(1);
    const before = node.wanted;
    one.run(60_000);
    expect(node.wanted).toBe(before);
  });

  it('reports an exception from a timer once, and then stops', () => {
    const one = world(1, { isLone: true });
    const [node] = one.nodes as [ThreadNode];
    const [range] = node.ranges.raft.replicas;
    range!.state!.coprocessor.hints = () => {
      throw new Error('on purpose');
    };
    one.meet();
    one.run(5000);
    expect(node.failures).toEqual([new Error('on purpose')]);
    expect(vi.getTimerCount()).toBe(0);
  });

  it('answers orders', () => {
    const one = world(1, { isLone: true });
    const [node] = one.nodes as [ThreadNode];
    one.meet(false);
    one.settle();
    const own = [...node.ranges.raft.replicas][0]!;
    const answer = (order: Uint8Array) => {
      const body = node.ask(OP.KV_STEER, writer => writer.raw(order))!;
      expect(body[0]).toBe(STATUS.OK);
      return decodeResponse(new Uint8Array(body.subarray(1)));
    };
    expect(answer(encodeOrder({ kind: 'split', range: own.rangeId, key: undefined }))).toMatchObject({
      kind: 'refused',
      why: expect.stringContaining('holds too little'),
    });
    expect(answer(encodeOrder({ kind: 'stopping' }))).toEqual({ kind: 'done' });
    expect(answer(Buffer.from('noise'))).toMatchObject({ kind: 'refused' });
  });
});

describe('store threads of three nodes', () => {
  it('make a range with three voters, and serve callers beside the broker', { tags: 'long' }, () => {
    const three = world(3);
    const leader = three.form(3);
    const puts = ['a', 'b', 'c'].map(key => three.put(leader, 1, key, `of ${key}`));
    const set = leader.set('t');
    three.run(100);
    expect(leader.statusOf(set)).toBe(STATUS.OK);
    for (const put of puts) expect(mapAnswer(leader, 1, put)).toMatchObject({ kind: 'put' });
    const got = three.get(leader, 2, 'b');
    three.run(100);
    expect(mapAnswer(leader, 2, got)).toMatchObject({ kind: 'found', value: Buffer.from('of b') });
    // Another store asks the leader’s.
    const other = three.nodes.find(node => node !== leader)!;
    const astray = three.get(other, 3, 'b');
    three.run(100);
    expect(mapAnswer(other, 3, astray)).toMatchObject({ kind: 'found' });
  });

  it('measure the load and size of their ranges', { tags: 'long' }, () => {
    const three = world(3);
    const leader = three.form(3);
    for (let at = 0; at < 80; at++) {
      three.put(leader, 1, `key ${at}`, 'x'.repeat(1000));
      three.get(leader, 1, 'key 0');
      three.run(500);
    }
    const status = leader.host.statuses.view().stores.find(({ store }) => store === leader.storeId)!;
    const { load } = status.replicas.find(({ range }) => range === leader.shared!.rangeId)!;
    expect(load.bytes).toBeGreaterThan(30_000);
    const led = leadersOf(leader.host.statuses.view()).of(leader.shared!.rangeId)!.replica;
    expect(led.load.writesPerSecond).toBeCloseTo(2, 0);
    expect(load.queriesPerSecond).toBeGreaterThan(1);
  });

  it('refuse after ten seconds what no majority has taken, and go on when there is one', {
    tags: 'long',
  }, () => {
    const three = world(3);
    const leader = three.form(3);
    for (const at of three.nodes.keys()) three.cut.add(at);
    const put = three.put(leader, 1, 'a', 'x');
    const withheld = three.nodes.map(node => node.set('withheld'));
    const statuses = () => three.nodes.map((node, at) => node.statusOf(withheld[at]!));
    three.run(9000);
    expect(statuses()).toEqual([undefined, undefined, undefined]);
    three.run(2000);
    expect(statuses()).toEqual([STATUS.NO_QUORUM, STATUS.NO_QUORUM, STATUS.NO_QUORUM]);
    expect(leader.answers(1)).toMatchObject([{ sequence: put, outcome: OUTCOME.UNKNOWN }]);
    three.cut.clear();
    three.until(() => three.leader !== undefined, 20_000);
    const next = three.leader!;
    const again = three.put(next, 2, 'a', 'y');
    const set = three.nodes.map(node => node.set('later'));
    three.run(5000);
    expect(mapAnswer(next, 2, again)).toMatchObject({ kind: 'put' });
    expect(three.nodes.map((node, at) => node.statusOf(set[at]!))).toEqual([STATUS.OK, STATUS.OK, STATUS.OK]);
  });

  it('go on where they were after a restart', { tags: 'long' }, () => {
    const three = world(3);
    const engines = three.nodes.map(({ ranges }) => ranges.raft.engine as MemoryEngine);
    const leader = three.form(3);
    const put = three.put(leader, 1, 'a', 'kept');
    const set = leader.set('t');
    three.run(1000);
    expect(leader.statusOf(set)).toBe(STATUS.OK);
    expect(mapAnswer(leader, 1, put)).toMatchObject({ kind: 'put' });
    for (const [at, engine] of engines.entries()) {
      three.nodes[at]!.close();
      three.nodes[at] = new ThreadNode(`n${at}`, { engine });
    }
    three.meet();
    three.until(() => three.leader !== undefined);
    const first = three.leader!;
    const got = three.get(first, 1, 'a');
    three.run(500);
    expect(mapAnswer(first, 1, got)).toMatchObject({ kind: 'found', value: Buffer.from('kept') });
    expect(three.nodes.map(({ ranges }) => ranges.retain.messages)).toEqual([1, 1, 1]);
  });
});

describe('callers', () => {
  it('are disconnected after a malformed message, and then ignored', () => {
    const one = world(1);
    const [node] = one.nodes as [ThreadNode];
    node.tell(OP.KV_CALL, writer => writer.u32(7).raw(Buffer.from([1, 2, 3])));
    one.settle();
    expect(node.of(OP.KV_CALLER, 7)).toEqual([Buffer.from([CALLER_WANTS.END])]);
    one.attempt(node, 7, CALL_KIND.QUERY, Buffer.from('x'));
    one.settle();
    expect(node.answers(7)).toEqual([]);
    node.tell(OP.KV_CALL_EVENT, writer => writer.u32(7).u8(CALL_EVENT.CLOSED));
    one.settle();
    expect(node.heard).toHaveLength(1);
  });

  it('get no answers after their stream has closed, and are ended when they end', { tags: 'long' }, () => {
    const three = world(3);
    const leader = three.form(3);
    three.put(leader, 5, 'a', 'x');
    leader.tell(OP.KV_CALL_EVENT, writer => writer.u32(5).u8(CALL_EVENT.CLOSED));
    three.run(500);
    expect(leader.answers(5)).toEqual([]);
    three.put(leader, 6, 'a', 'x');
    leader.tell(OP.KV_CALL_EVENT, writer => writer.u32(6).u8(CALL_EVENT.ENDED));
    leader.pump();
    expect(leader.of(OP.KV_CALLER, 6)).toEqual([Buffer.from([CALLER_WANTS.END])]);
    leader.tell(OP.KV_CALL_EVENT, writer => writer.u32(99).u8(CALL_EVENT.CLOSED));
    three.run(500);
  });

  it('are sent away without their answers when main reads nothing any more', () => {
    const sent: Buffer[] = [];
    const thread = new KvThread({
      send: (bytes, start, end) => sent.push(Buffer.from(bytes.subarray(start, end))),
      congested: true,
      depthBytes: 2 ** 27,
      schedule: () => undefined,
    });
    expect(thread.passResponses(7, Buffer.from('answers'))).toBe(false);
    const end = new ByteWriter().u8(OP.KV_CALLER).u32(0).u32(7).u8(CALLER_WANTS.END).copy();
    expect(sent).toEqual([end]);
    thread.frame(1, Buffer.from('frame'));
    expect([sent.length, thread.dropped]).toEqual([1, 1]);
  });

  it('pause while the ring to main is congested', { tags: 'long' }, () => {
    const three = world(3, { ringBytes: 16_384 });
    const leader = three.form(3);
    const put = three.put(leader, 1, 'a', 'x'.repeat(10_000));
    three.run(500);
    expect(mapAnswer(leader, 1, put)).toMatchObject({ kind: 'put' });
    leader.isDeaf = true;
    const gets = [1, 2, 3].map(() => three.get(leader, 1, 'a'));
    leader.pump();
    three.run(2000);
    expect(leader.answers(1).length).toBeLessThan(4);
    leader.isDeaf = false;
    three.run(500);
    for (const get of gets) expect(mapAnswer(leader, 1, get)).toMatchObject({ kind: 'found' });
    expect(leader.of(OP.KV_CALLER, 1)).toEqual([
      Buffer.from([CALLER_WANTS.PAUSE]),
      Buffer.from([CALLER_WANTS.RESUME]),
    ]);
  });
});

/** Has no room while it is told so. */
class FullEngine extends MemoryEngine {
  isFull = false;
  /** Transactions that came to nothing. */
  refused = 0;

  override write(...[work, durable]: Parameters<MemoryEngine['write']>): void {
    super.write(writer => this.fill(work, writer), durable);
  }

  override writeUnflushed(work: (writer: KvWriter) => void): void {
    super.writeUnflushed(writer => this.fill(work, writer));
  }

  private fill(work: (writer: KvWriter) => void, writer: KvWriter): void {
    work(writer);
    if (!this.isFull) return;
    this.refused++;
    throw new ShoalError('SHOAL_STORAGE_FULL', 'on purpose');
  }
}

describe('a full disk', () => {
  it('is survived: the store catches up on what the others committed meanwhile', { tags: 'long' }, () => {
    const three = world(2);
    const engine = new FullEngine();
    three.nodes.push(new ThreadNode('n2', { engine }));
    opened.push(three.nodes[2]!);
    three.form(3);
    const [one, , full] = three.nodes as [ThreadNode, ThreadNode, ThreadNode];
    for (let round = 0; round < 3; round++) {
      engine.isFull = true;
      const put = three.put(three.leader!, 10 + round, `k${round}`, 'x');
      const [here, there] = [full.set(`full/${round}`), one.set(`other/${round}`)];
      three.run(5000);
      expect(one.statusOf(there)).toBe(STATUS.OK);
      // It says only what it can read itself.
      expect(full.statusOf(here)).toBeUndefined();
      engine.isFull = false;
      three.run(5000);
      expect(full.statusOf(here)).toBe(STATUS.OK);
      three.until(() => three.leader !== undefined, 20_000);
      const again = three.put(three.leader!, 20 + round, `k${round}`, 'y');
      three.run(3000);
      expect(mapAnswer(three.leader!, 20 + round, again)).toMatchObject({ kind: 'put' });
      expect(put).toBeLessThan(again);
    }
    expect(engine.refused).toBeGreaterThan(10);
    expect(three.nodes.map(({ ranges }) => ranges.retain.messages)).toEqual([6, 6, 6]);
    const indices = three.nodes.map(({ shared }) => shared!.appliedIndex);
    expect(new Set(indices).size).toBe(1);
  });
});

function bound(one: ThreadWorld): { nodes: readonly ThreadNode[]; run: (ms: number) => void } {
  return { nodes: one.nodes, run: ms => one.run(ms) };
}
