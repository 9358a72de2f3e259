import type { Env } from '../../../common/base/env.js';
import { below } from '../chance.js';
import type { Context } from '../context.js';
import type { UnderlayCounters } from '../machine.js';
import type { Address, HostId, HostRecord, Message, Path } from '../message.js';
import { DATAGRAM_BUDGET_BYTES, type Outbox } from '../outbox.js';
import { Pace } from '../pace.js';
import { isHostId, isHostRecord, isIncarnation } from '../view/host-record.js';
import type { Member } from '../view/members.js';
import type { OwnRecord } from '../view/own-record.js';
import type { View } from '../view/view.js';
import { messageBytes } from '../wire/message-size.js';
import { Healer } from './healer.js';
import type { MissingStores } from './missing-stores.js';
import { Seeds } from './seeds.js';

/** Alive hosts that a join's response names: enough to find others when the answering host dies at once. */
const SAMPLE_MAX = 8;

/** The rate limits of notices to hosts that are considered gone: per host, and for all hosts together. */
const NOTICE_GAP_MS = 1_000;
const NOTICES_PER_SECOND = 32;

/** The rate limits of joins that ask an unknown sender for its record. */
const REQUEST_GAP_MS = 1_000;
const REQUESTS_PER_SECOND = 16;

/** One in this many joins to lost hosts also goes by stream, for networks that drop datagrams. */
const STREAM_SEARCHES = 2;

type Join = Extract<Message, { kind: 'join' }>;
type Notice = Extract<Message, { kind: 'notice' }>;

/** The rate limits of corrections, which tell a host that another one is gone: per gone host, and in total. */
const CORRECTION_GAP_MS = 100;
const CORRECTIONS_PER_SECOND = 64;

/** Called when this host and another have just exchanged a join. */
export type OnContact = (id: HostId) => void;

/**
 * Brings hosts into each other's views, by joins to seeds, directed joins to lost hosts, and notices to hosts that send
 * packets although they count as gone. A gone host is readmitted only at a higher incarnation, which it learns from a
 * notice. A host that can send but not receive therefore does not flap.
 */
export class Joins {
  readonly seeds: Seeds;
  readonly healer: Healer;
  readonly missingStores: MissingStores;
  private readonly own: OwnRecord;
  private readonly view: View;
  private readonly outbox: Outbox;
  private readonly env: Env;
  private readonly environment: string;
  private readonly counters: UnderlayCounters;
  private readonly onContact: OnContact;
  private readonly notices = new Pace<HostId>(NOTICE_GAP_MS, NOTICES_PER_SECOND);
  private readonly corrections = new Pace<HostId>(CORRECTION_GAP_MS, CORRECTIONS_PER_SECOND);
  private readonly requests = new Pace<HostId>(REQUEST_GAP_MS, REQUESTS_PER_SECOND);
  private searches = 0;

  constructor(context: Context, view: View, missingStores: MissingStores, onContact: OnContact) {
    const { own, outbox, env, environment, counters, timing } = context;
    this.own = own;
    this.view = view;
    this.outbox = outbox;
    this.env = env;
    this.environment = environment;
    this.counters = counters;
    this.onContact = onContact;
    this.seeds = new Seeds(env.random, timing);
    this.healer = new Healer(env.random, timing);
    this.missingStores = missingStores;
  }

  get nextMs(): number {
    return Math.min(this.seeds.nextMs, this.healer.nextMs, this.missingStores.nextMs);
  }

  /** The number of hosts that were recently sent a notice or a request. */
  get paced(): number {
    return this.notices.size + this.requests.size + this.corrections.size;
  }

  tick(nowMs: number): void {
    const { hosts } = this.view;
    if (nowMs >= this.seeds.nextMs) {
      for (const { address, path } of this.seeds.due(nowMs, hosts, this.isInView))
        this.join(address, 0, true, path);
    }
    const lost = this.healer.due(nowMs, hosts);
    if (lost !== undefined) {
      this.join(lost.address, lost.id, true, 'datagram');
      if (++this.searches % STREAM_SEARCHES === 0) this.join(lost.address, lost.id, true, 'stream');
    }
    if (nowMs < this.missingStores.nextMs) return;
    for (const address of this.missingStores.due(nowMs, hosts, this.silentSeeds))
      if (!this.isInView(address, 0) && address !== this.own.record.address) this.invite(address, 0);
  }

  readonly silentSeeds = (): Address[] => this.seeds.silent(this.isInView);

  private readonly isInView = (address: Address, host: HostId): boolean => {
    const { members } = this.view;
    return members.at(address) !== undefined || members.get(host) !== undefined || host === this.own.id;
  };

  // -- Joins -----------------------------------------------------------------------------------------------

  /** Sends a join that asks for a response. `expected` is the host that is looked for, or 0 for any. */
  invite(to: Address, expected: HostId): void {
    this.join(to, expected, true, 'datagram');
  }

  private join(to: Address, expected: HostId, reply: boolean, path: Path): void {
    this.counters.joinsSent += 1;
    this.outbox.push(to, expected, path, {
      kind: 'join',
      record: this.own.record,
      expected,
      reply,
      environment: this.environment,
    });
  }

  onJoin(join: Join, from: Address, path: Path): void {
    this.counters.joinsHeard += 1;
    const { record, expected, reply } = join;
    if (!isHostRecord(record)) return;
    const wallMs = this.env.clock.wallMs();
    if (path === 'datagram') this.seeds.onResponse(from, record.address, record.id, wallMs);
    if (record.id === this.own.id) return;
    const wasLost = this.healer.get(record.id) !== undefined;
    const outcome = this.view.alive(record, true);
    if (outcome === 'invalid') return;
    if (outcome === 'disbelieved') this.notice(record.id, record.address, path);
    else {
      if (wasLost) this.counters.heals += 1;
      if (outcome === 'new' && path === 'stream') this.view.members.get(record.id)!.needsStream = true;
      this.onContact(record.id);
    }
    const { id } = this.own;
    if (expected !== 0 && expected !== id && isHostId(expected)) {
      // The sender is looking for a previous host at this address.
      this.outbox.push(record.address, record.id, 'datagram', {
        kind: 'mistaken',
        sequence: 0,
        target: expected,
      });
    }
    // A join from an address other than the advertised one (NAT, a service address) is answered at its source, so that
    // the sender knows that its seed has answered.
    if (reply) this.response(path === 'datagram' ? from : record.address, record.id, outcome === 'new', path);
  }

  private response(to: Address, id: HostId, isNew: boolean, path: Path): void {
    this.join(to, id, false, path);
    if (!isNew) return;
    let left = DATAGRAM_BUDGET_BYTES / 2;
    for (const record of this.sample(id)) {
      const alive = { kind: 'alive', record } as const;
      left -= messageBytes(alive);
      if (left < 0) break;
      this.outbox.push(to, id, 'datagram', alive);
    }
  }

  private sample(except: HostId): HostRecord[] {
    const { list } = this.view.members;
    const chosen: HostRecord[] = [];
    for (let tries = 0; tries < 2 * SAMPLE_MAX && chosen.length < SAMPLE_MAX; tries++) {
      const isShort = list.length <= SAMPLE_MAX;
      if (isShort && tries >= list.length) break;
      const { record } = list[isShort ? tries : below(this.env.random, list.length)]!;
      if (record.id !== except && !chosen.includes(record)) chosen.push(record);
    }
    return chosen;
  }

  /** Handles the response that another host now has the address of `target`, to which a join or a reminder was sent. */
  onMistaken(target: HostId): void {
    const { members } = this.view;
    const suspicion = members.get(target)?.suspicion;
    const isSought = this.healer.get(target) !== undefined;
    const incarnation =
      suspicion?.incarnation ?? (isSought ? members.tombstone(target)?.incarnation : undefined);
    if (incarnation !== undefined) this.view.gone(target, incarnation, 'replaced', this.own.id);
  }

  /** Tells `from` that the host `about` is gone, if `from` has missed that news. */
  correct(about: HostId, incarnation: number, from: HostId, to: Address): void {
    const tombstone = this.view.members.tombstone(about);
    if (tombstone === undefined || incarnation > tombstone.incarnation) return;
    if (!this.corrections.allows(about, this.env.clock.monotonicMs())) return;
    const { incarnation: goneAt, reason } = tombstone;
    this.outbox.push(to, from, 'datagram', {
      kind: 'gone',
      id: about,
      incarnation: goneAt,
      reason,
      by: this.own.id,
    });
  }

  // -- Hosts that act alive ----------------------------------------------------------------------------------

  /** Tells a host that it is held as gone, once in a while. The host at its address, if another, is introduced. */
  notice(id: HostId, to: Address, path: Path = 'datagram'): void {
    const tombstone = this.view.members.tombstone(id);
    if (tombstone === undefined || tombstone.reason === 'left') return;
    if (!this.notices.allows(paceKey(id, path), this.env.clock.monotonicMs())) return;
    const { incarnation, reason } = tombstone;
    this.outbox.push(to, id, path, { kind: 'notice', id, incarnation, reason });
    const rival = reason === 'replaced' ? this.view.members.at(to) : undefined;
    if (rival !== undefined) this.outbox.push(to, id, path, { kind: 'alive', record: rival.record });
  }

  /** Tells a suspect that is still sending that it is suspected, so that it can refute. */
  accuse({ record: { id, address, incarnation: known }, suspicion }: Member): void {
    const incarnation = suspicion?.incarnation ?? known;
    if (!this.notices.allows(id, this.env.clock.monotonicMs())) return;
    this.outbox.push(address, id, 'datagram', { kind: 'suspect', id, incarnation, by: this.own.id });
  }

  /**
   * Handles a packet from a host that is not in the view. The host is notified that it counts as gone, or its record is
   * requested.
   */
  onStranger(id: HostId, incarnation: number, from: Address, path: Path): void {
    const tombstone = this.view.members.tombstone(id);
    const known = this.healer.get(id)?.record.address;
    // The source of a stream is no address that one could answer to.
    const to = known ?? (path === 'datagram' ? from : undefined);
    if (to === undefined) return;
    if (tombstone !== undefined && incarnation <= tombstone.incarnation) this.notice(id, to, path);
    else if (this.requests.allows(paceKey(id, path), this.env.clock.monotonicMs()))
      this.join(to, id, true, path);
  }

  /** Handles a notice that `from` considers this host gone: refutes it and sends the new record at once. */
  onNotice({ incarnation, reason }: Notice, from: HostId, fromAddress: Address, path: Path): void {
    if (!isIncarnation(incarnation) || this.view.isLeaving) return;
    const isEvicted = reason === 'evicted';
    if (isEvicted || incarnation >= this.own.incarnation)
      this.view.gone(this.own.id, incarnation, reason, from);
    if (isEvicted) return;
    const to = this.view.members.get(from)?.record.address ?? this.healer.get(from)?.record.address;
    const responseTo = to ?? (path === 'datagram' ? fromAddress : undefined);
    if (responseTo !== undefined && this.requests.allows(paceKey(from, path), this.env.clock.monotonicMs()))
      this.join(responseTo, from, true, path);
  }
}

/** Each path has a rate limit of its own, so that datagrams which never arrive do not use up that of the stream. */
function paceKey(id: HostId, path: Path): number {
  return path === 'datagram' ? id : -id;
}
