/**
 * Component `underlay` knows which hosts of the cluster are alive, and carries packets between them. It needs no registry,
 * leader or quorum. The overlay, and through it every service, is built on this membership.
 *
 * | file or folder | abstraction |
 * | --- | --- |
 * | machine.ts | `UnderlayMachine`: the interface of `Underlay`, with its events, views and counters |
 * | message.ts | the messages between hosts, with a table of them |
 * | transport.ts, wire/ | `Transport`: bytes between addresses, by io/ or the simulator; packets to bytes and back |
 * | reception.ts, outbox.ts | dispatch of incoming packets; grouping of outgoing messages by destination |
 * | view/ | which hosts are alive, suspect or gone; the rumours that spread each change; the replicated map that repairs what rumours missed |
 * | detector/ | SWIM's failure detector with Lifeguard |
 * | joins/ | how hosts come into the view, come back into it after a cut or a stop, and leave it |
 * | admission/ | which data a host belongs to; hosts with other data or a copied store stay out; refused senders and the reasons |
 *
 * `Underlay` is the machine: it takes packets, ticks and orders, and `ready()` returns what to send and to tell. It
 * never waits or throws, and has no clock of its own; one thread can run a thousand of them (test/sim).
 *
 * ## The view
 *
 * The member table is the view. It is fed by rumours, probes, joins and the host map, all through the rules in
 * `view.ts`: for one host the higher incarnation wins; at equal incarnations alive < suspect < gone; among the gone
 * failed < replaced < left; evicted beats everything. So the order in which reports arrive does not matter.
 *
 * ## Invariants
 *
 * - A host is in the view, or has a tombstone, never both. No two hosts of the view share an address.
 * - Exactly one event for each change of the view; replaying the events gives the view. `trusted` and `updated` carry
 *   the new record.
 * - No packet is handled whose sender claims other data than this host has, or this host's store.
 * - Only the host itself raises its incarnation. It does so when it is suspected, held as gone, or finds its record
 *   missing from the host map.
 * - Absence from the host map takes nobody out of the view. After a cut both halves have removed each other's records.
 * - A host that was gone is taken back at a higher incarnation only. It raises it when it hears a notice, which proves
 *   that it can be reached: over a link that works in one direction nobody comes and goes.
 * - Same address, other id: the earlier start is gone at once, `replaced`. A wrong clock can make that the living one;
 *   it then hears so, and gives itself a later start.
 * - A pause of this process does not count against other hosts. A late tick abandons the probes under way, postpones
 *   suspicions, and counts against this host's own health.
 * - A host gets a last ping before it is declared failed. A report of its failure is ignored while the host is heard
 *   here, because reports from a healed partition may be stale.
 *
 * ## Limits
 *
 * Hosts in the view `MEMBERS_MAX`, gone `TOMBSTONES_MAX`, lost `LOST_MAX` (no limit in time), seeds `SEEDS_MAX` (never
 * given up), rumours `RUMOURS_MAX`, suspicions, relayed probes, notices, refusals: each file names its own. Work per
 * turn is bounded by the packet that caused it; idle, a host does one probe in an interval and nothing else.
 *
 * ## Where it differs from BifroMQ, and why
 *
 * - Lost hosts and seeds are looked for without a limit in time (there 24 h and 30 hosts, 30 min): a cut that lasts
 *   longer must heal as well. Cluster-wide the probes are a constant number a second.
 * - Acks of indirect probes go to the requester's own address (there to the requester's host at the target's port).
 * - Being suspected counts against the local health; a nack is expected from relays (Lifeguard, both in full). Missing
 *   nacks count once a probe: in half of a cluster half of the relays are cut off, and nobody is slow for that.
 * - The ping is sent again by both paths beside indirect probes: lost datagrams alone make nobody suspect.
 * - Lost hosts are also looked for by stream, and a host that only streams reach gets its rumours and maps that way.
 * - Suspects are reminded by a few hosts, and silence confirms, instead of taking turns in the round of probes, which
 *   would take minutes when half of a large cluster is cut off (test/sim, halves).
 * - Where round trips are long, a probe ends after the next one has begun, so latency alone makes nobody suspect (test/sim, wan).
 * - An operator can evict a host, and it stays out until its process starts again.
 * - The interval is 1 s, and a confirmation is enough with three hosts: a dead one of three is gone in 5 to 9 s.
 */

import type { Env } from '../../common/base/env.js';
import { Conflicts } from './admission/conflicts.js';
import { DataIdentity, type DataSource } from './admission/data-identity.js';
import { Refusals } from './admission/refusals.js';
import { StoreClaims } from './admission/store-claims.js';
import { below } from './chance.js';
import { type Context, newCounters } from './context.js';
import { Detector } from './detector/detector.js';
import { LocalHealth } from './detector/health.js';
import { Joins } from './joins/joins.js';
import { Departure } from './joins/leave.js';
import { MissingStores } from './joins/missing-stores.js';
import type {
  HostEvent,
  HostView,
  Ready,
  Refusal,
  SeedState,
  Send,
  UnderlayCounters,
  UnderlayMachine,
  UnderlayTiming,
} from './machine.js';
import type { Address, Claim, GoneReason, HostId, HostRecord, Message, Packet, Path } from './message.js';
import { Outbox, type PendingPacket } from './outbox.js';
import { Reception } from './reception.js';
import { Gossip } from './view/gossip.js';
import { HostMap } from './view/host-map.js';
import { hostView, type Member } from './view/members.js';
import { OwnRecord } from './view/own-record.js';
import { View } from './view/view.js';

export type {
  HostEvent,
  HostView,
  Ready,
  Refusal,
  SeedState,
  Send,
  UnderlayCounters,
  UnderlayMachine,
  UnderlayTiming,
};

/** Settings of one host; times in milliseconds. */
export interface UnderlayOptions {
  readonly id: HostId;
  readonly name: string;
  readonly address: Address;
  readonly version: string;
  readonly environment: string;
  readonly timing: UnderlayTiming;
  /** Without it, the host claims no data. */
  readonly data?: DataSource | undefined;
  /** The result of `addressesToRemember` in this node's previous run. */
  readonly remembered?: readonly Address[] | undefined;
}

/** The number of hosts that receive this host's last message by stream. */
const TOLD_DIRECTLY = 3;
const REPEATED: ReadonlySet<Message['kind']> = new Set(['alive', 'suspect', 'gone', 'crdt']);

export class Underlay implements UnderlayMachine {
  readonly counters: UnderlayCounters = newCounters();
  readonly identity: DataIdentity;
  readonly conflicts: Conflicts;
  private readonly data: DataSource | undefined;
  private readonly storeClaims: StoreClaims;
  private readonly env: Env;
  private readonly timing: UnderlayTiming;
  private readonly own: OwnRecord;
  private readonly sinceMs: number;
  private readonly outbox = new Outbox();
  private readonly health = new LocalHealth();
  private readonly departure = new Departure();
  private readonly refused: Refusals;
  private readonly view: View;
  private readonly detector: Detector;
  private readonly joins: Joins;
  private readonly hostMap: HostMap;
  private readonly gossip: Gossip;
  private readonly reception: Reception;
  private isEvicted = false;

  constructor({ environment, timing, data, remembered = [], ...names }: UnderlayOptions, env: Env) {
    const { counters, outbox, health } = this;
    this.env = env;
    this.timing = timing;
    this.data = data;
    this.sinceMs = env.clock.wallMs();
    this.own = new OwnRecord(names, this.sinceMs);
    const context: Context = { env, timing, environment, own: this.own, outbox, health, counters };
    this.refused = new Refusals(env);
    const view = new View(context, this);
    this.view = view;
    this.detector = new Detector(context, view);
    const missingStores = new MissingStores(context, data, remembered);
    this.joins = new Joins(context, view, missingStores, id => this.hostMap.addContact(id));
    this.hostMap = new HostMap(context, view, this);
    this.gossip = new Gossip(context, view);
    this.identity = new DataIdentity(data);
    this.storeClaims = new StoreClaims(context, view, data, {
      onCopy: (newcomer, to, owner) => this.conflicts.refuseCopy(newcomer, to, owner),
      onSuccessor: (id, to) => this.joins.invite(to, id),
    });
    const { detector, joins, hostMap, identity, storeClaims, refused: refusals } = this;
    const { seeds, healer } = joins;
    const conflicts = new Conflicts({
      ...context,
      view,
      seeds,
      healer,
      missingStores,
      identity,
      storeClaims,
    });
    this.conflicts = conflicts;
    this.reception = new Reception({ ...context, view, detector, joins, hostMap, refusals, conflicts });
  }

  get self(): HostRecord {
    return this.own.record;
  }

  // -- Inputs ----------------------------------------------------------------------------------------------

  receive(packet: Packet, from: Address, path: Path): void {
    if (!this.isSilent) this.reception.receive(packet, from, path, this.awake());
  }

  claim(messages: readonly Message[]): Claim | undefined {
    return this.conflicts.claim(messages);
  }

  isForeign(packet: Packet): boolean {
    return this.conflicts.kindOf(packet) === 'data';
  }

  receiveSealed(from: Address, reason: 'key' | 'replay' | 'malformed'): void {
    this.refused.note(from, reason, '');
  }

  unreachable(to: Address, path: Path): void {
    if (path === 'stream' && !this.isSilent) this.detector.onUnreachable(to, this.env.clock.monotonicMs());
  }

  tick(): void {
    if (this.isSilent) return this.conflicts.tick(this.env.clock.monotonicMs());
    const nowMs = this.awake();
    if (!this.view.isLeaving) {
      this.detector.tick(nowMs);
      this.view.tickSuspicions(nowMs, this.onFailed, this.remind);
      this.joins.tick(nowMs);
      this.storeClaims.tick(nowMs);
    }
    this.gossip.tick(nowMs);
    this.hostMap.tick(nowMs);
    this.departure.tick(nowMs, !this.view.rumours.has(this.own.id) || this.view.members.size === 0);
  }

  nextDeadlineMs(): number {
    if (this.isSilent) return this.conflicts.nextMs;
    const common = Math.min(this.gossip.nextMs, this.hostMap.nextMs);
    if (this.view.isLeaving)
      return this.view.members.size === 0 ? 0 : Math.min(common, this.departure.nextMs);
    const { detector, view, joins, storeClaims } = this;
    return Math.min(common, detector.nextMs, view.suspicions.firstMs, joins.nextMs, storeClaims.nextMs);
  }

  ready(): Ready {
    if (!this.isSilent) this.hostMap.settle();
    const sends = this.outbox.take();
    if (!this.isSilent) this.gossip.piggyback(sends);
    this.repeatByStream(sends);
    const { events } = this.view;
    const { payloads, crdt } = this.reception;
    if (events.length > 0) this.view.events = [];
    if (payloads.length > 0) this.reception.payloads = [];
    if (crdt.length > 0) this.reception.crdt = [];
    return { sends, events, payloads, crdt };
  }

  /** Adds a copy by stream of the datagrams for hosts that none may reach. Probes and payloads choose their own paths. */
  private repeatByStream(sends: PendingPacket[]): void {
    for (const packet of sends) {
      if (packet.path !== 'datagram' || this.view.members.get(packet.toId)?.needsStream !== true) continue;
      const messages = packet.messages.filter(({ kind }) => REPEATED.has(kind));
      if (messages.length > 0) sends.push({ ...packet, path: 'stream', messages });
    }
  }

  // -- Orders ----------------------------------------------------------------------------------------------

  setSeeds(seeds: readonly Address[]): void {
    this.joins.seeds.set(seeds, this.own.record.address, this.env.clock.monotonicMs());
  }

  setAgents(agents: readonly string[]): void {
    if (this.isSilent || this.view.isLeaving) return;
    this.own.setAgents(agents);
    this.view.tellOwn();
  }

  send(to: HostId, path: Path, message: Extract<Message, { kind: 'payload' | 'crdt' }>): boolean {
    const member = this.view.members.get(to);
    if (member === undefined || this.isSilent) return false;
    this.outbox.push(member.record.address, to, path, message);
    return true;
  }

  evict(id: HostId): boolean {
    if (this.isSilent) return false;
    const { own, view } = this;
    const member = view.members.get(id) ?? this.joins.healer.get(id);
    if (member === undefined && id !== own.id) return false;
    const incarnation = member?.record.incarnation ?? own.incarnation;
    const gone = { kind: 'gone', id, incarnation, reason: 'evicted', by: own.id } as const;
    this.hostMap.evict(id);
    view.gone(id, incarnation, 'evicted', own.id);
    if (member === undefined) {
      this.tellSome(gone);
      return true;
    }
    this.outbox.push(member.record.address, id, 'stream', {
      kind: 'notice',
      id,
      incarnation,
      reason: 'evicted',
    });
    return true;
  }

  leave(): void {
    if (this.isSilent || this.view.isLeaving) return;
    const { id, incarnation } = this.own;
    const gone = { kind: 'gone', id, incarnation, reason: 'left', by: id } as const;
    this.view.isLeaving = true;
    this.view.rumours.add(id, gone, this.view.hosts, false);
    this.tellSome(gone);
    this.detector.stop();
    this.hostMap.withdraw();
    const nowMs = this.env.clock.monotonicMs();
    this.departure.begin(nowMs);
    this.departure.tick(nowMs, this.view.members.size === 0);
  }

  left(): boolean {
    return this.departure.hasLeft;
  }

  /** Sends a message to a few hosts by stream, because this host will not be there to repeat it. */
  private tellSome(message: Message): void {
    const { list } = this.view.members;
    const from = below(this.env.random, list.length);
    for (let told = 0; told < TOLD_DIRECTLY && told < list.length; told++) {
      const { address, id } = list[(from + told) % list.length]!.record;
      this.outbox.push(address, id, 'stream', message);
    }
  }

  // -- Queries ---------------------------------------------------------------------------------------------

  hosts(): readonly HostView[] {
    const nowMs = this.env.clock.monotonicMs();
    // A host of the view pings this one about once in as many intervals as there are hosts.
    const silenceMs = 3 * this.view.hosts * this.timing.probeIntervalMs;
    const self: HostView = {
      record: this.own.record,
      state: 'alive',
      sinceMs: this.sinceMs,
      roundTripMs: -1,
      clockSkewMs: 0,
      oneWay: false,
      isRelayed: false,
    };
    return [self, ...this.view.members.list.map(member => hostView(member, nowMs, silenceMs))];
  }

  healthScore(): number {
    return this.health.score;
  }

  seedStates(): readonly SeedState[] {
    return this.joins.seeds.states();
  }

  silentSeeds(): readonly Address[] {
    return this.joins.silentSeeds();
  }

  /** Returns some addresses at which this node should look for its cluster after a restart. */
  addressesToRemember(): readonly Address[] {
    return this.joins.missingStores.toRemember(this.view.members.list);
  }

  refusals(): readonly Refusal[] {
    return this.refused.all();
  }

  lostHosts(): readonly { readonly record: HostRecord; readonly sinceMs: number }[] {
    const alive = [this.own, ...this.view.members.list].map(({ record }) => record);
    return this.joins.healer.withoutSuccessor(alive).filter(({ record, store, hadStatus, wasHeard }) => {
      if (hadStatus) return this.data!.hasStatusOn(record.id);
      // This node may run the store of that host now, and has then replaced its status.
      if (!wasHeard && this.data?.store) return false;
      const host = this.data?.hostOf(store) ?? 0;
      return host === 0 || host === record.id;
    });
  }

  /** Returns the size of every internal collection, so that tests can check that none grows without bound. */
  entries(): Readonly<Record<string, number>> {
    const { members, rumours, suspicions } = this.view;
    return {
      members: members.size,
      tombstones: members.tombstones,
      rumours: rumours.size,
      suspicions: suspicions.size,
      probeList: this.detector.size,
      relays: this.detector.relays.size,
      lost: this.joins.healer.size,
      seeds: this.joins.seeds.size,
      paced: this.joins.paced,
      refusals: this.refused.size,
      conflicts: this.conflicts.size + this.storeClaims.size,
      goneAddresses: this.joins.missingStores.size,
      outbox: this.outbox.size,
      ...this.hostMap.entries(),
    };
  }

  private readonly onFailed = (host: HostRecord) => this.joins.notice(host.id, host.address);

  private readonly remind = (suspect: Member) => this.detector.remind(suspect);

  /** Returns the current time. If this host was stalled, it first abandons probes and postpones suspicions. */
  private awake(): number {
    const nowMs = this.env.clock.monotonicMs();
    const lateMs = nowMs - Math.min(this.detector.nextMs, this.view.suspicions.firstMs);
    if (lateMs > this.timing.probeTimeoutMs) {
      this.detector.wake(nowMs);
      this.view.postpone(lateMs);
    }
    return nowMs;
  }

  /** Whether this host has stopped sending, because it has left, was evicted or has withdrawn from a conflict. */
  private get isSilent(): boolean {
    return this.isEvicted || this.departure.hasLeft || this.conflicts.yielded?.isFinal === true;
  }

  // -- Changes of the view ---------------------------------------------------------------------------------

  onAdded(member: Member): void {
    const { id } = member.record;
    this.joins.healer.delete(id);
    this.detector.add(member);
    this.hostMap.onAdded(id);
  }

  onSuspectedByOthers(member: Member): void {
    this.detector.maybeConfirm(member);
    if (this.view.isHeard(member)) this.joins.accuse(member);
  }

  onGone({ record, store, link }: Member, reason: GoneReason): void {
    const nowMs = this.env.clock.monotonicMs();
    if (reason === 'failed') {
      const hadStatus = this.data?.hasStatusOn(record.id) === true;
      this.joins.healer.add(
        { record, store, hadStatus, wasHeard: link !== null, sinceMs: this.env.clock.wallMs() },
        nowMs,
      );
    }
    this.joins.healer.onGone(record);
    this.joins.missingStores.onGone(record);
    this.joins.seeds.onGone(record.address, record.id, nowMs);
    this.hostMap.onGone(record.id);
  }

  onReason(id: HostId, reason: GoneReason): void {
    if (reason !== 'failed') this.joins.healer.delete(id);
  }

  onRenewed(): void {
    this.hostMap.onRenewed();
  }

  onSelfEvicted(by: HostId): void {
    this.isEvicted = true;
    this.reception.isClosed = true;
    this.outbox.take();
    this.view.events.push({ kind: 'self-evicted', by });
  }

  onDisbelieved(record: HostRecord): void {
    this.joins.notice(record.id, record.address);
  }

  onVanished(id: HostId): void {
    const member = this.view.members.get(id);
    if (member !== undefined) this.detector.hasten(member);
  }
}
