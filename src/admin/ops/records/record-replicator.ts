import { setTimeout as sleep } from 'node:timers/promises';
import { Announcements } from '../../../broker/records/announcements.js';
import { type CopyState, type CopyStatus, TICK_MS } from '../../../broker/records/lease.js';
import {
  type Authority,
  RECORD_PREFIX,
  type Records,
  RecordsError,
  type TextUpdate,
} from '../../../broker/records/records.js';
import { Replication } from '../../../broker/records/replication.js';
import type { Agent, AgentOutput } from '../../../cluster/overlay/agent.js';
import type { Env } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import { mapKeyError } from '../../../storage/kv/map/map-codec.js';
import type { KvRelay } from '../../../storage/store/relay/relay.js';
import type { ClusterContext, ClusterPart } from '../../control/cluster.js';
import { recordMap } from './record-map.js';

/**
 * Each node registers one member under this agent. An announcement is two messages in UTF-8: the key of a changed
 * record, and the announcement's number. The member's metadata is the last number.
 */
const AGENT = 'records';
const MEMBER = 'copy';
const RETRY_MS = 250;
/** This reading finds the changes that no message announced, such as those of `shoalmq kv put`. */
const REFRESH_ALL_MS = 60_000;

const STALE =
  'no majority of the nodes that keep the records answers, so changes of users, rules, bans and keys may be unknown here';

export interface RecordReplicatorOptions {
  readonly records: Records;
  /** The relay of the default store group, which has the map. */
  readonly relay: KvRelay;
  readonly env: Env;
  /** A clock that all threads share, and that counts on while the machine is suspended. */
  readonly nowMs: () => number;
  /** Called at each tick, and whenever the state of the copy may have changed. */
  readonly onStatus: () => void;
}

/** Connects a cluster node's records to the map and to the other nodes. */
export class RecordReplicator implements ClusterPart, Authority, Closable {
  private readonly options: RecordReplicatorOptions;
  private readonly announcements = new Announcements();
  private joined: { context: ClusterContext; agent: Agent; replication: Replication } | undefined;
  private hasLeft = false;
  private announced = 0;
  private published = 0;
  private isStaleLogged = false;
  private timers: NodeJS.Timeout[] = [];

  constructor(options: RecordReplicatorOptions) {
    this.options = options;
    options.records.authority = this;
  }

  get status(): CopyStatus {
    const state = this.hasLeft ? 'stale' : 'reading';
    return this.joined?.replication.status ?? { state, untilMs: Number.POSITIVE_INFINITY };
  }

  get state(): CopyState {
    return this.status.state;
  }

  /** The reason why this node is not ready, or undefined. */
  get reason(): string | undefined {
    if (this.hasLeft) return 'the node is no longer in its cluster: restart it to rejoin';
    return this.state === 'reading' ? 'the node is reading the users, rules, bans and keys' : undefined;
  }

  /** Describes a stale copy. The node stays ready, because all nodes may have lost the majority at once. */
  get error(): string | undefined {
    return this.joined !== undefined && this.state === 'stale' ? STALE : undefined;
  }

  async read(key: string): Promise<string | undefined> {
    return this.replication.read(key);
  }

  async commit(key: string, update: TextUpdate): Promise<string | undefined> {
    return this.replication.commit(key, update);
  }

  private get replication(): Replication {
    if (this.joined !== undefined) return this.joined.replication;
    throw new RecordsError('unavailable', 'the asked node is not in its cluster now: ask another node');
  }

  join(context: ClusterContext): void {
    const { records, relay, env, nowMs } = this.options;
    const agent = context.overlay.host(AGENT);
    agent.register(MEMBER, encodeNumber(0));
    const replication = new Replication({
      records,
      // The stores join the cluster after the parts, so the relay has no access yet.
      map: recordMap({ call: (...request) => relay.access?.call(...request) ?? false }, env.clock),
      log: env.log,
      nowMs,
      pause: () => sleep(RETRY_MS, undefined, { ref: false }),
      announce: key => this.announce(key),
      onStatus: () => this.reportStatus(),
    });
    this.joined = { context, agent, replication };
    this.timers = [
      setInterval(() => this.tick(), TICK_MS),
      setInterval(() => replication.refresh(), REFRESH_ALL_MS),
    ];
  }

  private announce(key: string): void {
    if (this.joined === undefined) return;
    const { agent, context } = this.joined;
    // A full link refuses a key, and might still take the shorter number that would hide the loss.
    const isRefused = agent.multicast(MEMBER, MEMBER, Buffer.from(key)).length > 0;
    this.announced++;
    if (!isRefused) agent.multicast(MEMBER, MEMBER, encodeNumber(this.announced));
    context.overlayUsed();
  }

  private tick(): void {
    const { agent, context, replication } = this.joined!;
    if (this.announcements.takeMissed()) replication.refresh();
    replication.tick();
    if (this.published === this.announced) return;
    this.published = this.announced;
    agent.register(MEMBER, encodeNumber(this.published));
    context.overlayUsed();
  }

  private reportStatus(): void {
    const { onStatus, env } = this.options;
    const { state } = this;
    onStatus();
    if (this.hasLeft || state !== (this.isStaleLogged ? 'current' : 'stale')) return;
    this.isStaleLogged = !this.isStaleLogged;
    if (this.isStaleLogged) env.log.warn({}, `${STALE}; auth.staleRecords says who is admitted meanwhile`);
    else env.log.info({}, 'the records are current again');
  }

  onAgentOutput(output: AgentOutput): void {
    if (output.agent !== AGENT || this.joined === undefined) return;
    const { announcements } = this;
    const { context, replication } = this.joined;
    if (output.kind === 'message') return this.onMessage(output.from.host, output.bytes);
    if (!('member' in output) || output.member.host === context.self.id) return;
    const { host, metadata } = output.member;
    if (output.kind === 'member-updated') return announcements.onPublished(host, decodeNumber(metadata));
    if (output.kind === 'member-left') announcements.onLeft(host);
    else {
      announcements.onJoined(host, decodeNumber(metadata));
      replication.onNodeJoined();
    }
    // A node that leaves may not have announced its last change, and one that joins did not know this node before.
    replication.refresh();
  }

  private onMessage(host: number, bytes: Uint8Array): void {
    const { context, replication } = this.joined!;
    if (host === context.self.id) return;
    const key = Buffer.from(bytes).toString();
    if (!key.startsWith(RECORD_PREFIX)) this.announcements.onHeard(host, decodeNumber(bytes));
    else if (mapKeyError(key) === undefined) replication.refresh(key);
  }

  /** Stops replicating. The copy is stale from now on. */
  leftCluster(): void {
    const context = this.joined?.context;
    this.close();
    this.hasLeft = true;
    this.reportStatus();
    context?.overlay.unhost(AGENT);
  }

  close(): void {
    for (const timer of this.timers) clearInterval(timer);
    this.joined?.replication.close();
    this.joined = undefined;
  }
}

function encodeNumber(number: number): Uint8Array {
  return Buffer.from(String(number));
}

function decodeNumber(bytes: Uint8Array): number {
  return Number(Buffer.from(bytes).toString()) || 0;
}
