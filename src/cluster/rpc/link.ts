import { backoffMs } from '../../common/base/backoff.js';
import type { Random } from '../../common/base/env.js';
import { jittered } from '../underlay/chance.js';
import type { Agenda, Alarm } from './agenda.js';
import type { RpcChannel, RpcTransport } from './transport.js';

const RETRY_MS = 100;
const RETRY_MS_MAX = 10_000;
/** The shortest interval between connection attempts while calls are waiting. */
const WANTED_MS = 1_000;

/** Is notified when an address leaves the rotation or returns to it. */
export interface LinkWatcher {
  linkChanged(): void;
}

/**
 * The channel to one address, shared by all services that have servers there. It counts as healthy until something
 * fails, because the overlay reports the server as alive. A broken link reconnects with exponential back-off and gets
 * no calls until it is connected.
 */
export class RpcLink implements Alarm {
  readonly address: string;
  readonly channel: RpcChannel;
  readonly watchers = new Map<LinkWatcher, number>();
  dueMs = 0;
  heapIndex = -1;
  /** True while there is no connection, so that no call may use this link. */
  isBroken = false;
  /** When the link broke, by the monotonic clock. */
  brokenSinceMs = 0;
  private triedMs = Number.NEGATIVE_INFINITY;
  private retries = 0;
  private readonly agenda: Agenda;
  private readonly random: Random;

  constructor(address: string, transport: RpcTransport, agenda: Agenda, random: Random) {
    this.address = address;
    this.agenda = agenda;
    this.random = random;
    this.channel = transport.open(address);
    this.channel.onState = connected => this.onState(connected);
  }

  due(nowMs: number): void {
    this.triedMs = nowMs;
    this.channel.connect();
    // The next attempt is scheduled regardless of this one's outcome, because a channel may hang.
    this.retries++;
    this.agenda.at(this, nowMs + this.pauseMs());
  }

  /** Reconnects at once, because a server at this address has just announced itself. */
  retrySoon(): void {
    if (!this.isBroken) return;
    this.retries = 0;
    this.agenda.at(this, this.agenda.nowMs);
  }

  /** Reconnects early because a call needs this link, and the result of the last attempt may be outdated. */
  wanted(): void {
    const { nowMs } = this.agenda;
    if (this.isBroken && nowMs - this.triedMs >= WANTED_MS) this.agenda.at(this, nowMs);
  }

  close(): void {
    this.agenda.cancel(this);
    this.channel.onState = undefined;
    this.channel.close();
  }

  private pauseMs(): number {
    return jittered(this.random, backoffMs(RETRY_MS, RETRY_MS_MAX, this.retries));
  }

  private onState(connected: boolean): void {
    if (connected === !this.isBroken) {
      if (connected) this.retries = 0;
      return;
    }
    this.isBroken = !connected;
    this.brokenSinceMs = this.agenda.nowMs;
    this.triedMs = this.agenda.nowMs;
    if (connected) {
      this.retries = 0;
      this.agenda.cancel(this);
    } else this.agenda.at(this, this.agenda.nowMs + this.pauseMs());
    for (const watcher of [...this.watchers.keys()]) watcher.linkChanged();
  }
}

/** One link for each address in use. */
export class RpcLinks {
  private readonly transport: RpcTransport;
  private readonly agenda: Agenda;
  private readonly random: Random;
  private readonly links = new Map<string, RpcLink>();

  constructor(transport: RpcTransport, agenda: Agenda, random: Random) {
    this.transport = transport;
    this.agenda = agenda;
    this.random = random;
  }

  get size(): number {
    return this.links.size;
  }

  acquire(address: string, watcher: LinkWatcher): RpcLink {
    const link = this.links.getOrInsertComputed(
      address,
      () => new RpcLink(address, this.transport, this.agenda, this.random),
    );
    link.watchers.set(watcher, (link.watchers.get(watcher) ?? 0) + 1);
    return link;
  }

  /** Releases one use of a link. The last release closes it. */
  release(link: RpcLink, watcher: LinkWatcher): void {
    const uses = link.watchers.get(watcher)! - 1;
    if (uses > 0) {
      link.watchers.set(watcher, uses);
      return;
    }
    link.watchers.delete(watcher);
    if (link.watchers.size > 0) return;
    this.links.delete(link.address);
    link.close();
  }

  closeAll(): void {
    for (const link of this.links.values()) link.close();
    this.links.clear();
  }
}
