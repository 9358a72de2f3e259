import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { MessageChannel, type MessagePort } from 'node:worker_threads';
import { afterAll, describe, expect, it } from 'vitest';
import { defaultConfig } from '../../../../../src/broker/config/config.js';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { originOf } from '../../../../../src/common/base/io/steady-clock.js';
import { COMMITS, CounterBlock } from '../../../../../src/common/base/metrics.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { readAttached, writeAttach, writeAttachment } from '../../../../../src/common/contract/inbox.js';
import { Message } from '../../../../../src/common/contract/message.js';
import { readPageCount, writeLookup, writeRetain } from '../../../../../src/common/contract/retain.js';
import { type HostRoute, readMatched, STORE_HOST } from '../../../../../src/common/contract/routes.js';
import { writeSubscriptions } from '../../../../../src/common/contract/subscription.js';
import { AsyncBell } from '../../../../../src/common/rings/io/async-bell.js';
import { TurnLoop } from '../../../../../src/common/rings/io/loop.js';
import { createMesh, Mesh } from '../../../../../src/common/rings/mesh.js';
import { runMatchWorker } from '../../../../../src/program/node/threads/match-worker.js';
import type { StoreReport, StoreWorkerInput } from '../../../../../src/program/node/threads/store-control.js';
import { runStoreWorker } from '../../../../../src/program/node/threads/store-worker.js';
import { decodeResponse, encodeOrder } from '../../../../../src/storage/kv/balance/order-codec.js';
import { decodeStore, storeKey } from '../../../../../src/storage/kv/balance/status-codec.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { LmdbEngine } from '../../../../../src/storage/kv/io/lmdb-engine.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { MapCoprocessor } from '../../../../../src/storage/kv/map/map.js';
import { encodePut } from '../../../../../src/storage/kv/map/map-codec.js';
import { DEADLINE_MS } from '../../../../support/e2e/deadline.js';
import { lacksProc } from '../../../../support/requirements.js';
import { Cluster } from '../../../../support/unit/storage/kv/replicated/cluster.js';

const root = mkdtempSync(join(tmpdir(), 'shoal-worker-'));
afterAll(() => rmSync(root, { recursive: true, force: true }));

const TENANT = 'acme';
const MATCH = 1;
const APPLY = 2;

/** As the node starts one, which is alone. */
function inputOf(
  role: 'match' | 'apply',
  dataDir: string,
  more: Pick<StoreWorkerInput, 'port' | 'part'> & Partial<StoreWorkerInput>,
): StoreWorkerInput {
  const config = defaultConfig();
  config.node.dataDir = dataDir;
  config.node.name = 'node-a';
  return {
    config,
    role,
    index: 0,
    mqttPeers: [0],
    matchPeer: MATCH,
    storePeers: [APPLY],
    hasWork: true,
    hashSeed: 1,
    cpu: -1,
    metrics: new CounterBlock().memory,
    origin: originOf(Date.now()),
    ...more,
  };
}

/** The match worker, the store worker and one mqtt thread's end of the mesh, all in this thread but as in separate ones. */
class Node {
  readonly counters = [new CounterBlock(), new CounterBlock()];
  private readonly memory = createMesh(3, 1 << 16);
  private readonly mesh: Mesh;
  private readonly loop: TurnLoop;
  private readonly ports: MessagePort[] = [];
  private readonly runs: Promise<void>[] = [];
  private readonly waiting = new Map<number, (body: ByteReader) => void>();
  /** Frames of store threads that are no replies. */
  readonly told: { readonly peer: number; readonly op: number; readonly body: ByteReader }[] = [];
  private callId = 0;

  constructor(dataDir: string) {
    const part = this.memory.part(0);
    this.mesh = new Mesh(part, new AsyncBell(part), (peer, bytes, start, end) => {
      const body = new ByteReader(Buffer.from(bytes.subarray(start, end)));
      const op = body.u8();
      const callId = body.u32();
      if (op === OP.REPLY) this.waiting.get(callId)?.(body);
      else this.told.push({ peer, op, body });
    });
    this.loop = new TurnLoop(this.mesh, () => undefined);
    for (const [i, role] of (['match', 'apply'] as const).entries()) {
      const { port1, port2 } = new MessageChannel();
      this.ports.push(port1);
      const input = inputOf(role, dataDir, {
        port: port2,
        part: this.memory.part(1 + i),
        metrics: this.counters[i]!.memory,
      });
      this.runs.push(role === 'match' ? runMatchWorker(input) : runStoreWorker(input));
    }
  }

  ask(peer: number, op: number, fill: (writer: ByteWriter) => void): Promise<ByteReader> {
    const callId = ++this.callId;
    const writer = new ByteWriter().u8(op).u32(callId);
    fill(writer);
    this.mesh.send(peer, writer.bytes, 0, writer.length);
    this.loop.schedule();
    return new Promise(resolve => this.waiting.set(callId, resolve));
  }

  tell(peer: number, op: number, fill: (writer: ByteWriter) => void): void {
    const writer = new ByteWriter().u8(op).u32(0);
    fill(writer);
    this.mesh.send(peer, writer.bytes, 0, writer.length);
    this.loop.schedule();
  }

  /** The next frame of that kind from `peer`, which is there or comes. */
  async next(peer: number, op: number): Promise<ByteReader> {
    for (;;) {
      const at = this.told.findIndex(told => told.peer === peer && told.op === op);
      if (at >= 0) return this.told.splice(at, 1)[0]!.body;
      await new Promise(resolve => setTimeout(resolve, 5));
    }
  }

  async stop(): Promise<void> {
    for (const port of this.ports) port.postMessage({ kind: 'stop' });
    await Promise.all(this.runs);
    for (const port of this.ports) port.close();
    this.loop.close();
    this.mesh.close();
  }
}

/** A store's data as a thread leaves it that ends while a state of a shared range is put in place. */
async function leaveHalfPlaced(dataDir: string): Promise<void> {
  mkdirSync(dataDir);
  const engine = new LmdbEngine({ path: join(dataDir, 'ranges'), durability: 'flush' });
  const cluster = new Cluster({
    engines: index => (index === 2 ? engine : new MemoryEngine()),
    service: { id: SERVICE.MAP, coprocessor: range => new MapCoprocessor(range) },
    store: { limits: { logBytesMax: 600, tailBytesMax: 100 }, snapshots: { chunkBytesMax: 200 } },
  });
  const put = (key: string) => cluster.command(5, encodePut({ key, value: Buffer.alloc(100), nowMs: 1 }));
  cluster.found(5);
  put('first');
  cluster.run(1000);
  cluster.cut(2);
  for (let i = 0; i < 40; i++) put(`key ${i}`);
  cluster.cuts.clear();
  cluster.filter = from => {
    if (from === 2 && cluster.hosts[2]!.store.replica(5)?.install?.isCommitted === true)
      throw new Error('ends');
    return true;
  };
  expect(() => cluster.run(60_000)).toThrow('ends');
  await engine.close();
}

function retained(topic: string, payload: string): Message {
  const message = new Message();
  message.topic = Buffer.from(topic);
  message.payload = Buffer.from(payload);
  message.retain = true;
  return message;
}

describe('store workers', () => {
  it('resume an interrupted snapshot install at the start, and send its frames', {
    tags: 'long',
  }, async () => {
    await leaveHalfPlaced(join(root, 'half-placed'));
    const node = new Node(join(root, 'half-placed'));
    await node.next(APPLY, OP.KV_FRAME);
    await node.next(APPLY, OP.KV_OPEN);
    await node.stop();
  });

  it('serve over the mesh, and find everything again after a stop', async () => {
    const session = { tenant: TENANT, clientId: 'c', cleanStart: false, expirySeconds: 3600, hasWill: false };
    const attach = async (to: Node) => {
      const answer = await to.ask(APPLY, OP.INBOX_ATTACH, writer =>
        writeAttach(writer, { ...session, nowMs: Date.now() }),
      );
      expect(answer.u8()).toBe(STATUS.OK);
      return readAttached(answer);
    };
    const storedFor = async (to: Node, topic: string): Promise<readonly HostRoute[]> => {
      const matched = await to.ask(MATCH, OP.ROUTES_MATCH, writer => writer.text(TENANT).text(topic));
      expect(matched.u8()).toBe(STATUS.OK);
      const { routes, hosts } = readMatched(matched);
      expect(routes).toEqual([]);
      return hosts;
    };

    const node = new Node(join(root, 'a'));
    const attached = await attach(node);
    expect(attached.sessionPresent).toBe(false);
    const subscription = { filter: 'a/#', options: 1, subscriptionId: 0 };
    const subscribed = await node.ask(APPLY, OP.INBOX_SUBSCRIBE, writer =>
      writeSubscriptions(writeAttachment(writer, attached.attachment), [subscription]),
    );
    expect(subscribed.u8()).toBe(STATUS.OK);
    const set = await node.ask(APPLY, OP.RETAIN_SET, writer =>
      writeRetain(writer, TENANT, retained('a/b', 'x'.repeat(200_000))),
    );
    expect(set.u8()).toBe(STATUS.OK);
    expect(node.counters[1]!.values[COMMITS]).toBeGreaterThan(0);
    await node.stop();

    const again = new Node(join(root, 'a'));
    const back = await attach(again);
    expect(back).toMatchObject({ sessionPresent: true, subscriptions: [subscription] });
    expect(back.attachment).toBeGreaterThan(attached.attachment);
    await expect.poll(() => storedFor(again, 'other'), { timeout: DEADLINE_MS }).toEqual([]);
    expect(await storedFor(again, 'a/b')).toMatchObject([{ host: STORE_HOST }]);
    const look = { tenant: TENANT, nowMs: Date.now(), messagesMax: 10, bytesMax: 1 << 20 };
    const found = await again.ask(APPLY, OP.RETAIN_LOOKUP, writer =>
      writeLookup(writer, { ...look, cursor: new Uint8Array() }, ['#']),
    );
    // One filter, which has one message.
    expect([found.u8(), readPageCount(found)]).toEqual([STATUS.OK, 1]);
    expect([found.u8(), readPageCount(found)]).toEqual([STATUS.OK, 1]);
    await again.stop();
  });

  it('run a store that reports to the main thread and obeys its orders', async () => {
    const node = new Node(join(root, 'kv'));
    const opened = await node.next(APPLY, OP.KV_OPEN);
    const store = opened.f64();
    // It is in no cluster, so it takes ranges of no service.
    expect(opened.u8()).toBe(0);
    node.tell(APPLY, OP.KV_CLUSTER_VIEW, writer => writer.u8(0).f64(1).u32(1).f64(1).u8(0));
    const published = await node.next(APPLY, OP.KV_PUBLISH);
    // Itself, its sessions and its retained messages.
    expect(published.u32()).toBe(3);
    expect([published.text(), published.u8()]).toEqual([storeKey(store), 1]);
    const told = decodeStore(Buffer.from(published.blob()));
    expect(told).toMatchObject({ name: 'apply-0@node-a', host: 1, services: [] });
    const answer = await node.ask(APPLY, OP.KV_STEER, writer =>
      writer.raw(encodeOrder({ kind: 'stopping' })),
    );
    expect(answer.u8()).toBe(STATUS.OK);
    expect(decodeResponse(answer.raw(answer.remaining))).toEqual({ kind: 'done' });
    await node.stop();
  });

  it('rejects when its database cannot be opened', async () => {
    const { port1, port2 } = new MessageChannel();
    const run = runStoreWorker(
      inputOf('apply', import.meta.filename, { port: port2, part: createMesh(3).part(APPLY) }),
    );
    await expect(run).rejects.toMatchObject({ code: 'SHOAL_DATA_DIR_UNUSABLE' });
    port1.close();
    port2.close();
  });

  it.skipIf(lacksProc())('lets go of its database when the store cannot be opened from it', async () => {
    const dataDir = join(root, 'torn');
    const path = join(dataDir, 'ranges');
    await new Node(dataDir).stop();
    const engine = new LmdbEngine({ path, durability: 'flush' });
    const keys: Uint8Array[] = [];
    engine.scan(Uint8Array.of(1), Uint8Array.of(255), key => {
      keys.push(Buffer.from(key));
      return true;
    });
    engine.write(
      writer => {
        for (const key of keys) writer.put(key, Uint8Array.of(255));
      },
      () => undefined,
    );
    await engine.close();
    const isOpen = () => readFileSync('/proc/self/maps', 'latin1').includes(path);
    const { port1, port2 } = new MessageChannel();
    const run = runStoreWorker(inputOf('apply', dataDir, { port: port2, part: createMesh(3).part(APPLY) }));
    await expect(run).rejects.toThrow();
    expect(isOpen()).toBe(false);
    port1.close();
  });

  it('stays idle where it has no range, and says so', async () => {
    const { port1, port2 } = new MessageChannel();
    const reports: StoreReport[] = [];
    port1.on('message', (report: StoreReport) => reports.push(report));
    const part = createMesh(3).part(MATCH);
    const run = runStoreWorker(inputOf('apply', root, { index: 1, hasWork: false, port: port2, part }));
    port1.postMessage({ kind: 'stop' });
    await run;
    expect(reports).toContainEqual({
      kind: 'log',
      level: 'warn',
      fields: { 'threads.apply': 'auto' },
      message: 'only the first apply thread has work; the others stay idle',
    });
    port1.close();
  });
});
