import { ALL_SESSIONS } from '../../../../src/broker/routes/range-sets.js';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import type { RangeSetId } from '../../../../src/common/contract/range-sets.js';
import { readMatched, STORE_HOST, writeMatch } from '../../../../src/common/contract/routes.js';
import { type EncodedSpans, readSpans, WHOLE_TENANT } from '../../../../src/common/contract/spans.js';
import { InboxKeys } from '../../../../src/storage/inbox/format/keys.js';
import { compareKeys, copyOf } from '../../../../src/storage/kv/keys.js';
import { type Boundary, contains } from '../../../../src/storage/kv/kv.js';
import type { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import type { Published } from './mqtt-thread.js';
import type { SimNode } from './node.js';
import type { SimStore } from './store-thread.js';
import type { InterestWorld } from './world.js';

export const TENANT = 'acme';
export const KEY_SPACE_ID = 77;

const CLIENTS = [...'abcdefghijkl'];
const RANGES_MAX = 4;
/** A gateway repeats its READ this often. */
const REPEAT_MS = 300;
/** This many subscriptions have filters that are long enough to split a range set into several parts. */
const LONG_FILTERS = 6;

const keyOf = (clientId: string) => copyOf(new InboxKeys().client(TENANT, clientId));

export class StoredSubscription {
  readonly clientId: string;
  readonly key: Uint8Array;
  readonly filter: string;
  ackedMs = Number.POSITIVE_INFINITY;
  /** The nodes that the SUBACK need not have waited for. */
  excused: ReadonlySet<SimNode> = new Set();

  constructor(clientId: string, filter: string) {
    this.clientId = clientId;
    this.key = keyOf(clientId);
    this.filter = filter;
  }
}

class Range {
  readonly boundary: Boundary;
  readonly epoch: number;
  term: number;
  leader: { readonly store: SimStore; readonly id: RangeSetId } | undefined;

  constructor(boundary: Boundary, epoch: number, term = 0) {
    this.boundary = boundary;
    this.epoch = epoch;
    this.term = term;
  }
}

/**
 * A model of the ranges of sessions and of their Raft groups, whose leaders are the stores of the nodes. It fails if the
 * spans of a message lack the key of a subscription that was confirmed before.
 */
export class SimRanges {
  readonly random: SeededRandom;
  readonly committed = new Set<StoredSubscription>();
  private readonly world: InterestWorld;
  private ranges = [new Range(ALL_SESSIONS, 1)];

  constructor(world: InterestWorld) {
    this.world = world;
    this.random = world.time.random.fork('ranges');
    for (let n = 0; n < LONG_FILTERS; n++)
      this.committed.add(new StoredSubscription(this.random.pick(CLIENTS), `long/${n}/${'x'.repeat(8000)}`));
    this.watchLeaders();
  }

  // -- Leaders -------------------------------------------------------------------------------------------------

  isLedBy(id: RangeSetId, store: SimStore): boolean {
    return this.ranges.some(({ leader }) => leader?.id === id && leader.store === store);
  }

  /** Elects a leader for each range whose leader is missing, dead or paused. */
  private watchLeaders(): void {
    this.world.time.after(this.random.between(50, 1500), () => this.watchLeaders());
    for (const range of this.ranges) {
      const thread = range.leader?.store.thread;
      if (thread === undefined || thread.isDead || thread.isPaused) this.elect(range);
    }
  }

  private elect(range: Range, wanted?: SimStore): void {
    const stores = this.world.live.flatMap(({ store, isJoined }) =>
      isJoined && !store!.thread.isDead && !store!.thread.isPaused ? [store!] : [],
    );
    this.depose(range);
    if (stores.length === 0) return;
    const store = wanted !== undefined && stores.includes(wanted) ? wanted : this.random.pick(stores);
    const id = { keySpaceId: KEY_SPACE_ID, epoch: range.epoch, term: ++range.term, boundary: range.boundary };
    range.leader = { store, id };
    this.world.note(
      store.thread.label,
      `leads ${wordsOf(range.boundary)} at epoch ${id.epoch}, term ${id.term}`,
    );
    store.elected(id);
  }

  /** Ends a term. The leader may go on believing in it for seconds. */
  private depose(range: Range): void {
    const { leader } = range;
    range.leader = undefined;
    if (leader === undefined) return;
    const { store, id } = leader;
    const unawareMs = this.random.chance(0.5) ? 0 : this.random.between(0, 6000);
    this.world.time.after(unawareMs, () => store.thread.run('link', () => store.resign(id)));
  }

  changeLeader(): void {
    const range = this.random.pick(this.ranges);
    if (this.random.chance(0.7)) this.elect(range);
    else this.depose(range);
  }

  split(): void {
    const key = keyOf(this.random.pick(CLIENTS));
    const parent = this.rangeOf(key);
    const { boundary, epoch, term, leader } = parent;
    if (leader === undefined || this.ranges.length >= RANGES_MAX || compareKeys(key, boundary.start) === 0)
      return;
    const lower = new Range({ start: boundary.start, end: key }, epoch + 1, term - 1);
    this.replace([parent], [lower, new Range({ start: key, end: boundary.end }, epoch + 1)]);
    this.elect(lower, leader.store);
  }

  merge(): void {
    const at = this.random.below(this.ranges.length);
    const [lower, upper] = this.ranges.slice(at, at + 2) as [Range, Range?];
    const store = lower.leader?.store;
    if (store === undefined || upper === undefined) return;
    const boundary = { start: lower.boundary.start, end: upper.boundary.end };
    const merged = new Range(boundary, Math.max(lower.epoch, upper.epoch) + 1, lower.term - 1);
    this.replace([lower, upper], [merged]);
    this.elect(merged, store);
  }

  private replace(old: readonly Range[], successors: readonly Range[]): void {
    for (const range of old) this.depose(range);
    this.ranges.splice(this.ranges.indexOf(old[0]!), old.length, ...successors);
  }

  private rangeOf(key: Uint8Array): Range {
    return this.ranges.find(({ boundary }) => contains(boundary, key))!;
  }

  // -- Subscriptions -------------------------------------------------------------------------------------------

  /** Commits a subscription of some client to `filter`, if its range has a leader, and calls `acked` at its SUBACK. */
  subscribe(filter: string, acked: (subscription: StoredSubscription) => void): void {
    const subscription = new StoredSubscription(this.random.pick(CLIENTS), filter);
    const isSame = (one: StoredSubscription) =>
      one.filter === filter && one.clientId === subscription.clientId;
    if (this.rangeOf(subscription.key).leader === undefined || [...this.committed].some(isSame)) return;
    this.committed.add(subscription);
    this.apply(subscription);
    this.ask(subscription, acked);
  }

  unsubscribe(subscription: StoredSubscription): void {
    this.committed.delete(subscription);
    this.apply(subscription);
  }

  private apply({ key }: StoredSubscription): void {
    const { leader } = this.rangeOf(key);
    leader?.store.thread.run('link', () => leader.store.catchUp(leader.id));
  }

  private ask(subscription: StoredSubscription, acked: (subscription: StoredSubscription) => void): void {
    const { world } = this;
    const askedMs = world.time.nowMs;
    if (subscription.ackedMs <= askedMs) return;
    world.time.after(REPEAT_MS, () => this.ask(subscription, acked));
    const { leader } = this.rangeOf(subscription.key);
    leader?.store.serve(leader.id, subscription.filter, () => {
      if (subscription.ackedMs <= world.time.nowMs) return;
      subscription.ackedMs = world.time.nowMs;
      subscription.excused = world.unreached(leader.store.node, askedMs);
      acked(subscription);
    });
  }

  // -- Checks --------------------------------------------------------------------------------------------------

  /** Checks the spans that `node` has chosen for a message of one of its clients. */
  dispatched(node: SimNode, { topic, sentMs }: Published, spans: EncodedSpans | null): void {
    for (const { filter, ackedMs, key, clientId, excused } of this.committed) {
      if (filter !== topic || ackedMs >= sentMs) continue;
      this.world.checked++;
      if (includes(spans, key)) continue;
      const when = `confirmed at ${(ackedMs / 1000).toFixed(4)} s`;
      if (excused.has(node)) this.world.excused++;
      else fail(`${node.label} misses the stored subscription of ${clientId} to ${topic}, ${when}`);
    }
  }

  /** Checks that the index of each node says exactly which ranges have subscribers, once all has been calm for a while. */
  checkExact(): void {
    const wanted = new Map<string, Set<Range>>();
    for (const { filter, key } of this.committed)
      wanted.set(filter, (wanted.get(filter) ?? new Set()).add(this.rangeOf(key)));
    const entries = [...wanted.values()].reduce((sum, { size }) => sum + size, 0);
    for (const node of this.world.live) {
      const { size } = node.match.service.index.stored.trie;
      if (size !== entries) fail(`${node.label} has ${size} entries for ${entries} filters of ranges`);
      for (const [filter, ranges] of [...wanted, ['other', new Set<Range>()] as const]) {
        const spans = lookUp(node, filter);
        for (const mqtt of node.mqtt) {
          const known = mqtt.knownReceivers(filter);
          if (
            known !== undefined &&
            CLIENTS.some(one => includes(known.spans, keyOf(one)) !== includes(spans, keyOf(one)))
          )
            fail(`${mqtt.thread.label} remembers outdated spans for ${filter.slice(0, 20)}`);
        }
        const wrong = CLIENTS.find(
          one => includes(spans, keyOf(one)) !== ranges.has(this.rangeOf(keyOf(one))),
        );
        if (wrong !== undefined)
          fail(`${node.label} is still wrong about ${wrong} and ${filter.slice(0, 20)}`);
      }
    }
  }
}

function lookUp({ match }: SimNode, topic: string): EncodedSpans | null {
  const [request, reply] = [new ByteWriter(), new ByteWriter()];
  writeMatch(request, TENANT, topic);
  match.service.index.match(new ByteReader(request.view()), reply);
  const route = readMatched(new ByteReader(reply.view())).hosts.find(({ host }) => host === STORE_HOST);
  return route === undefined ? null : (route.spans ?? WHOLE_TENANT);
}

function includes(spans: EncodedSpans | null, key: Uint8Array): boolean {
  if (spans === null || spans === WHOLE_TENANT) return spans !== null;
  return readSpans(new ByteReader(spans)).some(span => contains(span, key));
}

function wordsOf({ start, end }: Boundary): string {
  const words = (key: Uint8Array) => (key.length === 1 ? '' : String.fromCharCode(key.at(-1)!));
  return `[${words(start)}..${words(end)})`;
}
