import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, describe, expect, it, vi } from 'vitest';
import type { RpcResult } from '../../../../../src/cluster/rpc/failure.js';
import { ByteReader } from '../../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { CALL_EVENT, CALLER_WANTS } from '../../../../../src/common/contract/kv-relay.js';
import {
  decodeOrder,
  encodeResponse,
  type OrderResponse,
} from '../../../../../src/storage/kv/balance/order-codec.js';
import {
  encodeReplica,
  encodeStore,
  replicaKey,
  storeKey,
} from '../../../../../src/storage/kv/balance/status-codec.js';
import { CALL_KIND } from '../../../../../src/storage/kv/client/client.js';
import { kvService, serverIdOf } from '../../../../../src/storage/kv/client/service.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { wholeService } from '../../../../../src/storage/kv/kv.js';
import { BootstrapMarker } from '../../../../../src/storage/store/relay/bootstrap-marker.js';
import { DEADLINE_MS } from '../../../../support/e2e/deadline.js';
import { World } from '../../../../support/unit/cluster/rpc/world.js';
import {
  APPLY,
  closeRelays,
  MATCH,
  Relayed,
  silentEnv,
  two,
} from '../../../../support/unit/storage/store/relay/relayed.js';

const NO_LOAD = {
  bytes: 0,
  sessions: 0,
  writesPerSecond: 0,
  applyMicros: 0,
  queriesPerSecond: 0,
  queryMicros: 0,
  fanOut: 0,
};
afterEach(() => {
  closeRelays();
  vi.useRealTimers();
});

describe('frames of stores', () => {
  const frame = (from: Relayed, store: number, text: string) =>
    from.say(APPLY, OP.KV_FRAME, writer => writer.f64(store).raw(Buffer.from(text)));
  const framesAt = (of: Relayed, peer = APPLY) =>
    of.take(peer, OP.KV_FRAME).map(({ body }) => body.toString());

  it('go to the thread that has the other store, in order', () => {
    const { world, one, other } = two();
    for (const text of ['a', 'b']) frame(one, 22, text);
    world.run(50);
    expect(framesAt(other)).toEqual(['a', 'b']);
  });

  it('go straight to a thread of the same node, also without a cluster', () => {
    const lone = new Relayed(new World(1), false);
    lone.open(APPLY, 11);
    lone.open(MATCH, 12);
    frame(lone, 12, 'a');
    frame(lone, 99, 'to nobody');
    expect(framesAt(lone, MATCH)).toEqual(['a']);
  });

  it('wait for a full ring, up to 8 MB: then they are dropped and counted', () => {
    const { world, one, other } = two();
    other.congested.add(APPLY);
    other.depthBytes = 8 * 1024 * 1024;
    frame(one, 22, 'a');
    world.run(50);
    other.depthBytes++;
    frame(one, 22, 'b');
    world.run(50);
    other.depthBytes = 0;
    other.drain(APPLY);
    frame(one, 22, 'c');
    world.run(50);
    expect(framesAt(other)).toEqual(['a', 'c']);
    expect(other.relay.dropped).toEqual({ in: 1, out: 0 });
  });
});

/** A caller in the first node, of the store in the second. */
function call(world: World, one: Relayed) {
  const heard: string[] = [];
  const stream = one.node!.rpc.client(kvService).calls.open(
    { key: serverIdOf(22) },
    {
      message: bytes => heard.push(Buffer.from(bytes).toString()),
      writable: () => heard.push('room'),
      ended: () => heard.push('ended'),
      failed: ({ kind }) => heard.push(kind),
    },
  );
  const say = (text: string) => {
    stream.send(Buffer.from(text));
    world.run(20);
  };
  return { heard, say, stream };
}

describe('callers', () => {
  const callsAt = (of: Relayed) =>
    of
      .take(APPLY, OP.KV_CALL)
      .map(({ body }) => ({ caller: body.readUInt32LE(), said: body.subarray(4).toString() }));
  const want = (of: Relayed, caller: number, what: number) =>
    of.say(APPLY, OP.KV_CALLER, writer => writer.u32(caller).u8(what));
  const eventsAt = (of: Relayed) =>
    of.take(APPLY, OP.KV_CALL_EVENT).map(({ body }) => [body.readUInt32LE(), body[4]]);

  it('each get their own number towards the store thread', () => {
    const { world, one, other } = two();
    const [first, second] = [call(world, one), call(world, one)];
    first.say('a');
    second.say('b');
    const calls = callsAt(other);
    expect(calls.map(({ said }) => said)).toEqual(['a', 'b']);
    const [to, also] = calls.map(({ caller }) => caller);
    expect(to).not.toBe(also);
    other.say(APPLY, OP.KV_RESPONSES, writer => writer.u32(also!).raw(Buffer.from('yes')));
    world.run(20);
    expect([first.heard, second.heard]).toEqual([[], ['yes']]);
    first.stream.end();
    world.run(20);
    second.stream.cancel();
    world.run(20);
    expect(eventsAt(other)).toEqual([
      [to, CALL_EVENT.ENDED],
      [also, CALL_EVENT.CLOSED],
    ]);
    // Frames for a closed caller are ignored.
    other.say(APPLY, OP.KV_RESPONSES, writer => writer.u32(also!).raw(Buffer.from('late')));
    want(other, also!, CALLER_WANTS.PAUSE);
    want(other, to!, CALLER_WANTS.END);
    world.run(20);
    expect(first.heard).toEqual(['ended']);
  });

  it('are not read while the store, or the ring to it, takes no more', () => {
    const { world, one, other } = two();
    const { say } = call(world, one);
    say('a');
    const { caller } = callsAt(other)[0]!;
    want(other, caller, CALLER_WANTS.PAUSE);
    // Messages that were in transit still arrive.
    for (let at = 0; at < 100; at++) say('x');
    const while1 = callsAt(other).length;
    expect(while1).toBeLessThan(100);
    want(other, caller, CALLER_WANTS.RESUME);
    world.run(100);
    expect(while1 + callsAt(other).length).toBe(100);
    other.congested.add(APPLY);
    for (let at = 0; at < 100; at++) say('y');
    const while2 = callsAt(other).length;
    expect(while2).toBeLessThan(100);
    other.drain(APPLY);
    world.run(100);
    expect(while2 + callsAt(other).length).toBe(100);
  });

  it('are disconnected when too many bytes are in transit to the store', () => {
    const { world, one, other } = two();
    const { say, heard } = call(world, one);
    other.congested.add(APPLY);
    other.depthBytes = 2 ** 30;
    say('a');
    world.run(20);
    expect(heard).toEqual(['ended']);
    expect(callsAt(other)).toEqual([]);
  });

  it('are told when the thread dies, and reach its successor under the same id', () => {
    const { world, one, other } = two();
    const { say, heard } = call(world, one);
    say('a');
    other.relay.peerLost(APPLY);
    world.run(50);
    expect(heard).toEqual(['unknown-outcome']);
    expect(other.relay.ownStores).toEqual([]);
    other.sent.clear();
    other.open(APPLY, 22);
    world.run(500);
    const again = call(world, one);
    again.say('b');
    expect(callsAt(other).map(({ said }) => said)).toEqual(['b']);
    expect(again.heard).toEqual([]);
  });
});

describe('orders', () => {
  const orders = (of: Relayed) => of.take(APPLY, OP.KV_STEER);
  const answer = (of: Relayed, callId: number, status: number, text: string) =>
    of.say(APPLY, OP.REPLY, writer => writer.u8(status).raw(Buffer.from(text)), callId);
  const words = (result: RpcResult<Uint8Array>) =>
    result.kind === 'ok' ? Buffer.from(result.value).toString() : result.kind;

  it('reach a store of this node by ring, and any other by its node', async () => {
    const { world, one, other } = two();
    const own = one.relay.steer(11, Buffer.from('own'));
    const far = one.relay.steer(22, Buffer.from('far'));
    world.run(20);
    const [first] = orders(one);
    const [second] = orders(other);
    expect([first!.body.toString(), second!.body.toString()]).toEqual(['own', 'far']);
    answer(one, first!.callId, STATUS.OK, 'done');
    // An answer that nobody waits for.
    answer(one, first!.callId, STATUS.OK, 'twice');
    answer(other, second!.callId, STATUS.OK, 'done there');
    world.run(20);
    expect([words(await own), words(await far)]).toEqual(['done', 'done there']);
  });

  it('fail when the store says so, is not there, dies, or is silent', async () => {
    vi.useFakeTimers();
    const { world, one } = two();
    const ask = (store: number) => one.relay.steer(store, Buffer.from('x'));
    const refused = ask(11);
    answer(one, orders(one)[0]!.callId, STATUS.UNAVAILABLE, '');
    const silent = ask(11);
    vi.advanceTimersByTime(10_000);
    const dead = ask(11);
    one.relay.peerLost(APPLY);
    const gone = ask(33);
    world.run(10_000);
    expect(await Promise.all([refused, silent, dead, gone].map(async one => words(await one)))).toEqual([
      'unavailable',
      'deadline',
      'unknown-outcome',
      'server-not-found',
    ]);
    const lone = new Relayed(new World(1), false);
    expect(words(await lone.relay.steer(11, Buffer.from('x')))).toBe('server-not-found');
  });

  it('are refused when too many wait, and when they are too large', async () => {
    const { one } = two();
    const asked = Array.from({ length: 257 }, () => one.relay.steer(11, Buffer.from('x')));
    expect(words(await asked.at(-1)!)).toBe('throttled');
    expect(words(await one.relay.steer(11, Buffer.alloc(100_000)))).toBe('aborted');
  });

  it('to hand over are given again until that is done', async () => {
    const { one } = two();
    const says: OrderResponse[] = [{ kind: 'begun' }, { kind: 'begun' }, { kind: 'done' }];
    const isDrained = one.relay.drain(DEADLINE_MS);
    for (const say of says) {
      const [order] = await vi.waitUntil(() => {
        const found = orders(one);
        return found.length > 0 && found;
      }, DEADLINE_MS);
      expect(decodeOrder(order!.body)).toEqual({ kind: 'stopping' });
      one.say(
        APPLY,
        OP.REPLY,
        writer => writer.u8(STATUS.OK).raw(Buffer.from(encodeResponse(say))),
        order!.callId,
      );
    }
    await isDrained;
    expect(orders(one)).toEqual([]);
  });

  it('to hand over are given up at the time-out, with the order still unanswered', async () => {
    const { one } = two();
    // The order's own time-out is later, so only that of the drain can end the wait.
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    await Promise.all([one.relay.drain(100), vi.advanceTimersByTimeAsync(100)]);
    expect(orders(one).length).toBe(1);
  });
});

describe('the shared map', () => {
  it('reaches the store threads of all nodes, and in full those that open later', () => {
    const { world, one, other } = two();
    one.publish(APPLY, { a: '1', b: '2' });
    world.run(100);
    expect(one.heard(APPLY)).toEqual(['a=1', 'b=2']);
    expect(other.heard(APPLY).sort()).toEqual(['a=1', 'b=2']);
    other.publish(APPLY, { a: undefined });
    world.run(100);
    expect(one.heard(APPLY)).toEqual(['a is gone']);
    one.open(MATCH, 12);
    expect(one.heard(MATCH)).toEqual(['b=2']);
  });

  it('names a store as lost while its thread is dead, also to other nodes, although its node is alive', () => {
    const { world, one, other } = two();
    const host = 71;
    for (const { relay } of [one, other])
      relay.setStatus({ isSettled: true, self: host, hosts: new Set([host]) });
    const status = encodeStore({
      host,
      name: 'apply-0@b',
      cores: 1,
      node: 0,
      thread: 0,
      zone: '',
      draining: false,
      services: [],
      version: 2,
    });
    const publish = () =>
      other.say(APPLY, OP.KV_PUBLISH, writer => writer.u32(1).text(storeKey(22)).u8(1).blob(status));
    const seen = () => {
      world.run(100);
      return [one, other].map(({ relay }) => relay.statuses.view().stores);
    };
    const expected = (alive: boolean) => [[{ store: 22, name: 'apply-0@b', alive }]];
    publish();
    expect(seen()).toMatchObject([...expected(true), ...expected(true)]);
    other.relay.peerLost(APPLY);
    expect(seen()).toMatchObject([...expected(false), ...expected(false)]);
    other.open(APPLY, 22);
    expect(seen()).toMatchObject([...expected(false), ...expected(false)]);
    publish();
    expect(seen()).toMatchObject([...expected(true), ...expected(true)]);
  });

  it('sends only the final value once a congested ring has drained', () => {
    const { world, one, other } = two();
    other.congested.add(APPLY);
    for (let at = 0; at < 5; at++) {
      one.relay.publish([{ key: 'a', bytes: Buffer.from(String(at)) }]);
      world.run(100);
    }
    expect(other.heard(APPLY)).toEqual([]);
    other.drain(APPLY);
    expect(other.heard(APPLY)).toEqual(['a=4']);
  });

  it('leaves in frames of a bounded size', () => {
    const { world, one } = two();
    const value = 'x'.repeat(16_000);
    for (let at = 0; at < 50; at++) one.publish(APPLY, { [`key-${at}`]: value });
    world.run(100);
    one.sent.clear();
    one.open(MATCH, 12);
    const frames = one.at(MATCH).filter(({ op }) => op === OP.KV_MAP_CHANGED);
    expect(frames.length).toBeGreaterThan(3);
    for (const { body } of frames) expect(body.length).toBeLessThan(160_000);
    expect(one.heard(MATCH).length).toBe(50);
  });

  it('of a node in no cluster is its own', () => {
    const lone = new Relayed(new World(1), false);
    lone.open(APPLY, 11);
    const status = {
      host: 1,
      node: 0,
      thread: 0,
      zone: '',
      name: 'apply-0@x',
      cores: 1,
      draining: false,
      services: [],
      version: 2,
    };
    const bytes = encodeStore(status);
    lone.say(APPLY, OP.KV_PUBLISH, writer => writer.u32(1).text(storeKey(11)).u8(1).blob(bytes));
    expect(lone.relay.statuses.view().stores).toMatchObject([{ store: 11, alive: true, name: 'apply-0@x' }]);
    lone.open(MATCH, 12);
    expect(lone.heard(MATCH).length).toBe(1);
    expect(lone.relay.access).toBeUndefined();
  });
});

describe('the cluster status of a node', () => {
  const statusesAt = (of: Relayed, peer = APPLY) =>
    of.take(peer, OP.KV_CLUSTER_VIEW).map(({ body }) => {
      const reader = new ByteReader(body);
      const [isSettled, self] = [reader.u8() === 1, reader.f64()];
      const hosts = Array.from({ length: reader.u32() }, () => reader.f64());
      const begun = Array.from({ length: reader.u8() }, () => reader.u8());
      return begun.length === 0 ? { isSettled, self, hosts } : { isSettled, self, hosts, begun };
    });

  it('lists every service ever seen bootstrapped, also after a restart', async () => {
    const dataDir = mkdtempSync(join(tmpdir(), 'shoal-begun-'));
    const { log } = silentEnv;
    const status = (service: number, changes: object) =>
      Buffer.from(
        encodeReplica({
          epoch: 1,
          boundary: wholeService(service),
          replica: 1,
          leads: true,
          term: 1,
          members: [{ replica: 1, store: 22, role: 0 }],
          membersAt: 1,
          keySpaceId: 1,
          isEmpty: false,
          changing: false,
          version: 2,
          load: { ...NO_LOAD, splitKey: new Uint8Array(), epochSinceMs: 1 },
          ...changes,
        }),
      );
    try {
      const { world, one } = two();
      const marker = new BootstrapMarker(dataDir, log);
      one.relay.useMarker(marker);
      one.relay.setStatus({ isSettled: true, self: 5, hosts: new Set([5]) });
      const publish = (range: number, bytes: Uint8Array) => {
        one.relay.publish([{ key: replicaKey(22, range), bytes }]);
        world.run(10);
      };
      publish(7, status(SERVICE.MAP, { isEmpty: true }));
      expect(statusesAt(one)).toEqual([{ isSettled: true, self: 5, hosts: [5] }]);
      publish(7, status(SERVICE.MAP, {}));
      publish(8, status(SERVICE.MAP, {}));
      expect(statusesAt(one)).toEqual([{ isSettled: true, self: 5, hosts: [5], begun: [SERVICE.MAP] }]);
      const members = [22, 23].map((store, at) => ({ replica: at + 1, store, role: 0 }));
      publish(9, status(SERVICE.SESSIONS, { isEmpty: true, members }));
      const begun = expect.toSatisfy(
        all => `${all.toSorted()}` === `${[SERVICE.MAP, SERVICE.SESSIONS].sort()}`,
      );
      const told = { isSettled: true, self: 5, hosts: [5], begun };
      expect(statusesAt(one)).toEqual([told]);
      await marker.close();
      const again = new Relayed(world);
      again.relay.useMarker(new BootstrapMarker(dataDir, log));
      again.relay.setStatus({ isSettled: true, self: 5, hosts: new Set([5]) });
      again.open(APPLY, 33);
      expect(statusesAt(again)).toEqual([told]);
    } finally {
      rmSync(dataDir, { recursive: true });
    }
  });

  it('is sent at the start and on each change; a congested ring gets only the last', () => {
    const { one } = two();
    expect(statusesAt(one)).toEqual([]);
    one.relay.setStatus({ isSettled: false, self: 5, hosts: new Set([5]) });
    one.congested.add(APPLY);
    one.relay.setStatus({ isSettled: false, self: 5, hosts: new Set([5, 6]) });
    one.relay.setStatus({ isSettled: true, self: 5, hosts: new Set([5, 6]) });
    one.drain(APPLY);
    const [first, last] = [
      { isSettled: false, self: 5, hosts: [5] },
      { isSettled: true, self: 5, hosts: [5, 6] },
    ];
    expect(statusesAt(one)).toEqual([first, last]);
    one.open(MATCH, 12);
    expect(statusesAt(one, MATCH)).toEqual([last]);
  });

  it('without a cluster is that of a lone host that bootstraps nothing', () => {
    const lone = new Relayed(new World(1), false);
    lone.open(APPLY, 11);
    expect(statusesAt(lone)).toEqual([{ isSettled: false, self: 1, hosts: [1] }]);
  });

  it('ends its servers and calls when it leaves, and keeps the map for inspection', () => {
    const { world, one, other } = two();
    other.publish(APPLY, { a: '1' });
    world.run(100);
    const { heard, say } = call(world, one);
    say('a');
    const { access } = other.relay;
    const own: string[] = [];
    const ask = () =>
      access!.call(CALL_KIND.MUTATE, Buffer.from('mx'), Buffer.from('x'), 10_000, {
        done: () => own.push('done'),
        notDone: reason => own.push(reason),
        unknown: () => own.push('unknown'),
      });
    expect([ask(), own]).toEqual([true, []]);
    other.relay.leftCluster({ isSettled: false, self: 6, hosts: new Set([6]) });
    world.run(100);
    expect(heard).toEqual(['unknown-outcome']);
    expect(other.relay.access).toBeUndefined();
    // Nobody has that key, and nobody is asked any more.
    expect([own, ask()]).toEqual([['deadline'], false]);
    expect(statusesAt(other)).toEqual([{ isSettled: false, self: 6, hosts: [6] }]);
    other.sent.clear();
    other.publish(APPLY, { b: '2' });
    other.open(MATCH, 12);
    world.run(100);
    expect(other.heard(MATCH)).toEqual(['a=1', 'b=2']);
    // The others do not hear of it any more.
    expect(one.heard(APPLY)).toEqual(['a=1']);
    const again = call(world, one);
    again.say('b');
    expect(again.heard).toEqual(['server-not-found']);
  });
});
