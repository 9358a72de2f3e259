import { Worker } from 'node:worker_threads';
import * as fc from 'fast-check';
import { describe, expect, it, vi } from 'vitest';
import { Caller } from '../../../../../src/broker/mqtt/peers/caller.js';
import { StandaloneIds } from '../../../../../src/broker/mqtt/session/standalone-ids.js';
import { ByteReader } from '../../../../../src/common/base/bytes.js';
import { ClientPresence, clientPresenceMemory } from '../../../../../src/common/contract/client-presence.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { createMesh } from '../../../../../src/common/rings/mesh.js';
import { type HashKeys, hashKeys } from '../../../../../src/common/topic/hash.js';
import { eventually } from '../../../../support/e2e/deadline.js';
import { cases, sized } from '../../../../support/seed.js';

const DISTINCT = hashKeys(7);
/** These keys put all client ids into one bucket. */
const COLLIDING = new Int32Array(DISTINCT.length);

interface Client {
  readonly tenant: string;
  readonly clientId: string;
  readonly connection: number;
  readonly shard: number;
  state: 'waiting' | 'granted' | 'ending' | 'released';
  wasGranted?: boolean;
  wasEvicted?: boolean;
}

/** The frames from one thread to another. A restart of either replaces it. */
type Ring = Buffer[];

interface Thread {
  readonly ids: StandaloneIds;
  readonly caller: Caller;
  /** The rings that this thread uses. They lead to a dead thread until this one has heard of the restart. */
  readonly links: { readonly to: Ring; readonly from: Ring }[];
}

/** Threads whose frames, turns, releases and news of restarts happen when the test says so. */
class Node {
  readonly clients: Client[] = [];
  frames = 0;
  private readonly shards: number[];
  private readonly keys: HashKeys;
  private readonly memory: SharedArrayBuffer;
  private readonly rings: Ring[][];
  private readonly threads: Thread[];
  private starts = 0;

  constructor(count: number, keys: HashKeys) {
    this.shards = Array.from({ length: count }, (_, shard) => shard);
    this.keys = keys;
    this.memory = clientPresenceMemory(count);
    this.rings = this.shards.map(() => this.shards.map(() => []));
    this.threads = this.shards.map(shard => this.start(shard));
  }

  private start(shard: number): Thread {
    const { shards, keys } = this;
    const links = shards.map(peer => this.linkOf(shard, peer));
    const send = (peer: number, bytes: Uint8Array, start: number, end: number) => {
      this.frames++;
      return links[peer]!.to.push(Buffer.from(bytes.subarray(start, end))) > 0;
    };
    const caller = new Caller({ send, publish: () => undefined, congested: false }, ++this.starts << 16);
    const ids = new StandaloneIds({
      presence: new ClientPresence(this.memory, shard),
      caller,
      links: { shard, shards },
      keys,
      takeOver: connection => this.evicted(this.clients[connection]!),
      isOpen: () => true,
      schedule: () => undefined,
    });
    return { ids, caller, links };
  }

  private linkOf(shard: number, peer: number): Thread['links'][number] {
    return { to: this.rings[shard]![peer]!, from: this.rings[peer]![shard]! };
  }

  private rivalsOf(client: Client): Client[] {
    const { tenant, clientId } = client;
    return this.clients.filter(one => one !== client && one.tenant === tenant && one.clientId === clientId);
  }

  isNewest(client: Client): boolean {
    return this.rivalsOf(client).every(({ connection }) => connection < client.connection);
  }

  private evicted(client: Client): void {
    expect(this.isNewest(client), 'the newest connection of an id is ended').toBe(false);
    expect(client.state).not.toBe('released');
    client.wasEvicted = true;
    client.state = 'ending';
  }

  connect(shard: number, clientId: string, tenant = 'a'): Client {
    const connection = this.clients.length;
    const client: Client = { tenant, clientId, connection, shard, state: 'waiting' };
    this.clients.push(client);
    const onClaimed = (isGranted: boolean) => {
      expect(client.state).toBe('waiting');
      if (!isGranted) return this.evicted(client);
      expect(this.rivalsOf(client).filter(one => one.wasGranted && one.state !== 'released')).toEqual([]);
      client.wasGranted = true;
      client.state = 'granted';
    };
    this.threads[shard]!.ids.claim(client, { onClaimed, onClaimLost: () => expect.unreachable() });
    return client;
  }

  /** Connects a client whose thread stands still between taking its ticket and entering its bucket. */
  connectPreempted(shard: number, clientId: string, meanwhile: () => void): Client {
    const spy = vi.spyOn(ClientPresence.prototype, 'enter');
    spy.mockImplementationOnce(function (this: ClientPresence, bucket) {
      spy.mockRestore();
      meanwhile();
      return this.enter(bucket);
    });
    return this.connect(shard, clientId);
  }

  release(client: Client): void {
    if (client.state === 'waiting' || client.state === 'released') return;
    client.state = 'released';
    this.threads[client.shard]!.ids.release(client);
  }

  /** Lets a thread handle one frame of a peer and end its turn. Returns false if there was no frame. */
  step(shard: number, peer: number): boolean {
    const { ids, caller, links } = this.threads[shard]!;
    const frame = links[peer]!.from.shift();
    if (frame?.[0] === OP.REPLY) caller.onReply(peer, frame, 1, frame.length);
    else if (frame !== undefined) ids.onEvict(peer, frame.readUInt32LE(1), new ByteReader().over(frame, 5));
    ids.turn();
    return frame !== undefined;
  }

  restart(shard: number): void {
    for (const client of this.clients) if (client.shard === shard) client.state = 'released';
    new ClientPresence(this.memory, shard).leaveAll();
    for (const peer of this.shards) [this.rings[shard]![peer], this.rings[peer]![shard]] = [[], []];
    this.threads[shard] = this.start(shard);
  }

  /** Tells a thread of a peer's restart, if there was one. */
  tell(shard: number, peer: number): void {
    const { caller, links } = this.threads[shard]!;
    if (links[peer]!.to === this.rings[shard]![peer]) return;
    links[peer] = this.linkOf(shard, peer);
    caller.peerLost(peer);
  }

  settle(): void {
    for (let isBusy = true; isBusy;) {
      const { frames } = this;
      for (const shard of this.shards)
        for (const peer of this.shards) for (this.tell(shard, peer); this.step(shard, peer););
      const ending = this.clients.filter(({ state }) => state === 'ending');
      for (const client of ending) this.release(client);
      isBusy = ending.length > 0 || this.frames > frames;
    }
  }

  expectEmpty(): void {
    for (const { ids, caller } of this.threads) expect([ids.size, caller.waitingCount]).toEqual([0, 0]);
    const bits = Buffer.from(this.memory, BigInt64Array.BYTES_PER_ELEMENT);
    expect(bits.equals(Buffer.alloc(bits.length)), 'all bits are cleared').toBe(true);
  }
}

describe('the client ids of a standalone node', () => {
  it.each([1, 5, 11])('are granted at once and without a frame if nobody has them (%i threads)', count => {
    const node = new Node(count, DISTINCT);
    for (let at = 0; at < 50; at++) expect(node.connect(at % count, `device-${at}`).state).toBe('granted');
    node.release(node.clients[0]!);
    expect(node.connect(count - 1, 'device-0').state).toBe('granted');
    expect(node.connect(0, 'device-1', 'another tenant').state).toBe('granted');
    expect(node.frames).toBe(0);
  });

  it('are taken over with one request to the thread of the owner', () => {
    const node = new Node(11, DISTINCT);
    const [first, second] = [node.connect(9, 'c'), node.connect(2, 'c')];
    node.step(9, 2);
    expect([first.state, second.state, node.frames]).toEqual(['ending', 'waiting', 1]);
    node.release(first);
    node.step(2, 9);
    expect([second.state, node.frames]).toEqual(['granted', 2]);
  });

  it("are not granted at the news of a thread's death if its successor has them", () => {
    const node = new Node(2, DISTINCT);
    node.connect(1, 'c');
    const older = node.connect(0, 'c');
    node.restart(1);
    const newer = node.connect(1, 'c');
    node.tell(0, 1);
    expect(older.state).toBe('waiting');
    node.settle();
    expect([older.wasEvicted, newer.state]).toEqual([true, 'granted']);
  });

  it('are refused if a newer claim was granted before the older one became visible', () => {
    const node = new Node(2, DISTINCT);
    const older = node.connectPreempted(0, 'c', () => expect(node.connect(1, 'c').state).toBe('granted'));
    node.settle();
    expect([older.wasEvicted, node.clients[1]!.state]).toEqual([true, 'granted']);
  });

  it('have one owner at a time, and the newest in the end, whatever the threads do (property)', async () => {
    const acts = ['connect', 'race', 'step', 'step', 'step', 'step', 'release', 'restart', 'tell'] as const;
    const step = fc.tuple(fc.constantFrom(...acts), fc.nat(2), fc.nat(2));
    const shape = fc.constantFrom([0, 0, 0], [0, 1, 1], [0, 1, 2], [3, 8, 10]);
    const keys = fc.constantFrom(DISTINCT, COLLIDING);
    await fc.assert(
      fc.property(shape, keys, fc.array(step, { maxLength: 60, size: 'max' }), (used, keys, steps) => {
        const node = new Node(used[2] + 1, keys);
        for (const [act, one, other] of steps) {
          const [shard, peer] = [used[one]!, used[other]!];
          const open = node.clients.filter(({ state }) => state === 'granted' || state === 'ending');
          if (act === 'connect') node.connect(shard, 'c', other === 2 ? 'b' : 'a');
          else if (act === 'race' && shard !== peer)
            node.connectPreempted(shard, 'c', () => node.connect(peer, 'c'));
          else if (act === 'step') node.step(shard, peer);
          else if (act === 'tell') node.tell(shard, peer);
          else if (act === 'restart' && other === 0) node.restart(shard);
          else if (open.length > 0) node.release(open[one % open.length]!);
        }
        const newest = node.clients.filter(client => node.isNewest(client) && client.state !== 'released');
        node.settle();
        for (const { state } of newest) expect(state).toBe('granted');
        for (const client of node.clients) node.release(client);
        node.expectEmpty();
      }),
      { numRuns: cases(60) },
    );
  });

  it('have one owner at a time among real threads that die and restart', { tags: 'long' }, async () => {
    const [shards, ids] = [[0, 8, 9], 4];
    const mesh = createMesh(10, 1 << 16);
    const presence = clientPresenceMemory(10);
    // The owner of each id, as its thread's number plus one, and then the number of grants on each thread.
    const words = new Int32Array(new SharedArrayBuffer((ids + 10) * 4));
    const errors: unknown[] = [];
    const start = (shard: number) =>
      new Worker(
        new URL('../../../../support/unit/broker/mqtt/session/standalone-ids-worker.mjs', import.meta.url),
        {
          workerData: { part: mesh.part(shard), presence, words, ids },
        },
      ).on('error', error => errors.push(error));
    const workers = new Map(shards.map(shard => [shard, start(shard)]));
    try {
      for (let round = 0; round < sized(6, 60) && errors.length === 0; round++) {
        const grants = () => shards.map(shard => Atomics.load(words, ids + shard));
        const before = grants();
        await eventually(async () => {
          const least = Math.min(...grants().map((count, at) => count - before[at]!));
          expect(errors.length > 0 || least > 1000).toBe(true);
        });
        const dead = shards[round % shards.length]!;
        await workers.get(dead)!.terminate();
        for (let id = 0; id < ids; id++) Atomics.compareExchange(words, id, dead + 1, 0);
        new ClientPresence(presence, dead).leaveAll();
        mesh.renew(dead);
        for (const [shard, worker] of workers)
          if (shard !== dead) worker.postMessage({ peer: dead, link: mesh.link(shard, dead) });
        workers.set(dead, start(dead));
      }
    } finally {
      await Promise.all([...workers.values()].map(worker => worker.terminate()));
    }
    expect(errors).toEqual([]);
  });
});
