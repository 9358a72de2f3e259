import { assert } from '../../common/base/assert.js';
import type { ClusterClock, Log } from '../../common/base/env.js';
import { DEFAULT_GRACE, type GraceSettings } from '../../common/base/reconnect-grace.js';
import { rendezvousPick } from '../../common/base/rendezvous.js';
import { isNewer } from '../../common/contract/fence.js';
import { type DeferredWill, DeferredWills } from './deferred-wills.js';
import { type DictHost, HostLinks, InboundLink, OutboundLink, type SendBatch } from './links.js';
import {
  type ClaimMessage,
  type DictMessage,
  isOwnerMessage,
  MESSAGE,
  type OwnerMessage,
  type WillMessage,
} from './messages.js';
import { Registrar } from './registrar.js';
import { WillBackup } from './will-backup.js';
import { WillQuota } from './will-quota.js';

/** The dependencies that the session dictionary needs to run in a cluster. */
export interface DictCluster {
  /** The id of this host. */
  readonly self: number;
  readonly clock: ClusterClock;
  readonly log: Log;
  readonly sendBatch: SendBatch;
  /** The mesh peers of the threads that publish wills. */
  readonly publishers: readonly number[];
  /** The memory limit for the wills of local clients. Copies from other hosts get the same amount again. */
  readonly willBytesMax: number;
  readonly grace?: GraceSettings;
  /** Requests a call of `SessionDict.turn` as soon as the current work is done. */
  schedule(): void;
}

export interface OwnerEvents {
  /** Returns whether the client id has a connection on this node. */
  isHere(key: string): boolean;
  /** Handles a message about local connections or their wills. */
  onControlMessage(host: number, message: DictMessage): void;
  /** Reports that a link closed before the WILL message for this client id was sent. */
  onWillUnsent(link: OutboundLink, key: string): void;
  /** Reports that a link closed while that message was on its way. */
  onWillUnconfirmed(link: OutboundLink, key: string): void;
  /** Reports that some ids have a new registrar, or that a registrar has lost its registrations. */
  onMoved(): void;
}

/** Routes the messages about a client id to its registrar, which may be this host. */
export class Registrars {
  private readonly cluster: DictCluster;
  private readonly events: OwnerEvents;
  readonly links: HostLinks;
  private readonly local = new Registrar((host, message) => this.reply(host, message));
  readonly willBackup: WillBackup;
  readonly deferredWills: DeferredWills;
  private readonly selfLink: OutboundLink;
  private readonly selfInbound: InboundLink;
  /** The ids of all hosts in the view. The list is empty while this host is alone. */
  private ids: readonly number[] = [];
  private willBackups: readonly number[] = [];
  /** This host's STOPPING, with which each new link begins. */
  private stopMessage: DictMessage | undefined;
  private isStopping = false;
  /** True once this host has left the cluster. Responses that are still on their way then have no effect. */
  hasParted = false;
  /** Messages that may not have reached a registrar before it left the view. */
  private orphans: readonly DictMessage[] = [];
  /** Messages from this host to itself. They are handled after the current event, like remote ones. */
  private readonly localMessages: DictMessage[] = [];

  constructor(cluster: DictCluster, events: OwnerEvents) {
    const { self, sendBatch, clock, log, willBytesMax } = cluster;
    this.cluster = cluster;
    this.events = events;
    this.selfLink = new OutboundLink(self, 0);
    this.selfInbound = new InboundLink(self, 0);
    const quota = new WillQuota(willBytesMax, clock, log);
    this.willBackup = new WillBackup(
      quota,
      clock,
      cluster.grace ?? DEFAULT_GRACE,
      (key, will, sinceMs, waitMs) =>
        this.keepWill({ kind: MESSAGE.WILL, key, will, sinceMs, waitMs }, !this.isStopping),
    );
    this.deferredWills = new DeferredWills(quota);
    const sendAndDrain: SendBatch = (host, batch, done) =>
      sendBatch(host, batch, response => {
        if (this.hasParted) return;
        done(response);
        this.drainLocal();
        cluster.schedule();
      });
    this.links = new HostLinks(self, sendAndDrain, {
      onOwnerMessage: (inbound, message) => this.onOwnerMessage(inbound, message),
      onControlMessage: (host, message) => this.onControlMessage(host, message),
      // A host that has returned learns this before the answer to any of its checks.
      onInboundOpened: ({ host }) => this.reportPublishedWills(host),
      onInboundClosed: inbound => {
        this.local.onInboundClosed(inbound);
        this.willBackup.onInboundClosed(inbound, this.links.linkTo(inbound.host) === undefined);
      },
      onLinkOpened: link => {
        this.reportPublishedWills(link.host);
        this.reportStop(link);
      },
      onLinkClosed: (link, unconfirmed, unsent) => {
        const { host } = link;
        if (this.links.linkTo(host) === undefined) this.orphans = this.orphans.concat(unconfirmed, unsent);
        for (const message of [...unconfirmed, ...unsent].filter(isWill))
          if (message.waitMs > 0) this.keepWill(message, false);
        for (const { key } of unsent.filter(isCopy)) events.onWillUnsent(link, key);
        for (const { key } of unconfirmed.filter(isCopy)) events.onWillUnconfirmed(link, key);
        this.local.resendCloses(host);
        events.onMoved();
      },
    });
  }

  get nowMs(): number {
    return this.cluster.clock.monotonicMs();
  }

  /** Returns the monotonic time from which a claim counts: that of its CONNECT if it was held up, and otherwise now. */
  sinceMsOf(connectedMs: number): number {
    const clusterMs = this.cluster.clock.clusterMs();
    return this.nowMs - (connectedMs > 0 && isNewer(clusterMs, connectedMs) ? clusterMs - connectedMs : 0);
  }

  counts(): Readonly<Record<string, number>> {
    const willCopies = this.willBackup.size + this.deferredWills.size;
    return { ...this.local.counts(), messages: this.links.pending, willCopies };
  }

  get isFull(): boolean {
    return this.links.isFull;
  }

  /** Sets the other hosts of the view that serve session-dict. */
  hosts(others: readonly DictHost[]): void {
    const ids = others.length === 0 ? [] : [this.cluster.self, ...others.map(({ id }) => id)];
    this.ids = ids;
    this.willBackups = others.filter(({ takesWills }) => takesWills).map(({ id }) => id);
    this.deferredWills.recheckAll();
    this.links.hosts(others);
    this.forwardOrphans();
    this.links.probeAll();
    this.willBackup.hosts(ids, this.nowMs);
    this.events.onMoved();
    this.cluster.schedule();
  }

  /**
   * Reports to the new registrars the clients that connected and disconnected again while their old registrar was
   * unreachable. Such a connection cancels the client's earlier will.
   */
  private forwardOrphans(): void {
    const { orphans } = this;
    this.orphans = [];
    for (const message of orphans) {
      if (!isClaim(message)) continue;
      const hasDisconnected = !this.events.isHere(message.key);
      const registrar = hasDisconnected ? this.registrarOf(message.key) : null;
      if (registrar === null) continue;
      this.enqueue(registrar, { ...message, kind: MESSAGE.REGISTER });
      this.enqueue(registrar, { ...message, kind: MESSAGE.RELEASE, user: undefined });
    }
  }

  /** Records that a host has left the cluster: by failure if `isDead`, and otherwise gracefully. */
  gone(host: number, isDead: boolean): void {
    this.links.probeAll();
    this.willBackup.gone(host, isDead, this.nowMs);
  }

  /** Returns the link to the registrar of a client id, or null while this host is alone. */
  registrarOf(key: string): OutboundLink | null {
    const id = rendezvousPick(key, this.ids);
    if (id === undefined) return null;
    return id === this.cluster.self ? this.selfLink : this.links.linkTo(id)!;
  }

  /** Returns the link to the host that publishes a client's will if this host dies, or null if there is none. */
  willBackupOf(key: string): OutboundLink | null {
    const id = rendezvousPick(key, this.willBackups);
    return id === undefined ? null : this.links.linkTo(id)!;
  }

  isSilent(host: number): boolean {
    const link = this.links.linkTo(host);
    return link !== undefined && this.links.isSilent(link, this.nowMs);
  }

  /** Queues an ordered message about a local connection for a registrar or a will backup. */
  enqueue(registrar: OutboundLink, message: DictMessage): void {
    if (registrar === this.selfLink) this.localMessages.push(message);
    else this.links.enqueue(registrar, message);
    this.cluster.schedule();
  }

  /** Queues a message that needs no order. */
  reply(host: number, message: DictMessage): void {
    if (host === this.cluster.self) this.localMessages.push(message);
    else this.links.reply(host, message);
    this.cluster.schedule();
  }

  /** Applies a batch from another host and returns the response, or undefined if the sender must retry. */
  receive(batch: Uint8Array): Uint8Array | undefined {
    return this.links.receive(batch, this.nowMs);
  }

  private onOwnerMessage(inbound: InboundLink, message: OwnerMessage): void {
    if (isWill(message)) {
      if (message.waitMs > 0) this.keepWill(message, !this.isStopping);
      else this.willBackup.onWill(inbound, message);
      return;
    }
    const isAllowed = this.local.onOwnerMessage(inbound, message);
    if (message.kind === MESSAGE.RELEASE || !isAllowed) return;
    this.willBackup.onConnected(inbound.host, message.key, message.sinceMs);
    this.deferredWills.onConnected(message.key, message.sinceMs);
  }

  private keepWill({ key, will, sinceMs, waitMs }: WillMessage, isPlaced: boolean): void {
    if (this.local.isOwned(key) || this.events.isHere(key)) return;
    this.deferredWills.keep(key, { message: will, sinceMs, dueMs: this.nowMs + waitMs }, isPlaced);
  }

  /** Sends up to `count` deferred wills to the hosts that are to keep them. */
  placeWills(count: number): void {
    const { willBackups, deferredWills, cluster } = this;
    if (!deferredWills.hasUnplaced) return;
    const others = willBackups.filter(host => !this.willBackup.isStopping(host));
    const hosts = this.isStopping ? others : [cluster.self, ...others];
    deferredWills.place(count, (key, { message, sinceMs, dueMs }: DeferredWill) => {
      const link = this.links.linkTo(rendezvousPick(key, hosts) ?? cluster.self);
      if (link === undefined) return false;
      const waitMs = Math.max(1, Math.ceil(dueMs - this.nowMs));
      this.enqueue(link, { kind: MESSAGE.WILL, key, will: message, sinceMs, waitMs });
      return true;
    });
    if (deferredWills.hasUnplaced) this.wake();
  }

  /** Makes the other hosts keep all deferred wills from now on. Returns true when they have confirmed every will. */
  handOver(): boolean {
    if (!this.isStopping) this.deferredWills.recheckAll();
    this.isStopping = true;
    this.wake();
    for (const [, { kind }] of this.links.unconfirmed()) if (kind === MESSAGE.WILL) return false;
    return !this.deferredWills.hasUnplaced;
  }

  /** Tells the other hosts that this one stops, and for how long its unretained wills wait. */
  announceStop(waitMs: number): void {
    this.stopMessage = { kind: MESSAGE.STOPPING, waitMs };
    for (const host of this.willBackups) this.reportStop(this.links.linkTo(host)!);
  }

  private reportStop(link: OutboundLink): void {
    if (this.stopMessage !== undefined && this.willBackups.includes(link.host))
      this.enqueue(link, this.stopMessage);
  }

  /** Returns the links whose hosts were sent this host's STOPPING, and with `mustConfirm` only if they have confirmed it. */
  finishingLinks(mustConfirm: boolean): ReadonlySet<OutboundLink | null> {
    const hosts = new Set(this.willBackups);
    for (const [host, { kind }] of mustConfirm ? this.links.unconfirmed() : [])
      if (kind === MESSAGE.STOPPING) hosts.delete(host);
    return new Set(Array.from(hosts, host => this.links.linkTo(host)!));
  }

  /** Notifies a host that was wrongly declared dead that the wills of its clients were published. */
  private reportPublishedWills(host: number): void {
    const epoch = this.willBackup.publishedEpochOf(host);
    if (epoch !== undefined) this.links.reply(host, { kind: MESSAGE.WILLS_PUBLISHED, epoch });
  }

  private onControlMessage(host: number, message: DictMessage): void {
    if (message.kind === MESSAGE.CLOSED) this.local.onClosed(message.closeId);
    else if (message.kind === MESSAGE.STOPPING) {
      this.links.noteEnded(host, this.nowMs);
      this.willBackup.onStopping(host, message.waitMs);
    } else this.events.onControlMessage(host, message);
  }

  /** Handles the messages from this host to itself, including any that they cause. */
  drainLocal(): void {
    const { localMessages } = this;
    for (let at = 0; at < localMessages.length; at++) {
      const message = localMessages[at]!;
      assert(!isWill(message), 'a host sends wills only to other hosts');
      if (isOwnerMessage(message)) this.local.onOwnerMessage(this.selfInbound, message);
      else this.onControlMessage(this.cluster.self, message);
    }
    localMessages.length = 0;
  }

  /** Checks up to `count` ids of the local registrar. Returns true when none is left to check. */
  sweep(count: number): boolean {
    return this.local.sweep(count);
  }

  /** Records that a client has connected to this host, which cancels its will from another host. */
  onConnectedHere(key: string, sinceMs: number): void {
    this.willBackup.onConnected(this.cluster.self, key, sinceMs);
    this.deferredWills.onConnected(key, Number.POSITIVE_INFINITY);
  }

  tick(): void {
    if (this.willBackup.retainedCount > 0) this.links.heartbeat(this.nowMs);
    if (!this.willBackup.isDue(this.nowMs)) return;
    const { responsive, silent } = this.links.countResponsive();
    this.willBackup.decide(responsive, silent, this.nowMs);
  }

  /** Requests another turn, because work remains. */
  wake(): void {
    this.cluster.schedule();
  }

  /** Sends the queued messages. */
  flush(): void {
    this.links.flush(this.nowMs);
  }
}

function isClaim(message: DictMessage): message is ClaimMessage {
  return message.kind <= MESSAGE.REGISTER;
}

function isWill(message: DictMessage): message is WillMessage {
  return message.kind === MESSAGE.WILL;
}

function isCopy(message: DictMessage): message is WillMessage {
  return isWill(message) && !message.isUpdate;
}
