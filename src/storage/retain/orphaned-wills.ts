/**
 * Publishes the wills that are stored with statuses (setter.ts), once the process of their connections has ended.
 *
 * Normally the will's copy on another node is published (session-dict/will-backup.ts), or the client returns. Either
 * replaces the status, and the stored will with it. This is for the rest, above all after a power cut of all nodes.
 *
 * | the process of a will | its wills are published |
 * | --- | --- |
 * | is in the cluster, or has left it and may only be cut off | never |
 * | was never seen by this store | after the grace period, which returning clients extend |
 * | was seen, and another process has its node's name | after the longest grace period, so that the copies go first |
 *
 * Each range knows the hosts of its wills, but not their topics, so its leader searches it in steps.
 */
import { ByteReader, type ByteWriter } from '../../common/base/bytes.js';
import type { MonotonicClock } from '../../common/base/env.js';
import { type GraceSettings, graceEndMs } from '../../common/base/reconnect-grace.js';
import { TIMINGS } from '../../common/base/timings.js';
import { OP, type Op, STATUS, type Status } from '../../common/contract/contract.js';
import type { ConnectionStamp } from '../../common/contract/fence.js';
import type { HostList } from '../../common/contract/hosts.js';
import { Message, readMessage } from '../../common/contract/message.js';
import { writeDeparture } from '../../common/contract/retain.js';
import { withDueTime } from '../../common/contract/will.js';
import type { KvReader } from '../kv/engine/engine.js';
import { beginScanStep } from '../kv/engine/scan-time.js';
import { copyOf, KIND_TOPIC, kindAt, tenantOf } from '../kv/keys.js';
import { type Boundary, onlyKey } from '../kv/kv.js';
import { type DueJob, type DueWork, STEP_UNITS } from '../kv/propose/due-work.js';
import { NO_CALLER } from '../kv/propose/proposal-queue.js';
import type { RangeProposer } from '../kv/propose/range-proposer.js';
import type { Replica } from '../kv/replicated/replica.js';
import { UNLIMITED } from './admission.js';
import { beginSet } from './commands.js';
import type { RetainCoprocessor } from './retain.js';
import { readSetter, setterOf } from './setter.js';
import type { WillHosts } from './will-hosts.js';

export interface OrphanedWillsOptions {
  readonly proposer: RangeProposer<RetainCoprocessor>;
  readonly engine: KvReader;
  readonly dueWork: DueWork;
  readonly clock: MonotonicClock;
  readonly grace: GraceSettings;
  readonly hosts: () => HostList;
  /** Sends requests to mqtt threads. The status is undefined if the thread is lost or late. */
  readonly threads: {
    readonly hasCapacity: boolean;
    request(op: Op, write: (body: ByteWriter) => unknown, done: (status: Status | undefined) => void): void;
  };
}

/** A host that has wills in a range that this store leads, and has ended. The times are monotonic. */
interface EndedHost {
  readonly noticedMs: number;
  lastReturnMs: number;
}

/** The search of one range for the wills of some hosts. */
interface Search {
  readonly replica: Replica;
  readonly willHosts: WillHosts;
  readonly due: ReadonlySet<number>;
  /** The keys that are not visited yet, or undefined if there are none. */
  rest: Boundary | undefined;
  unanswered: number;
}

/** This is added to the grace period. Hosts become known meanwhile, and the copies of wills are published. */
const MARGIN_MS = TIMINGS.refuseAfterMs;
/** A range is searched again only after this pause, so that wills which keep failing do not hold up those of other ranges. */
const PAUSE_MS = TIMINGS.refuseAfterMs;
/** The names of this many hosts are remembered. */
const SEEN_HOSTS_MAX = 65_536;
const STEP_ENTRIES = 2_000; // @tiny 2 16
const NO_LIMITS = { messagesMax: UNLIMITED, bytesMax: UNLIMITED };

export class OrphanedWills {
  private readonly options: OrphanedWillsOptions;
  /** The names of the hosts that this store has seen in the cluster, by their ids. */
  private readonly seen = new Map<number, string>();
  private ended = new Map<number, EndedHost>();
  private search: Search | undefined;

  constructor(options: OrphanedWillsOptions) {
    this.options = options;
  }

  private get led(): Replica[] {
    const { directory } = this.options.proposer;
    return directory.replicas.filter(replica => directory.leads(replica));
  }

  /** Call it about once a second. */
  second(): void {
    const { led } = this;
    this.observe(led);
    if (this.search?.rest === undefined && this.search?.unanswered === 0) {
      this.search.willHosts.searchedMs = this.options.clock.monotonicMs();
      this.search = undefined;
    }
    for (const replica of led) this.search ??= this.begin(replica);
    this.resume();
  }

  private observe(led: readonly Replica[]): void {
    const { seen, ended: before, options } = this;
    const { self, hosts } = options.hosts();
    const listed = new Map([self, ...hosts].map(({ id, name }) => [id, name]));
    const names = new Set(listed.values());
    for (const [id, name] of listed) seen.set(id, name);
    for (const id of seen.keys().take(Math.max(0, seen.size - SEEN_HOSTS_MAX))) seen.delete(id);
    const nowMs = options.clock.monotonicMs();
    this.ended = new Map();
    for (const willHosts of led.map(willHostsOf))
      for (const id of willHosts.ids) {
        if (listed.has(id) || (seen.has(id) && !names.has(seen.get(id)!))) continue;
        const host = this.ended.get(id) ?? before.get(id) ?? { noticedMs: nowMs, lastReturnMs: nowMs };
        if (willHosts.returned.delete(id) || seen.has(id)) host.lastReturnMs = nowMs;
        this.ended.set(id, host);
      }
  }

  private begin(replica: Replica): Search | undefined {
    const { clock, grace } = this.options;
    const willHosts = willHostsOf(replica);
    if (clock.monotonicMs() < willHosts.searchedMs + PAUSE_MS) return undefined;
    const isDue = ({ noticedMs, lastReturnMs }: EndedHost) =>
      clock.monotonicMs() >= graceEndMs(grace, noticedMs, lastReturnMs) + MARGIN_MS;
    const due = new Set(
      willHosts.ids.values().filter(id => this.ended.has(id) && isDue(this.ended.get(id)!)),
    );
    if (due.size === 0) return undefined;
    willHosts.beginSearch();
    return { replica, willHosts, due, rest: replica.heldBoundary, unanswered: 0 };
  }

  private resume(): void {
    if (this.search?.rest !== undefined) this.options.dueWork.add('cleanup', this, this.advance);
  }

  /** A search that has to wait for the mqtt threads is resumed by their replies. */
  private readonly advance: DueJob = step => {
    const { engine, clock, threads } = this.options;
    const search = this.search!;
    const { replica, willHosts, due } = search;
    const { start, end } = search.rest!;
    if (!threads.hasCapacity) return false;
    search.rest = undefined;
    if (!this.led.includes(replica) || willHostsOf(replica) !== willHosts) return false;
    const hasTime = beginScanStep(clock);
    let left = STEP_ENTRIES;
    step.left -= STEP_UNITS;
    engine.scan(start, end, (key, value) => {
      if (key[kindAt(key)] === KIND_TOPIC) this.visit(search, key, value);
      if (--left > 0 && threads.hasCapacity && hasTime()) return true;
      search.rest = { start: onlyKey(key).end, end };
      return false;
    });
    if (search.rest === undefined) willHosts.endSearch(due);
    return search.rest !== undefined;
  };

  private visit(search: Search, key: Uint8Array, value: Uint8Array): void {
    const reader = new ByteReader(value);
    const { topic, publishedAtMs } = readMessage(reader, new Message());
    const { will, stamp } = readSetter(reader, publishedAtMs) ?? {};
    if (will === undefined || !search.due.has(will.host)) return;
    // The host stays until a further search finds none of its wills.
    search.willHosts.add(will.host);
    const tenant = tenantOf(key);
    if (coprocessorOf(search.replica).placements.isMovedOut(tenant)) return;
    const kept = { key: copyOf(key), topic: copyOf(topic) };
    search.unanswered++;
    this.options.threads.request(
      OP.INBOX_WILL,
      // The will must not replace what other clients retain before it arrives.
      body => body.text(tenant).raw(withDueTime(will.bytes, publishedAtMs)),
      status => {
        search.unanswered--;
        if (status !== undefined && !FAILURES.includes(status)) this.remove(kept.key, kept.topic, stamp!);
        this.resume();
      },
    );
  }

  /** Removes a will that has not replaced its status, because it was denied or its client has returned. */
  private remove(key: Uint8Array, topic: Uint8Array, stamp: ConnectionStamp): void {
    const { engine, proposer } = this.options;
    const value = engine.get(key);
    if (value === undefined || setterOf(value)?.will === undefined) return;
    writeDeparture(beginSet(proposer.begin(NO_CALLER, 0), NO_LIMITS), tenantOf(key), topic, stamp);
    proposer.end();
  }
}

/** After these replies, the next search repeats the will. */
const FAILURES: readonly Status[] = [STATUS.NO_QUORUM, STATUS.UNAVAILABLE];

function coprocessorOf({ state }: Replica): RetainCoprocessor {
  return state!.coprocessor as RetainCoprocessor;
}

function willHostsOf(replica: Replica): WillHosts {
  return coprocessorOf(replica).willHosts;
}
