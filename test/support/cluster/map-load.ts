/** Reads, writes and compare-and-sets keys of the cluster's map through administration ports, and records a history. */
import { expect } from 'vitest';
import type { MapFound, MapOutcome } from '../../../src/admin/ops/map/commands.js';
import { TIMINGS } from '../../../src/common/base/timings.js';
import { sleep } from '../e2e/client/client.js';
import type { AdminTarget } from '../e2e/cluster-host.js';
import { eventually } from '../e2e/deadline.js';
import { randomFor } from '../seed.js';
import { checkByKey, type KeyedOperation, OPERATION, verdictWords } from '../sim/linearizability.js';

export interface MapLoadOptions {
  readonly keys: number;
  /** The number of workers for each node. A worker has one call open at a time. */
  readonly workers: number;
  /** The mean pause between two calls of a worker. */
  readonly pauseMs: number;
  /** Each value is padded with this many bytes, so that a full disk is noticed soon. */
  readonly padding?: number;
}

const READ_SHARE = 0.4;
const WRITE_SHARE = 0.35;
/** A worker pauses this long after a call that failed. */
const RETRY_MS = 50;
/** A call outlasts one election, but some calls still time out during a fault and have an unknown outcome. */
const CALL_TIMEOUT_MS = 2 * TIMINGS.electionTimeoutMaxMs;

/** The value of a key and its revision. Each value is written only once, so each determines the other. */
interface Version {
  readonly value: number;
  readonly revision: number;
}

const ABSENT: Version = { value: 0, revision: 0 };

interface Write {
  readonly node: AdminTarget;
  readonly startedAt: number;
  readonly endedAt: number;
}

export class MapLoad {
  private readonly options: MapLoadOptions;
  private readonly workers: Promise<void>[];
  private readonly operations: KeyedOperation[] = [];
  /** Failed compare-and-sets, each with the revision that it found instead of the expected one. */
  private readonly conflicts: { readonly operation: KeyedOperation; readonly revision: number }[] = [];
  /** The values that answers have revealed, by key and revision. */
  private readonly values = new Map<string, number>();
  /** The version of each key that was seen last. A compare-and-set expects it. */
  private readonly lastSeen = new Map<number, Version>();
  private readonly acknowledged: Write[] = [];
  private lastValue = 0;
  private isOver = false;

  /** Starts the workers. They run until `stop` or `expectLinearizable` is called. */
  constructor(nodes: readonly AdminTarget[], options: MapLoadOptions) {
    this.options = options;
    this.workers = nodes.flatMap(node =>
      Array.from({ length: options.workers }, (_, at) => this.work(node, at)),
    );
  }

  async stop(): Promise<void> {
    this.isOver = true;
    await Promise.all(this.workers);
  }

  /** Waits until each of `nodes` has acknowledged a write that starts after this call. Returns the milliseconds. */
  async awaitWrites(nodes: readonly AdminTarget[]): Promise<number> {
    const sinceMs = performance.now();
    const firstOf = (node: AdminTarget) =>
      this.acknowledged.find(write => write.node === node && write.startedAt >= sinceMs);
    await eventually(() => {
      const silent = nodes.filter(node => firstOf(node) === undefined).map(({ name }) => name);
      expect(silent, 'nodes that acknowledge no write').toEqual([]);
    });
    return Math.max(...nodes.map(node => firstOf(node)!.endedAt)) - sinceMs;
  }

  /** Returns the longest time since `sinceMs` in which none of `nodes` acknowledged a write. */
  longestGap(sinceMs: number, nodes: readonly AdminTarget[]): number {
    const ends = this.acknowledged
      .filter(({ node, endedAt }) => nodes.includes(node) && endedAt >= sinceMs)
      .map(({ endedAt }) => endedAt);
    return Math.max(...ends.map((endedAt, at) => endedAt - (ends[at - 1] ?? sinceMs)));
  }

  /**
   * Stops the load, reads every key through `node`, and checks the history. The last reads expose any acknowledged write
   * that was lost. Returns a summary.
   */
  async expectLinearizable(node: AdminTarget): Promise<string> {
    await this.stop();
    for (let key = 0; key < this.options.keys; key++)
      await eventually(async () => expect(await this.read(node, key), `key ${key} is readable`).toBe(true));
    // A conflict with a revision whose value nobody has seen changed nothing and proves nothing.
    const conflicts = this.conflicts
      .map(({ operation, revision }) => ({ ...operation, seen: this.valueAt(operation.key, revision) }))
      .filter(({ seen }) => seen !== undefined);
    expect(conflicts.filter(({ seen, expected }) => seen === expected)).toEqual([]);
    const history = [...this.operations, ...conflicts];
    const wrong = checkByKey(history, ABSENT.value);
    expect(wrong && `key ${wrong.key}: ${verdictWords(wrong.verdict)}`).toBeUndefined();
    const count = (kind: number) => history.filter(operation => operation.kind === kind).length;
    const unknown = history.filter(({ endedAt }) => endedAt === Number.POSITIVE_INFINITY).length;
    return (
      `${count(OPERATION.READ)} reads, ${count(OPERATION.WRITE)} writes and ${count(OPERATION.SWAP)} compare-and-sets ` +
      `(${conflicts.length} conflicts, ${unknown} unknown outcomes) are linearizable`
    );
  }

  private async work(node: AdminTarget, worker: number): Promise<void> {
    const random = randomFor(`map worker ${worker} of ${node.name}`);
    while (!this.isOver) {
      const key = random.below(this.options.keys);
      const draw = random.fraction();
      const expected = draw < READ_SHARE + WRITE_SHARE ? undefined : (this.lastSeen.get(key) ?? ABSENT);
      const isAnswered = await (draw < READ_SHARE ? this.read(node, key) : this.write(node, key, expected));
      await sleep(isAnswered ? random.between(0, 2 * this.options.pauseMs) : RETRY_MS);
    }
  }

  private async read(node: AdminTarget, key: number): Promise<boolean> {
    const startedAt = performance.now();
    const found = await call<MapFound>(node, 'get', key, {});
    if (found === undefined || found.outcome === 'not-done') return false;
    const endedAt = performance.now();
    const version =
      found.outcome === 'absent'
        ? ABSENT
        : { value: Number(Buffer.from(found.value, 'base64').toString()), revision: found.revision };
    this.remember(key, version);
    const seen = version.value;
    this.operations.push({ kind: OPERATION.READ, key, value: 0, expected: 0, seen, startedAt, endedAt });
    return true;
  }

  /** Writes a new value. With `expected` the write is a compare-and-set. */
  private async write(node: AdminTarget, key: number, expected: Version | undefined): Promise<boolean> {
    const value = ++this.lastValue;
    const bytes = Buffer.from(`${value}${' '.repeat(this.options.padding ?? 0)}`).toString('base64');
    const startedAt = performance.now();
    const result = await call<MapOutcome>(node, 'put', key, { value: bytes, expected: expected?.revision });
    const endedAt = performance.now();
    const kind = expected === undefined ? OPERATION.WRITE : OPERATION.SWAP;
    const operation = {
      kind,
      key,
      value,
      expected: expected?.value ?? 0,
      seen: undefined,
      startedAt,
      endedAt,
    };
    if (result === undefined || result.outcome === 'unknown') {
      this.operations.push({ ...operation, endedAt: Number.POSITIVE_INFINITY });
      return false;
    }
    if (result.outcome === 'not-done') {
      const revision = /has revision (\d+)/.exec(result.why)?.[1];
      if (revision !== undefined) this.conflicts.push({ operation, revision: Number(revision) });
      return revision !== undefined;
    }
    // Without a revision the command was applied, but its answer was lost: a compare-and-set may have met a conflict.
    if (result.revision !== null) this.remember(key, { value, revision: result.revision });
    this.operations.push({ ...operation, seen: result.revision === null ? undefined : expected?.value });
    this.acknowledged.push({ node, startedAt, endedAt });
    return true;
  }

  private remember(key: number, version: Version): void {
    this.lastSeen.set(key, version);
    this.values.set(`${key} ${version.revision}`, version.value);
  }

  private valueAt(key: number, revision: number): number | undefined {
    return this.values.get(`${key} ${revision}`);
  }
}

/** Returns undefined if the node does not answer. The call may still have taken effect. */
function call<T>(
  node: AdminTarget,
  verb: 'get' | 'put',
  key: number,
  fields: object,
): Promise<T | undefined> {
  const body = { key: `register/${key}`, timeoutMs: CALL_TIMEOUT_MS, ...fields };
  return node.ask<T>('POST', `/kv/map/${verb}`, body).catch(() => undefined);
}
