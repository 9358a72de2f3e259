import { StoreStatuses } from '../../../../src/storage/kv/balance/store-statuses.js';
import { type Attempt, CALL_KIND, KvClient } from '../../../../src/storage/kv/client/client.js';
import { RangeCache } from '../../../../src/storage/kv/client/range-cache.js';
import { OUTCOME } from '../../../../src/storage/kv/replicated/commands.js';
import { OPERATION } from '../linearizability.js';
import type { Process, SimNode } from '../node.js';
import type { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import { Gossip, type Parcel } from './gossip.js';
import type { RangeOperation } from './recovery.js';
import { encodeOperation, registerKey } from './store.js';
import type { RangeWorld } from './world.js';

const LOOK_MS = 200;
const LATE_MS_MAX = 20_000;

/** A client that runs operations on registers through the product's `KvClient`. */
export class RangeClient implements Process {
  readonly history: RangeOperation[] = [];
  readonly node: SimNode;
  /** The operations in flight. */
  readonly open = new Set<RangeOperation>();
  unknown = 0;
  refused = 0;
  readonly #world: RangeWorld;
  readonly #session: number;
  #lastNumber = 0;
  readonly #byBody = new Map<Uint8Array, RangeOperation>();
  readonly #done = new Set<number>();
  readonly #random: SeededRandom;
  readonly #client: KvClient;
  readonly #route = new RangeCache();
  readonly #statuses: StoreStatuses;
  readonly #gossip: Gossip;
  #seen: unknown;
  #nextLookMs = 0;
  #nextOperationMs = 0;
  readonly #known = new Map<number, number>();
  readonly #timeouts = new Map<number, { store: number; untilMs: number }>();

  constructor(world: RangeWorld, node: SimNode, session: number) {
    this.#world = world;
    this.node = node;
    this.#session = session;
    this.#random = world.random.fork(node.label);
    this.#gossip = new Gossip(this.#random, 1, node.index);
    const clock = { wallMs: () => node.clock.wallMs(), monotonicMs: () => node.clock.monotonicMs() };
    this.#statuses = new StoreStatuses(clock);
    this.#gossip.onEntry = (key, bytes) => this.#statuses.applyEntry(key, bytes);
    const wire = { send: (store: number, attempt: Attempt) => this.#send(store, attempt) };
    this.#client = new KvClient(session, this.#route, wire, { clock, random: this.#random });
  }

  start(): void {
    this.node.start(this);
  }

  #send(store: number, attempt: Attempt): boolean {
    const to = this.#world.nodeOf(store);
    if (to === undefined) return false;
    this.#byBody.get(attempt.body)!.sequence = attempt.sequence;
    const parcel = (): Parcel => ({ kind: 'attempt', attempt, client: this.node, hasCome: false });
    const { network, time, lateness } = this.#world;
    network.send(this.node, to.address, 'datagram', parcel(), 80);
    // Sends a duplicate long after the answer. Only answered attempts are duplicated: a stream delivers once, and the
    // client relies on that when it renumbers an unapplied operation or reports it as not done.
    if (this.#random.chance(lateness))
      time.after(this.#random.between(100, LATE_MS_MAX), () => {
        if (this.#done.has(attempt.sequence)) network.send(this.node, to.address, 'datagram', parcel(), 80);
      });
    const untilMs = this.node.clock.monotonicMs() + this.#random.between(300, 3000);
    this.#timeouts.set(attempt.sequence, { store, untilMs });
    return true;
  }

  receive(payload: unknown): void {
    const parcel = payload as Parcel;
    if (parcel.kind === 'gossip') this.#gossip.hear(parcel.entries);
    else if (parcel.kind === 'answer') {
      const { sequence, outcome, output, locations } = parcel.answer;
      // An attempt that timed out stands for a broken stream, so its answer is dropped.
      if (this.#timeouts.get(sequence)?.store !== parcel.store) return;
      this.#timeouts.delete(sequence);
      const isOpen = [...this.open].some(operation => operation.sequence === sequence);
      // Ranges know the lowest unanswered number, and no client here has nearly as many numbers above it as a range
      // remembers.
      if (isOpen && outcome === OUTCOME.FORGOTTEN)
        fail(`a range has forgotten number ${sequence}, which has no answer`);
      this.#client.onResponse(parcel.store, sequence, outcome, output, locations);
    }
  }

  unreachable(): void {}

  nextWakeMs(): number {
    return Math.min(this.#nextLookMs, this.#client.nextDeadlineMs);
  }

  wake(): void {
    const nowMs = this.node.clock.monotonicMs();
    if (nowMs >= this.#nextLookMs) {
      this.#nextLookMs = nowMs + LOOK_MS;
      this.#statuses.setHosts(this.#gossip.hostsAlive(nowMs));
      const picture = this.#statuses.view();
      if (picture !== this.#seen) {
        this.#seen = picture;
        this.#route.update(picture);
        this.#client.rangesChanged();
      }
      for (const [sequence, { store, untilMs }] of this.#timeouts) {
        if (nowMs < untilMs) continue;
        this.#timeouts.delete(sequence);
        this.#client.lost(store, () => true);
      }
      const hasCapacity = this.open.size < this.#world.settings.pipeline;
      if (hasCapacity && nowMs >= this.#nextOperationMs && this.#world.isWorking) this.#begin(nowMs);
    }
    this.#client.tick();
  }

  #begin(nowMs: number): void {
    const { time, settings } = this.#world;
    const key = this.#random.below(settings.registers);
    const draw = this.#random.fraction();
    const kind = draw < 0.4 ? OPERATION.READ : draw < 0.75 ? OPERATION.WRITE : OPERATION.SWAP;
    const operation: RangeOperation = {
      session: this.#session,
      number: ++this.#lastNumber,
      sequence: 0,
      kind,
      key,
      value: kind === OPERATION.READ ? 0 : this.#world.newValue(),
      expected: kind === OPERATION.SWAP ? (this.#known.get(key) ?? 0) : 0,
      seen: undefined,
      startedAt: time.nowMs,
      endedAt: Number.POSITIVE_INFINITY,
    };
    this.open.add(operation);
    const { value, expected } = operation;
    const body = encodeOperation(kind, key, value, expected);
    this.#byBody.set(body, operation);
    const ask = kind === OPERATION.READ ? CALL_KIND.QUERY : CALL_KIND.MUTATE;
    this.#client.call(ask, registerKey(key, this.#world.service), body, nowMs + settings.deadlineMs, {
      done: output => {
        this.#done.add(operation.sequence);
        const seen = output === undefined ? undefined : Buffer.from(output).readDoubleLE(0);
        if (seen !== undefined) this.#known.set(key, kind === OPERATION.WRITE ? value : seen);
        this.#byBody.delete(body);
        this.#end(operation, { ...operation, seen, endedAt: time.nowMs });
      },
      // The operation was not applied and never will be.
      notDone: () => {
        this.refused++;
        this.#world.notDone(operation);
        this.#byBody.delete(body);
        this.#end(operation, undefined);
      },
      unknown: () => {
        this.unknown++;
        this.#world.unanswered(operation);
        this.#byBody.delete(body);
        this.#end(operation, operation);
      },
    });
  }

  #end(open: RangeOperation, ended: RangeOperation | undefined): void {
    if (ended !== undefined && (ended.kind !== OPERATION.READ || ended.seen !== undefined))
      this.history.push(ended);
    this.open.delete(open);
    this.#nextOperationMs = this.node.clock.monotonicMs() + this.#random.between(0, 2 * this.#world.thinkMs);
  }
}
