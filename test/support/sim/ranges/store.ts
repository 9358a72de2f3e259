import type { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import type { Env } from '../../../../src/common/base/env.js';
import { isEstablished } from '../../../../src/storage/kv/balance/bootstrap.js';
import { decodeReplica, statusKey } from '../../../../src/storage/kv/balance/status-codec.js';
import { StoreManager } from '../../../../src/storage/kv/balance/store-manager.js';
import { Attempts } from '../../../../src/storage/kv/client/attempts.js';
import type { Attempt } from '../../../../src/storage/kv/client/client.js';
import type { KvReader, KvWriter, SnapshotEngine } from '../../../../src/storage/kv/engine/engine.js';
import { type Boundary, type Coprocessor, overlap, wholeService } from '../../../../src/storage/kv/kv.js';
import { OUTCOME } from '../../../../src/storage/kv/replicated/commands.js';
import { RaftStore } from '../../../../src/storage/kv/replicated/raft-store.js';
import { RANGE_VERSION } from '../../../../src/storage/kv/replicated/records.js';
import type { RangeSink, Replica } from '../../../../src/storage/kv/replicated/replica.js';
import { lend } from '../../unit/storage/kv/lend.js';
import { OPERATION } from '../linearizability.js';
import type { Process, SimNode } from '../node.js';
import type { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import { RangeDisk } from './disk.js';
import { Gossip, type Parcel } from './gossip.js';
import { LEDGER, LedgerRange, LedgerWriter, WHOLE_LEDGER } from './ledger.js';
import type { RangeWorld } from './world.js';

/** The first byte of every register's key. */
export const SERVICE = 0x72;
export const WHOLE: Boundary = { start: Uint8Array.of(SERVICE), end: Uint8Array.of(SERVICE + 1) };
const MANAGER_MS = 500;
const TICK_MS = 100;
/** The longest time between two writes to the ledger. */
const LEDGER_MS_MAX = 200;

export function registerKey(register: number, service = SERVICE): Uint8Array {
  return Uint8Array.of(service, register >>> 8, register & 255);
}

/** Encodes a client's operation on a register. */
export function encodeOperation(kind: number, register: number, value: number, expected: number): Uint8Array {
  const bytes = Buffer.alloc(19);
  bytes[0] = kind;
  bytes.writeUInt16BE(register, 1);
  bytes.writeDoubleLE(value, 3);
  bytes.writeDoubleLE(expected, 11);
  return bytes;
}

/** A coprocessor with one key for each register. It answers with the register's previous value. */
class Registers implements Coprocessor {
  readonly store: RangeStoreNode;
  boundary: Boundary = WHOLE;

  constructor(store: RangeStoreNode) {
    this.store = store;
  }

  query(input: ByteReader, reader: KvReader, output: ByteWriter): void {
    const bytes = Buffer.from(input.raw(input.remaining));
    output.f64(registerAt(reader, registerKey(bytes.readUInt16BE(1), this.store.world.service)));
  }

  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const bytes = Buffer.from(input.raw(input.remaining));
    const key = registerKey(bytes.readUInt16BE(1), this.store.world.service);
    const { start, end } = this.boundary;
    if (Buffer.compare(key, start) < 0 || Buffer.compare(key, end) >= 0)
      fail('a command is applied outside of its range');
    const former = registerAt(writer, key);
    output.f64(former);
    this.store.commands++;
    if (bytes[0] === OPERATION.SWAP && former !== bytes.readDoubleLE(11)) return;
    writer.put(key, bytes.subarray(3, 11));
  }

  finish(): void {}

  reset(boundary: Boundary): void {
    this.boundary = boundary;
  }
}

function registerAt(reader: KvReader, key: Uint8Array): number {
  const value = reader.get(key);
  return value === undefined ? 0 : Buffer.from(value).readDoubleLE(0);
}

/** A store's process with all its components, and its disk. */
export class RangeStoreNode implements Process {
  readonly world: RangeWorld;
  readonly node: SimNode;
  disk: RangeDisk;
  readonly random: SeededRandom;
  store!: RaftStore;
  manager!: StoreManager;
  gossip!: Gossip;
  /** The commands that the store has applied to registers. */
  commands = 0;
  /** Undefined while the store is opened. */
  #writer: LedgerWriter | undefined;
  #attempts!: Attempts;
  #engine!: SnapshotEngine;
  #nextTickMs = 0;
  #nextManagerMs = 0;
  #nextLedgerMs = 0;
  /** True if a range has changed since the last check. */
  #isChanged = false;
  readonly #registers = new Map<number, Registers>();

  constructor(world: RangeWorld, node: SimNode) {
    this.world = world;
    this.node = node;
    this.random = world.random.fork(node.label);
    this.disk = new RangeDisk(world.time, this.random.fork('disk'));
  }

  get engine(): SnapshotEngine {
    return this.#engine;
  }

  start(): void {
    const { world, node, random } = this;
    const env: Env = {
      clock: { wallMs: () => node.clock.wallMs(), monotonicMs: () => node.clock.monotonicMs() },
      random: random.fork(`life ${node.incarnation + 1}`),
      log: { debug() {}, info() {}, warn() {}, error() {} },
    };
    const incarnation = node.incarnation + 1;
    this.#engine = this.disk.open(tell => {
      if (node.incarnation !== incarnation || !node.isUp) return;
      tell();
      this.#turn();
    });
    this.#registers.clear();
    this.#writer = undefined;
    const mode = world.settings.timing.clockDriftMax === undefined ? 'index' : 'lease';
    this.#attempts = new Attempts(env.clock, mode);
    const { timing, limits, snapshots } = world.settings;
    const { full } = this.disk;
    // A real process that starts on a full disk exits and is restarted, so the model frees the disk first.
    this.disk.full = 0;
    this.store = new RaftStore({
      engine: this.#engine,
      env,
      sink: this.#sink,
      timing,
      limits,
      snapshots,
      coprocessors: (service, id) => this.#coprocessorOf(service, id),
      send: (to, frame) => this.#sendFrame(to, frame.slice()),
    });
    this.disk.full = full;
    if (world.settings.hasTightDisks && node.index % 2 === 0) this.store.othersSlackBytes = 2 ** 40;
    this.#writer = new LedgerWriter(node.label, this.store, world.ledger, random, env.clock);
    this.#attempts.serve(this.store, {
      outcome: (session, sequence, outcome) => this.manager?.outcome(session, sequence, outcome),
      changed: () => {
        this.#isChanged = true;
        this.#nextManagerMs = Math.min(this.#nextManagerMs, env.clock.monotonicMs() + 20);
      },
    });
    world.named(this.store.id, node);
    this.gossip = new Gossip(env.random, incarnation, node.index);
    const { bootstrapped } = this.disk;
    this.manager = new StoreManager({
      store: this.store,
      env,
      status: {
        host: this.gossip.host,
        name: node.label,
        cores: 4,
        node: 0,
        thread: 0,
        zone: world.settings.sessions?.zones ? `z${node.index % world.settings.sessions.zones}` : '',
        draining: false,
        isFull: false,
        services: [world.service, LEDGER],
        version: RANGE_VERSION,
      },
      get services() {
        return [wholeService(world.service), WHOLE_LEDGER].filter(
          ({ start }) => !bootstrapped.has(start[0]!),
        );
      },
      loadOf: range => this.#loadOf(range),
      publish: changes => {
        for (const { key, bytes } of changes) this.gossip.put(key, bytes);
      },
    });
    this.manager.rules = world.settings.rules;
    this.manager.isSettled = true;
    this.gossip.onEntry = (key, bytes) => {
      this.#noteBootstrapped(key, bytes);
      this.manager.statuses.applyEntry(key, bytes);
    };
    this.#nextTickMs = env.clock.monotonicMs() + random.between(0, TICK_MS);
    this.#nextManagerMs = this.#nextLedgerMs = this.#nextTickMs;
    node.start(this);
    world.note(node.label, 'starts');
    this.#turn();
  }

  /** A service that was ever seen established is never bootstrapped again, as in store/relay/bootstrap-marker.ts. */
  #noteBootstrapped(key: string, bytes: Uint8Array | undefined): void {
    const isReplica = bytes !== undefined && (statusKey(key)?.range ?? 0) !== 0;
    const account = isReplica ? decodeReplica(bytes) : undefined;
    if (account !== undefined && isEstablished(account))
      this.disk.bootstrapped.add(account.boundary.start[0]!);
  }

  get replicas(): readonly Replica[] {
    return [...this.store.replicas];
  }

  get ledger(): LedgerWriter {
    return this.#writer!;
  }

  readonly #sink: RangeSink = {
    outcome: (range, session, sequence, outcome, bytes, start, end) => {
      if (session === this.#writer?.queue.session)
        this.ledger.queue.outcome(sequence, outcome, bytes, start, end);
      else this.#attempts.outcome(range, session, sequence, outcome, bytes, start, end);
    },
    readable: (range, context) => this.#attempts.readable(range, context),
    readRefused: (range, context, reason) => this.#attempts.readRefused(range, context, reason),
    changed: () => {
      this.#writer?.queue.changed();
      this.#attempts.changed();
    },
  };

  #coprocessorOf(service: number, range: number): Coprocessor {
    const isSoleVoter = () => this.replicas.some(one => one.rangeId === range && one.raft.isSoleVoter);
    if (service === LEDGER) return new LedgerRange(this.world.ledger, this.node.label, isSoleVoter);
    const registers = new Registers(this);
    this.#registers.set(range, registers);
    return registers;
  }

  #sendFrame(store: number, frame: Uint8Array): void {
    const to = this.world.nodeOf(store);
    if (to !== undefined) this.#post(to, { kind: 'frame', from: this.store.id, bytes: frame }, frame.length);
  }

  /** Discards the disk for good, so that the next process starts as a new store. */
  replaceDisk(): void {
    this.disk = new RangeDisk(this.world.time, this.random.fork(`disk ${this.node.incarnation}`));
  }

  crash(): void {
    if (!this.node.isUp) return;
    this.node.kill();
    this.disk.crash();
    this.world.note(this.node.label, 'crashes');
  }

  receive(payload: unknown): void {
    const parcel = payload as Parcel;
    if (parcel.kind === 'frame') lend(parcel.bytes, bytes => this.store.step(parcel.from, bytes));
    else if (parcel.kind === 'gossip') this.gossip.hear(parcel.entries);
    else if (parcel.kind === 'attempt' && !parcel.hasCome) {
      parcel.hasCome = true;
      this.#attempt(parcel.attempt, parcel.client);
    }
    this.#turn();
  }

  #attempt(attempt: Attempt, client: SimNode): void {
    this.#attempts.attempt(attempt, {
      respond: answer => {
        if (answer.outcome === OUTCOME.DONE || answer.outcome === OUTCOME.DONE_BEFORE)
          this.world.serves(attempt, this.node.label);
        const output = new Uint8Array(answer.output);
        this.#post(client, { kind: 'answer', store: this.store.id, answer: { ...answer, output } }, 60);
      },
    });
  }

  #post(to: SimNode, parcel: Parcel, bytes: number): void {
    this.world.network.send(this.node, to.address, 'datagram', parcel, Math.min(bytes, 1200));
  }

  unreachable(): void {}

  nextWakeMs(): number {
    return Math.min(this.#nextTickMs, this.#nextManagerMs, this.#nextLedgerMs);
  }

  wake(): void {
    const nowMs = this.node.clock.monotonicMs();
    if (nowMs >= this.#nextTickMs) {
      this.#nextTickMs = nowMs + TICK_MS;
      this.store.tick();
      this.ledger.queue.tick();
      this.ledger.check(this.world.isCalm ? this.world.time.nowMs - this.world.calmSinceMs : 0);
    }
    if (nowMs >= this.#nextLedgerMs) {
      this.#nextLedgerMs = nowMs + this.random.between(0, LEDGER_MS_MAX);
      if (this.world.isWorking && this.world.settings.sessions === undefined) this.ledger.write();
    }
    if (nowMs >= this.#nextManagerMs) {
      this.#nextManagerMs = nowMs + MANAGER_MS;
      this.gossip.beat();
      this.manager.statuses.setHosts(this.gossip.hostsAlive(nowMs));
      this.manager.tick();
      for (const node of this.random.sample(this.world.network.nodes, 2))
        if (node !== this.node) this.#post(node, { kind: 'gossip', entries: this.gossip.all() }, 1000);
    }
    this.#turn();
  }

  #turn(): void {
    do {
      this.ledger.queue.flush();
      this.store.turn();
    } while (this.store.pending);
    if (this.#isChanged) this.#check();
    this.#isChanged = false;
    this.node.settle();
  }

  /** Checks that no key belongs to two replicas of one store. */
  #check(): void {
    const held = this.replicas.flatMap(({ descriptor }) => (descriptor === undefined ? [] : [descriptor]));
    held.sort((a, b) => Buffer.compare(a.boundary.start, b.boundary.start));
    for (let at = 1; at < held.length; at++)
      if (overlap(held[at - 1]!.boundary, held[at]!.boundary))
        fail(`${this.node.label} holds ranges ${held[at - 1]!.id} and ${held[at]!.id}, which overlap`);
    for (const replica of this.replicas) {
      const { descriptor, rangeId } = replica;
      if (replica.isLeader) this.world.leads(rangeId, replica.raft.term, this.node.label);
      if (descriptor !== undefined) this.world.recoveries.sees(this, replica, descriptor);
    }
  }

  #loadOf(range: number) {
    const registers = this.#registers.get(range);
    const { start, end } = registers?.boundary ?? WHOLE;
    const { sessions } = this.world.settings;
    if (sessions !== undefined && registers !== undefined) return sessions.loadOf(registers.boundary);
    const keys: Uint8Array[] = [];
    this.#engine.scan(start, end, key => keys.push(key) > 0);
    const middle = keys[keys.length >> 1];
    const isInside = middle !== undefined && Buffer.compare(start, middle) < 0;
    return {
      bytes: keys.length * 1000,
      sessions: 0,
      queriesPerSecond: 0,
      queryMicros: 0,
      fanOut: 0,
      splitKey: isInside ? new Uint8Array(middle) : new Uint8Array(),
    };
  }
}
