/** Simulates nodes with one real store each and a main thread that only relays, without threads, disks or real time. */

import { expect, vi } from 'vitest';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import type { Env } from '../../../../../src/common/base/env.js';
import { VarintReader, VarintWriter } from '../../../../../src/common/base/varint.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { Message } from '../../../../../src/common/contract/message.js';
import { writeRetain } from '../../../../../src/common/contract/retain.js';
import { hashKeys } from '../../../../../src/common/topic/hash.js';
import {
  type AttemptResponse,
  readResponse,
  writeAttempt,
} from '../../../../../src/storage/kv/client/attempt-codec.js';
import { CALL_KIND } from '../../../../../src/storage/kv/client/client.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { SERVICE, TENANT_SERVICES } from '../../../../../src/storage/kv/keys.js';
import { wholeService } from '../../../../../src/storage/kv/kv.js';
import {
  decodeMapResponse,
  encodeGet,
  encodePut,
  type MapResponse,
} from '../../../../../src/storage/kv/map/map-codec.js';
import { NO_RINGS } from '../../../../../src/storage/kv/propose/write-barrier.js';
import type { Replica } from '../../../../../src/storage/kv/replicated/replica.js';
import { StoreDriver } from '../../../../../src/storage/store/io/driver.js';
import { KvThread } from '../../../../../src/storage/store/relay/store-side.js';
import { StoreRanges } from '../../../../../src/storage/store/store.js';
import { InlineMesh } from '../../common/rings/inline-mesh.js';

const MAIN = 0;
const STORE = 1;
const STEP_MS = 10;

/** A frame that main has received, other than Raft frames and map entries. */
export interface Heard {
  readonly op: number;
  readonly caller: number;
  readonly body: Buffer;
}

export interface NodeOptions {
  readonly engine?: MemoryEngine;
  /** True for a node without a cluster. */
  readonly isLone?: boolean;
  readonly ringBytes?: number;
}

const SERVICES = [SERVICE.MAP, ...TENANT_SERVICES];
const NO_PEERS = { peers: () => [], request: () => undefined, respond: () => undefined };
const NO_LOG = { debug() {}, info() {}, warn() {}, error() {} };
const TICK_MS = 100;

let seed = 1;
const env: Env = {
  clock: { wallMs: () => Date.now(), monotonicMs: () => Date.now() },
  random: { u32: () => (seed = (Math.imul(seed, 1_664_525) + 1_013_904_223) >>> 0) },
  log: NO_LOG,
};

export class ThreadNode {
  readonly mesh: InlineMesh;
  readonly kv: KvThread;
  readonly host: StoreDriver;
  readonly ranges: StoreRanges;
  readonly heard: Heard[] = [];
  /** Keys of the shared map that it has changed. */
  readonly published = new Map<string, Buffer | undefined>();
  /** Frames for other stores, by their number. */
  readonly frames: { readonly to: number; readonly bytes: Buffer }[] = [];
  readonly failures: unknown[] = [];
  storeId = 0;
  /** The services that the store announced in KV_OPEN. */
  services: readonly number[] | undefined;
  /** Main stops reading its ring. */
  isDeaf = false;
  /** The number of turns that the store has requested on its own. */
  wanted = 0;
  private callId = 0;
  private sinceTickMs = 0;

  constructor(name: string, { engine = new MemoryEngine(), isLone = false, ringBytes }: NodeOptions = {}) {
    this.mesh = new InlineMesh(2, {
      ...(ringBytes === undefined ? {} : { ringBytes }),
      holdCongested: true,
      handlerOf: shard => (_peer, bytes, start, end) => {
        if (shard === MAIN) this.atMain(new ByteReader(Buffer.from(bytes.subarray(start, end))));
        else this.atStore(bytes, start, end);
      },
      onTurn: shard => shard === STORE && this.endTurn(),
    });
    const end = this.mesh.mesh(STORE);
    end.onDrained = () => {
      this.kv.drained();
      this.mesh.schedule(STORE);
    };
    this.kv = new KvThread({
      send: (bytes, start, stop) => void end.send(MAIN, bytes, start, stop),
      get congested() {
        return end.port(MAIN)!.congested;
      },
      get depthBytes() {
        return end.port(MAIN)!.depthBytes;
      },
      schedule: () => this.want(),
    });
    this.ranges = new StoreRanges({
      engine,
      env,
      isLone,
      rings: NO_RINGS,
      mqttPeers: [MAIN],
      matchPeer: MAIN,
      hashKeys: hashKeys(1),
      nowMs: () => Date.now(),
      limits: {
        inbox: { queueMessagesMax: 1000, queueBytesMax: 2 ** 20, queueDropPolicy: 'newest' },
        retain: { messagesMax: 1000, bytesMax: 2 ** 30 },
      },
      send: (peer, bytes, start, stop) => end.send(peer, bytes, start, stop),
      congested: () => end.port(MAIN)!.congested,
      sendFrame: this.kv.frame,
      writeBarrierWire: NO_PEERS,
      flush: () => undefined,
      isGone: store => this.host.statuses.isGone(store),
    });
    const services = isLone ? [] : SERVICES;
    this.host = new StoreDriver({
      store: this.ranges.raft,
      attempts: this.ranges.attempts,
      env,
      name: `apply-0@${name}`,
      cores: 1,
      services: services.map(wholeService),
      publish: this.kv.publish,
      turnSoon: () => this.want(),
      failed: error => this.failures.push(error),
    });
    this.kv.open(this.host, services);
    this.pump();
  }

  private want(): void {
    this.wanted++;
    this.mesh.schedule(STORE);
  }

  private endTurn(): void {
    this.ranges.turn();
    this.kv.turned();
    if (this.ranges.pending) this.mesh.schedule(STORE);
  }

  /** Runs the store thread's periodic work, apart from the driver's own timers. */
  passed(ms: number): void {
    this.sinceTickMs += ms;
    if (this.sinceTickMs < TICK_MS) return;
    this.sinceTickMs = 0;
    this.ranges.tick();
    if (this.ranges.hasPendingProposals) this.mesh.schedule(STORE);
  }

  private atStore(bytes: Buffer, start: number, end: number): void {
    if (KvThread.owns(bytes[start]!)) this.kv.onFrame(new ByteReader(bytes, start, end));
    else this.ranges.handle(MAIN, bytes, start, end);
  }

  private atMain(reader: ByteReader): void {
    const op = reader.u8();
    const callId = reader.u32();
    if (op === OP.KV_OPEN) {
      this.storeId = reader.f64();
      this.services = [...reader.raw(reader.u8())];
    } else if (op === OP.KV_FRAME)
      this.frames.push({ to: reader.f64(), bytes: Buffer.from(reader.raw(reader.remaining)) });
    else if (op === OP.KV_PUBLISH) {
      for (let left = reader.u32(); left > 0; left--) {
        const key = reader.text();
        const isThere = reader.u8() === 1;
        const bytes = Buffer.from(reader.blob());
        this.published.set(key, isThere ? bytes : undefined);
      }
    } else if (op !== OP.ROUTES_STORED && op !== OP.ROUTES_RANGE) {
      const caller = op === OP.REPLY ? callId : reader.u32();
      this.heard.push({ op, caller, body: Buffer.from(reader.raw(reader.remaining)) });
    }
  }

  /** Does all work that needs no time to pass. */
  pump(): void {
    if (!this.isDeaf) {
      this.mesh.pump();
      return;
    }
    // Only the store thread takes turns.
    for (let turn = 0; turn < 100 && (this.mesh.turn(STORE) > 0 || this.ranges.pending); turn++);
  }

  /** Sends a frame from main. */
  tell(op: number, fill: (writer: ByteWriter) => void, callId = 0): void {
    const writer = new ByteWriter().u8(op).u32(callId);
    fill(writer);
    this.mesh.mesh(MAIN).send(STORE, writer.bytes, 0, writer.length);
    this.mesh.mesh(MAIN).flush();
    this.mesh.schedule(STORE);
  }

  standing(isSettled: boolean, hosts: readonly number[], self = hosts[0]!): void {
    this.tell(OP.KV_CLUSTER_VIEW, writer => {
      writer
        .u8(isSettled ? 1 : 0)
        .f64(self)
        .u32(hosts.length);
      for (const host of hosts) writer.f64(host);
      writer.u8(0);
    });
  }

  /** Sets a retained message and returns the call id. */
  set(topic: string): number {
    const message = new Message();
    message.topic = Buffer.from(topic);
    message.payload = Buffer.from('x');
    message.retain = true;
    const callId = ++this.callId;
    this.tell(OP.RETAIN_SET, writer => writeRetain(writer, 'acme', message), callId);
    this.pump();
    return callId;
  }

  /** Returns the status of a call's reply, or undefined if there is no reply yet. */
  statusOf(callId: number): number | undefined {
    return this.of(OP.REPLY, callId)[0]?.[0];
  }

  /** The body of the reply; undefined if there is none yet. */
  ask(op: number, fill: (writer: ByteWriter) => void): Buffer | undefined {
    const callId = ++this.callId;
    this.tell(op, fill, callId);
    this.pump();
    return this.of(OP.REPLY, callId)[0];
  }

  /** The replica of the shared map. */
  get shared(): Replica | undefined {
    return [...this.ranges.raft.replicas].find(({ descriptor }) => descriptor?.service === SERVICE.MAP);
  }

  /** Returns the bodies of the frames with one op code that main has received for one caller. */
  of(op: number, caller: number): Buffer[] {
    return this.heard.filter(one => one.op === op && one.caller === caller).map(({ body }) => body);
  }

  answers(caller: number): AttemptResponse[] {
    return this.of(OP.KV_RESPONSES, caller).flatMap(body => {
      const reader = new VarintReader(body);
      const out: AttemptResponse[] = [];
      while (reader.remaining > 0) out.push(readResponse(reader)!);
      return out;
    });
  }

  close(): void {
    this.kv.close();
    this.mesh.close();
  }
}

/** Some nodes, their network, and time. */
export class ThreadWorld {
  readonly nodes: ThreadNode[] = [];
  private readonly map = new Map<string, Buffer>();
  /** Indices of nodes that hear nobody and are heard by nobody. */
  readonly cut = new Set<number>();
  private sequence = 0;

  constructor(count: number, options: NodeOptions = {}) {
    for (let at = 0; at < count; at++) this.nodes.push(new ThreadNode(`n${at}`, options));
  }

  /** Hosts are 101, 102 … */
  meet(isSettled = true): void {
    const hosts = this.nodes.map((_, at) => 101 + at);
    for (const [at, node] of this.nodes.entries()) node.standing(isSettled, hosts, hosts[at]!);
  }

  /** Time passes, and everything is done that falls due. */
  run(ms: number): void {
    for (let passed = 0; passed < ms; passed += STEP_MS) {
      vi.advanceTimersByTime(STEP_MS);
      for (const node of this.nodes) node.passed(STEP_MS);
      this.settle();
    }
  }

  until(isSo: () => boolean, withinMs = 60_000): void {
    for (let passed = 0; passed < withinMs && !isSo(); passed += STEP_MS) this.run(STEP_MS);
    expect(isSo()).toBe(true);
  }

  settle(): void {
    for (let round = 0, moved = true; moved && round < 1000; round++) {
      for (const node of this.nodes) node.pump();
      moved = this.carry();
    }
  }

  private carry(): boolean {
    let moved = false;
    for (const [from, node] of this.nodes.entries()) {
      for (const { to, bytes } of node.frames.splice(0)) {
        const at = this.nodes.findIndex(({ storeId }) => storeId === to);
        if (at < 0 || this.cut.has(from) || this.cut.has(at)) continue;
        moved = true;
        this.nodes[at]!.tell(OP.KV_FRAME, writer => writer.raw(bytes));
      }
      for (const [key, bytes] of node.published) {
        node.published.delete(key);
        moved = true;
        if (bytes === undefined) this.map.delete(key);
        else this.map.set(key, bytes);
        for (const other of this.nodes) sendMapChange(other, key, bytes);
      }
    }
    return moved;
  }

  get leader(): ThreadNode | undefined {
    return this.nodes.find(({ shared }) => shared?.isLeader === true);
  }

  /** Forms the cluster, and waits until all ranges exist with the given number of voters. */
  form(voters: number): ThreadNode {
    this.meet();
    this.until(() => this.leader?.shared?.raft.configuration.voters.length === voters);
    const ranges = () => this.nodes.flatMap(node => [...node.ranges.raft.replicas]);
    this.until(() => {
      const formed = ranges().filter(({ descriptor }) => descriptor?.changing === false);
      return formed.length === SERVICES.length * this.nodes.length;
    });
    return this.leader!;
  }

  put(node: ThreadNode, caller: number, key: string, value: string): number {
    const body = encodePut({ key, value: Buffer.from(value), nowMs: 1 });
    return this.attempt(node, caller, CALL_KIND.MUTATE, body);
  }

  get(node: ThreadNode, caller: number, key: string): number {
    return this.attempt(node, caller, CALL_KIND.QUERY, encodeGet(key));
  }

  /** Sends an attempt and returns its sequence number. */
  attempt(node: ThreadNode, caller: number, callKind: number, body: Uint8Array, range?: number): number {
    const { rangeId, descriptor } = (this.leader ?? node).shared ?? { rangeId: 1, descriptor: undefined };
    const sequence = ++this.sequence;
    const writer = new VarintWriter(64).number(1000 + caller);
    const attempt = { range: range ?? rangeId, epoch: descriptor?.epoch ?? 1, callKind, body };
    writeAttempt(writer, { ...attempt, session: 1000 + caller, sequence, lowest: sequence });
    node.tell(OP.KV_CALL, frame => frame.u32(caller).raw(writer.view()));
    return sequence;
  }

  close(): void {
    for (const node of this.nodes) node.close();
  }
}

function sendMapChange(node: ThreadNode, key: string, bytes: Buffer | undefined): void {
  node.tell(OP.KV_MAP_CHANGED, writer =>
    writer
      .u32(1)
      .text(key)
      .u8(bytes === undefined ? 0 : 1)
      .blob(bytes ?? Buffer.alloc(0)),
  );
}

export function mapAnswer(node: ThreadNode, caller: number, sequence: number): MapResponse | undefined {
  const answer = node.answers(caller).find(one => one.sequence === sequence);
  return answer && decodeMapResponse(answer.output);
}
