import type { ReportedLoad } from '../../../../src/storage/kv/balance/own-status.js';
import { DEFAULT_RULES, type Rules } from '../../../../src/storage/kv/balance/rules.js';
import {
  encodeOverrides,
  RULES_KEY,
  type RuleOverrides,
} from '../../../../src/storage/kv/balance/rules-entry.js';
import type { Attempt } from '../../../../src/storage/kv/client/client.js';
import { SERVICE as SERVICES } from '../../../../src/storage/kv/keys.js';
import { type Boundary, wholeService } from '../../../../src/storage/kv/kv.js';
import type { RaftTiming } from '../../../../src/storage/kv/raft/settings.js';
import type { ReplicaLimits } from '../../../../src/storage/kv/replicated/replica.js';
import type { SnapshotLimits } from '../../../../src/storage/kv/replicated/snapshot.js';
import { stateSpans } from '../../../../src/storage/kv/replicated/spans.js';
import { type KeyedOperation, operationWords } from '../linearizability.js';
import { Network } from '../network.js';
import { NodeClock, type SimNode } from '../node.js';
import type { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import { World } from '../world.js';
import { RangeClient } from './client.js';
import { LedgerTruth } from './ledger.js';
import { type RangeOperation, Recoveries } from './recovery.js';
import { RangeStoreNode, SERVICE } from './store.js';

export interface RangeSettings {
  readonly stores: number;
  readonly clients: number;
  readonly registers: number;
  /** Operations that a client has under way at once. */
  readonly pipeline: number;
  readonly timing: Partial<RaftTiming>;
  readonly limits: Partial<ReplicaLimits>;
  readonly snapshots: Partial<SnapshotLimits>;
  readonly rules: Rules;
  readonly drift: number;
  readonly deadlineMs: number;
  /** Every other store then drops its outdated states before it takes their copies. */
  readonly hasTightDisks?: boolean;
  /** Makes the registers stand for one tenant's sessions, on stores in so many zones. */
  readonly sessions?: { readonly zones: number; loadOf(boundary: Boundary): ReportedLoad };
}

/** These limits are so small that a few dozen registers split into several ranges, which later merge again. */
export const BUSY_RULES: Rules = {
  ...DEFAULT_RULES,
  replaceAfterMs: 20_000,
  deadAfterMs: 5000,
  bootstrapAfterMs: 6000,
  splitBytes: 8000,
  mergeBytes: 4000,
  settleMs: 15_000,
};

/** A world of stores and clients that run the product's code on a simulated disk and network. */
export class RangeWorld {
  readonly time: World;
  readonly network: Network;
  readonly random: SeededRandom;
  readonly settings: RangeSettings;
  readonly stores: RangeStoreNode[] = [];
  readonly clients: RangeClient[] = [];
  isWorking = true;
  thinkMs = 300;
  /** The share of the clients' attempts that arrive a second time, late. */
  lateness = 0;
  isCalm = false;
  calmSinceMs = Number.POSITIVE_INFINITY;
  readonly #byStore = new Map<number, SimNode>();
  readonly #leaders = new Map<string, string>();
  readonly recoveries = new Recoveries(this);
  readonly ledger = new LedgerTruth();
  #lastValue = 0;
  #steerings = 0;

  constructor(seed: number, settings: RangeSettings) {
    this.time = new World(seed);
    this.settings = settings;
    this.random = this.time.random.fork('ranges');
    this.network = new Network(this.time);
    this.network.isTraced = false;
    const clocks = this.random.fork('clocks');
    const addNode = (label: string) => {
      const node = this.network.addNode(label, label);
      const driftPpm = clocks.between(-settings.drift, settings.drift) * 1e6;
      node.clock = new NodeClock(this.time, clocks.between(0, 1e6), 0, driftPpm);
      return node;
    };
    for (let at = 1; at <= settings.stores; at++)
      this.stores.push(new RangeStoreNode(this, addNode(`s${at}`)));
    for (let at = 1; at <= settings.clients; at++)
      this.clients.push(new RangeClient(this, addNode(`c${at}`), at));
  }

  /** The service of the registers. */
  get service(): number {
    return this.settings.sessions === undefined ? SERVICE : SERVICES.SESSIONS;
  }

  start(): void {
    for (const store of this.stores) store.start();
    for (const client of this.clients) client.start();
  }

  note(who: string, words: string): void {
    this.time.trace.note('event', who, words);
  }

  named(store: number, node: SimNode): void {
    this.#byStore.set(store, node);
  }

  nodeOf(store: number): SimNode | undefined {
    return this.#byStore.get(store);
  }

  /** Returns a value that no other operation writes. */
  newValue(): number {
    return ++this.#lastValue;
  }

  leads(range: number, term: number, who: string): void {
    const key = `${range} ${term}`;
    const known = this.#leaders.get(key);
    if (known === undefined) {
      this.#leaders.set(key, who);
      this.note(who, `leads range ${range.toString(36)} in term ${term}`);
    } else if (known !== who) fail(`range ${range} has two leaders in term ${term}: ${known} and ${who}`);
  }

  unanswered(operation: KeyedOperation): void {
    this.note('client', `does not know: ${operationWords(operation)}`);
    if (operation.startedAt >= this.calmSinceMs)
      fail(`liveness: in the calm ${operationWords(operation)} had no answer`);
  }

  notDone(operation: KeyedOperation): void {
    if (operation.startedAt >= this.calmSinceMs)
      fail(`liveness: in the calm ${operationWords(operation)} was not done`);
  }

  get ranges(): number {
    return new Set(this.stores.flatMap(({ replicas }) => replicas.map(({ rangeId }) => rangeId))).size;
  }

  /** Publishes rule overrides on some node, as an operator would. */
  steer(steering: Omit<RuleOverrides, 'atMs'>): void {
    const living = this.stores.filter(({ node }) => node.isResponsive);
    if (living.length === 0) return;
    const { gossip, node } = this.random.pick(living);
    const atMs = ++this.#steerings;
    gossip.write(RULES_KEY, encodeOverrides({ ...steering, atMs }), 1e12 + atMs);
    this.note(node.label, `is told new rules: ${JSON.stringify(steering)}`);
  }

  /** Checks an attempt that a store has served. */
  serves(attempt: Attempt, who: string): void {
    this.recoveries.serves(attempt, who);
  }

  operations(): readonly RangeOperation[] {
    return this.clients.flatMap(({ history, open }) => [...history, ...open]);
  }

  checkHistories(): void {
    const operations = this.operations();
    for (let key = 0; key < this.settings.registers; key++)
      this.recoveries.check(
        key,
        operations.filter(operation => operation.key === key),
      );
  }

  /** Describes the first deviation from the expected final state, or returns undefined if there is none. */
  difference(): string | undefined {
    const { rules, stores } = this.settings;
    const wanted = rules.learners === -1 ? stores : Math.min(rules.voters, stores);
    const whole = wholeService(this.service);
    let covered = whole.start;
    const leading = this.stores.flatMap(({ replicas }) => replicas.filter(({ isLeader }) => isLeader));
    leading.sort((a, b) => Buffer.compare(a.descriptor!.boundary.start, b.descriptor!.boundary.start));
    let replicas = 0;
    let ledgers = 0;
    for (const leader of leading) {
      const { boundary, members, changing, merging, id, service } = leader.descriptor!;
      const name = `range ${id.toString(36)}`;
      const isLedger = service !== this.service;
      if (isLedger) ledgers++;
      else if (Buffer.compare(boundary.start, covered) !== 0)
        return `${name} does not begin where the one before ends`;
      else covered = boundary.end;
      if (changing || merging !== undefined) return `${name} is ${changing ? 'changing' : 'merging'}`;
      if (members.length !== (isLedger ? this.settings.stores : wanted))
        return `${name} has ${members.length} members`;
      const states = members.map(({ store }) => this.stateAt(store, id, leader.raft.lastIndex));
      replicas += members.length;
      if (new Set(states).size !== 1) return `${name} differs: ${states.join(' | ')}`;
    }
    if (ledgers !== 1) return `there are ${ledgers} ledgers`;
    if (Buffer.compare(covered, whole.end) !== 0)
      return 'the last range does not end where the key space does';
    const held = this.stores.reduce((sum, { replicas }) => sum + replicas.length, 0);
    if (held !== replicas) return `${held} replicas, and ${replicas} are members`;
    return this.stores.map(({ ledger }) => ledger.difference()).find(words => words !== undefined);
  }

  /** Returns everything that a replica stores apart from its log, as text. */
  private stateAt(store: number, range: number, index: number): string {
    const node = this.stores.find(one => one.store.id === store);
    const replica = node?.store.replica(range);
    if (replica?.descriptor === undefined || replica.appliedIndex !== index)
      return `${node?.node.label} is at ${replica?.appliedIndex} of ${index}`;
    const parts: string[] = [];
    for (const { start, end } of stateSpans(replica.descriptor))
      node!.engine.scan(
        start,
        end,
        (key, value) =>
          parts.push(`${Buffer.from(key).toString('hex')}=${Buffer.from(value).toString('hex')}`) > 0,
      );
    return parts.join();
  }
}
