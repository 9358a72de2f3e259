import type { StatusStamp } from '../../../common/contract/fence.js';
import { WANTS } from '../../../common/contract/interest.js';
import { hashOfPayload } from '../message/payload-hash.js';
import type { Publication } from '../message/publication.js';
import type { HostTarget } from '../message/receivers.js';

/** The approximate memory of an entry without its names. */
const ENTRY_BYTES = 300;

export class LoggedStatus {
  readonly topic: { readonly tenant: string; readonly name: string };
  readonly tick: number;
  /** The tick in which the status was published, or a later one in which it was stored. */
  lastTick: number;
  readonly publishedAtMs: number;
  readonly hash: number;
  readonly isEmpty: boolean;
  readonly deduplicationId: number;
  /** The connection, if the status is a will. */
  readonly willStamp: StatusStamp | null;
  /** True if this entry has replaced one, whose status the store may have kept instead. */
  hasPredecessor = false;
  private readonly qos: number;
  private readonly hosts: readonly HostTarget[];

  constructor(status: Publication, tick: number) {
    const { tenant, name, receivers } = status.topic!;
    this.topic = { tenant: tenant.name, name };
    this.tick = this.lastTick = tick;
    this.publishedAtMs = status.publishedAtMs;
    this.hash = hashOfPayload(status);
    this.deduplicationId = status.deduplicationId;
    this.willStamp = status.kind.isWill ? status.stamp : null;
    this.isEmpty = status.payloadStart === status.payloadEnd;
    this.qos = status.qos;
    this.hosts = receivers.hosts;
  }

  /** Returns true if the status has made a node check this topic, provided that its link has lost nothing. */
  hasReached(peer: number): boolean {
    // The node may have dropped a repeated will, and still lack the predecessor.
    if (this.hasPredecessor && this.deduplicationId !== 0) return false;
    return this.hosts.some(host => host.peer === peer && (this.qos === 0 || (host.wants & WANTS.LIVE) !== 0));
  }
}

/** Lists the latest status that this thread has published on each topic, while another node may lack it (resends.ts). */
export class StatusLog {
  ticks = 0;
  /** The number of entries that were removed for lack of memory. */
  evictedCount = 0;
  /** The oldest entry is the first. */
  private readonly entries = new Map<string, LoggedStatus>();
  private readonly bytesMax: number;
  private bytes = 0;

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  add(status: Publication): void {
    const entry = new LoggedStatus(status, this.ticks);
    const key = keyOf(status);
    entry.hasPredecessor = this.entries.delete(key);
    if (!entry.hasPredecessor) this.bytes += bytesOf(key);
    this.entries.set(key, entry);
  }

  /** Notes that a status was stored late. A node that is cut off now would serve the previous one to new subscribers. */
  renew(status: Publication): void {
    const key = keyOf(status);
    const entry = this.entries.get(key);
    if (entry === undefined) return this.add(status);
    entry.lastTick = this.ticks;
    this.entries.delete(key);
    this.entries.set(key, entry);
  }

  has(tenant: string, topic: string): boolean {
    return this.entries.has(keyFor(tenant, topic));
  }

  since(tick: number): LoggedStatus[] {
    return [...this.entries.values()].filter(entry => entry.lastTick >= tick);
  }

  /** Advances the log's clock, and removes the entries before `neededTick`. */
  tick(neededTick: number): void {
    this.ticks++;
    for (const [key, { lastTick }] of this.entries) {
      if (lastTick >= neededTick && this.bytes <= this.bytesMax) return;
      if (lastTick >= neededTick) this.evictedCount++;
      this.entries.delete(key);
      this.bytes -= bytesOf(key);
    }
  }
}

function keyOf({ topic }: Publication): string {
  return keyFor(topic!.tenant.name, topic!.name);
}

function keyFor(tenant: string, topic: string): string {
  return `${tenant}\0${topic}`;
}

function bytesOf(key: string): number {
  return ENTRY_BYTES + 2 * key.length;
}
