import { statusOf } from '../../../../src/storage/kv/balance/cluster-view.js';
import { decodeResponse, encodeOrder } from '../../../../src/storage/kv/balance/order-codec.js';
import type { Attempt } from '../../../../src/storage/kv/client/client.js';
import { type Boundary, overlap } from '../../../../src/storage/kv/kv.js';
import type { Descriptor } from '../../../../src/storage/kv/replicated/descriptor.js';
import { SEQUENCE_STATE } from '../../../../src/storage/kv/replicated/proposal-dedup.js';
import type { Replica } from '../../../../src/storage/kv/replicated/replica.js';
import { checkByKey, type KeyedOperation, OPERATION, verdictWords } from '../linearizability.js';
import { fail } from '../underlay/checkers.js';
import type { RangeStoreNode } from './store.js';
import { registerKey } from './store.js';
import type { RangeWorld } from './world.js';

/** An operation, and the number under which its client asked for it. */
export interface RangeOperation extends KeyedOperation {
  readonly session: number;
  /** The position among the operations of the same client. */
  readonly number: number;
  /** The sequence number of the last attempt. */
  sequence: number;
}

interface Recovery {
  readonly range: number;
  readonly atMs: number;
  readonly epoch: number;
  readonly boundary: Boundary;
  /** The values of the survivor's registers. */
  readonly values: ReadonlyMap<number, number>;
  /** The earlier operations that the survivor had not applied. A late duplicate may still apply each of them once. */
  readonly undone: ReadonlySet<string>;
}

/** Only a recovery raises an epoch by this much. */
const EPOCH_LEAP = 2 ** 19;
/** A time in milliseconds that is shorter than the gap between any two events. */
const MOMENT_MS = 1e-6;

const nameOf = ({ session, number }: RangeOperation) => `${session}/${number}`;

/**
 * Checks the guarantees that hold for ranges after a forced recovery.
 *
 * A recovery makes the survivor's whole log the history of the range, so the history of each register is cut at that
 * point. The part before must be linearizable. The part after must be linearizable too, starting from the survivor's
 * value. An earlier operation may still take effect once, but only if the survivor had not applied it. An acknowledged
 * write that the survivor lacked is lost.
 *
 * After the recovery, no store may answer for the range's keys under an earlier epoch. This holds as long as returning
 * stores can reach the survivor: a majority that returns while cut off from it would consider itself the range.
 */
export class Recoveries {
  readonly #world: RangeWorld;
  readonly #all: Recovery[] = [];
  readonly #epochs = new Map<string, number>();

  constructor(world: RangeWorld) {
    this.#world = world;
  }

  get count(): number {
    return this.#all.length;
  }

  /** Observes a replica between turns, and records a recovery if its epoch has leapt. */
  sees(at: RangeStoreNode, { rangeId, state, isLeader }: Replica, { epoch, boundary }: Descriptor): void {
    const key = `${at.node.label} ${rangeId}`;
    const before = this.#epochs.get(key);
    this.#epochs.set(key, epoch);
    if (before === undefined || epoch - before < EPOCH_LEAP || !isLeader) return;
    if (this.#all.some(one => one.range === rangeId && one.epoch === epoch)) return;
    const { registers } = this.#world.settings;
    const values = new Map<number, number>();
    for (let register = 0; register < registers; register++) {
      const key = registerKey(register);
      if (!isInside(boundary, key)) continue;
      const value = at.engine.get(key);
      values.set(register, value === undefined ? 0 : Buffer.from(value).readDoubleLE(0));
    }
    const undone = new Set<string>();
    for (const operation of this.#world.operations())
      if (
        values.has(operation.key) &&
        state!.sessions.lookup(operation.session, operation.sequence) === SEQUENCE_STATE.NEW
      )
        undone.add(nameOf(operation));
    const { nowMs } = this.#world.time;
    this.#all.push({ range: rangeId, atMs: nowMs, epoch, boundary, values, undone });
    this.#world.note(at.node.label, `has recovered range ${rangeId.toString(36)} at epoch ${epoch}`);
  }

  /** Checks the epoch of an attempt that a store has served. */
  serves({ range, epoch, body }: Attempt, who: string): void {
    const key = registerKey(Buffer.from(body).readUInt16BE(1));
    for (const recovery of this.#all)
      if (epoch < recovery.epoch && isInside(recovery.boundary, key))
        fail(
          `${who} answers for range ${range.toString(36)} at epoch ${epoch}, ` +
            `though ${recovery.range.toString(36)} was recovered at ${recovery.epoch}`,
        );
  }

  /** Checks the history of one register, cut at its recoveries. */
  check(key: number, history: readonly RangeOperation[]): void {
    const cuts = this.#all.filter(({ values }) => values.has(key));
    let sinceMs = Number.NEGATIVE_INFINITY;
    for (let part = 0; part <= cuts.length; part++) {
      const recovery = cuts[part - 1];
      const untilMs = cuts[part]?.atMs ?? Number.POSITIVE_INFINITY;
      const operations: KeyedOperation[] = recovery === undefined ? [] : [beginning(key, recovery)];
      for (const operation of history) {
        if (operation.startedAt >= untilMs) continue;
        if (operation.startedAt >= sinceMs) operations.push(endedBy(operation, untilMs));
        else if (recovery?.undone.has(nameOf(operation)) === true)
          operations.push({ ...lateCopy(operation, sinceMs), ...(operation.endedAt > untilMs ? OPEN : {}) });
      }
      const told = operations.filter(one => one.kind !== OPERATION.READ || one.seen !== undefined);
      const wrong = checkByKey(told, 0);
      if (wrong !== undefined) {
        const when =
          recovery === undefined ? '' : ` since range ${recovery.range.toString(36)} was recovered`;
        fail(`the history of register ${key}${when} is ${verdictWords(wrong.verdict)}`);
      }
      sinceMs = untilMs;
    }
  }
}

const OPEN = { seen: undefined, endedAt: Number.POSITIVE_INFINITY } as const;

function endedBy(operation: RangeOperation, untilMs: number): KeyedOperation {
  return operation.endedAt <= untilMs ? operation : { ...operation, ...OPEN };
}

/** A duplicate may apply an answered operation again, because the survivor does not know that it was applied. */
function lateCopy(operation: RangeOperation, sinceMs: number): KeyedOperation {
  return operation.endedAt > sinceMs
    ? { ...operation, startedAt: sinceMs }
    : { ...operation, ...OPEN, startedAt: sinceMs };
}

function beginning(key: number, { atMs, values }: Recovery): KeyedOperation {
  return {
    kind: OPERATION.WRITE,
    key,
    value: values.get(key)!,
    expected: 0,
    seen: undefined,
    startedAt: atMs - 2 * MOMENT_MS,
    endedAt: atMs - MOMENT_MS,
  };
}

function isInside({ start, end }: Boundary, key: Uint8Array): boolean {
  return Buffer.compare(start, key) <= 0 && Buffer.compare(key, end) < 0;
}

// -- The operator --------------------------------------------------------------------------------------------

/**
 * Recovers each leaderless range on the live store with the most advanced replica, as an operator would. Returns the
 * stores that were asked.
 */
export function recoverAll(world: RangeWorld): ReadonlySet<RangeStoreNode> {
  const asked = new Set<RangeStoreNode>();
  const living = world.stores.filter(({ node }) => node.isResponsive);
  const held = living.flatMap(store => store.replicas.map(replica => ({ store, replica })));
  const led = held.filter(({ replica }) => replica.isLeader);
  const best = new Map<number, (typeof held)[number]>();
  for (const one of held) {
    const { descriptor, rangeId } = one.replica;
    if (descriptor === undefined || led.some(({ replica }) => replica.rangeId === rangeId)) continue;
    const known = best.get(rangeId);
    if (known === undefined || isAhead(one.replica, known.replica)) best.set(rangeId, one);
  }
  for (const { store, replica } of best.values()) {
    const { id: range, boundary } = replica.descriptor!;
    // This replica is stale, because another range has taken over some or all of its keys.
    if (led.some(other => overlap(other.replica.descriptor!.boundary, boundary))) continue;
    if (statusOf(store.manager.statuses.view(), store.store.id) === undefined) continue;
    const answer = decodeResponse(
      store.manager.order(encodeOrder({ kind: 'recover', range, forced: false })),
    );
    const words = answer?.kind === 'refused' ? `refused: ${answer.why}` : answer?.kind;
    world.note(store.node.label, `is asked to recover range ${range.toString(36)}: ${words}`);
    asked.add(store);
    store.node.settle();
  }
  return asked;
}

function isAhead(one: Replica, other: Replica): boolean {
  const [a, b] = [one.descriptor!, other.descriptor!];
  if (a.epoch !== b.epoch) return a.epoch > b.epoch;
  const [mine, its] = [lastTerm(one), lastTerm(other)];
  return mine === its ? one.raft.lastIndex > other.raft.lastIndex : mine > its;
}

function lastTerm({ log }: Replica): number {
  return log.term(log.lastIndex) ?? 0;
}
