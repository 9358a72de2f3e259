import type { Context } from '../context.js';
import type { Healer } from '../joins/healer.js';
import type { MissingStores } from '../joins/missing-stores.js';
import type { Seeds } from '../joins/seeds.js';
import type { Address, Claim, ConflictKind, HostId, HostRecord, Message, Packet, Path } from '../message.js';
import { Pace } from '../pace.js';
import { isHostRecord, isLater } from '../view/host-record.js';
import type { View } from '../view/view.js';
import { type DataIdentity, hasData, isOtherData } from './data-identity.js';
import type { StoreClaims } from './store-claims.js';

type ConflictMessage = Extract<Message, { kind: 'conflict' }>;

/** A host that is kept out of the view, because it has other data or a copy of a running store. */
export interface Conflict {
  readonly kind: ConflictKind;
  readonly host: HostRecord;
  /** For a copy, the name and address of the host that runs the store. */
  readonly owner: string;
  /** True if that host has yielded, to this one or to another, and so has stopped serving. */
  readonly hasYielded: boolean;
  /** The wall clock of the last contact. */
  readonly lastMs: number;
}

/** This host has yielded to another one that has precedence in a conflict, and so must not serve clients. */
export interface Yielded {
  readonly kind: ConflictKind;
  /** The name and address of the host that has precedence. */
  readonly to: string;
  /** True if this host is out of the cluster until its process starts again. */
  readonly isFinal: boolean;
}

/** A host's precedence in a conflict. The lower rank yields, and at equal ranks the host that started later. */
export const RANK = {
  YIELDED: 0,
  /** The host is alone, and has the other one as a seed. */
  JOINING: 1,
  ALONE: 2,
  CLUSTER: 3,
  /** The host is alone, but its data belongs to a cluster. It ranks between ALONE and CLUSTER. */
  LAST_MEMBER: 4,
} as const;

/** Orders the ranks. LAST_MEMBER has the highest number on the wire, but comes just below CLUSTER. */
function precedenceOf(rank: number): number {
  return rank === RANK.LAST_MEMBER ? RANK.CLUSTER - 0.5 : rank;
}

/** Conflicts that are kept; the one that was quiet for longest is dropped. */
const CONFLICTS_MAX = 64;
/** The decision about a known conflict is made again after this time, because the ranks may have changed. */
const DECIDED_MS = 5_000;
/** The rate limits of exchanges that this host starts: per host, and for all hosts together. */
const EXCHANGE_GAP_MS = 250;
const EXCHANGES_PER_SECOND = 16;
const LOG_GAP_MS = 60_000;
const LOGS_PER_SECOND = 4;
/** A host that has withdrawn says so this often, so that the doctor of the cluster keeps reporting it. */
const REMINDER_MS = 10_000;
/** The length limit of an owner that is copied from a packet. */
const OWNER_UNITS_MAX = 600;

const LOG_MESSAGES: Readonly<Record<ConflictKind, string>> = {
  data: 'a host has other data than this one, so the two do not form a cluster; run "shoalmq cluster doctor"',
  store:
    'two hosts have the same store, because a data directory was copied, and only one may run; run "shoalmq cluster doctor"',
};

export function labelOf({ name, address }: HostRecord): string {
  return `${name} (${address})`;
}

/** Returns whether the messages are a first contact, whose packet carries a complete claim. */
export function isIntroduction(messages: readonly Message[]): boolean {
  return messages.some(({ kind }) => kind === 'join' || kind === 'conflict');
}

/** The parts of the machine that conflicts are decided with. */
export interface ConflictParts extends Context {
  readonly view: View;
  readonly seeds: Seeds;
  readonly healer: Healer;
  readonly missingStores: MissingStores;
  readonly identity: DataIdentity;
  readonly storeClaims: StoreClaims;
}

/**
 * Keeps hosts with other data, and second processes of a store, out of the view. Every packet carries its sender's
 * claim. A packet whose claim conflicts is dropped, and the two hosts exchange `conflict` messages to decide which of
 * them yields.
 *
 * | conflict | decision |
 * | --- | --- |
 * | other data, and both hosts have peers | neither yields: two clusters go on separately |
 * | other data, and a host is alone | the lower rank yields, until a host with its own data appears |
 * | the same store | the lower rank withdraws until its process starts again |
 * | the store of a third host | the newcomer withdraws, once that host has proved to be alive (store-claims.ts) |
 *
 * A host that has yielded refuses hosts without data, and they refuse it, so that it gains no followers.
 */
export class Conflicts {
  yielded: Yielded | undefined;
  /** The time of the next reminder of a host that has withdrawn. */
  nextMs = Number.POSITIVE_INFINITY;
  private readonly parts: ConflictParts;
  private readonly rows = new Map<HostId, Conflict>();
  private readonly exchanges = new Pace<HostId>(EXCHANGE_GAP_MS, EXCHANGES_PER_SECOND);
  private readonly logs = new Pace<HostId>(LOG_GAP_MS, LOGS_PER_SECOND);
  private reminded: Address = '';

  constructor(parts: ConflictParts) {
    this.parts = parts;
  }

  get size(): number {
    return this.rows.size + this.exchanges.size + this.logs.size;
  }

  /** Returns the conflicts, except with hosts whose address another member has taken since. */
  all(): Conflict[] {
    const { members } = this.parts.view;
    return [...this.rows.values()].filter(
      ({ host }) => (members.at(host.address)?.record.id ?? host.id) === host.id,
    );
  }

  /** Returns whether a host is known to be in conflict with this one. */
  has(id: HostId): boolean {
    return this.rows.has(id);
  }

  claim(messages: readonly Message[]): Claim | undefined {
    return this.parts.identity.claim(isIntroduction(messages), this.yielded !== undefined);
  }

  /** Returns the conflict between the claims of this host and of a packet's sender, if there is one. */
  kindOf({ claim, messages }: Packet): ConflictKind | undefined {
    const { identity } = this.parts;
    if (claim === undefined) return this.yielded === undefined ? undefined : 'data';
    if (claim.store !== 0 && claim.store === identity.store) return 'store';
    const ours = identity.keySpaces;
    const gainsFollower =
      (this.yielded !== undefined && !hasData(claim.keySpaces)) || (claim.hasYielded && !hasData(ours));
    return gainsFollower || isOtherData(ours, claim.keySpaces, isIntroduction(messages)) ? 'data' : undefined;
  }

  /** Returns whether a packet of another host may be handled. Otherwise it answers the sender as necessary. */
  admits(packet: Packet, from: Address, path: Path): boolean {
    const { identity, storeClaims, view } = this.parts;
    const kind = this.kindOf(packet);
    const told = packet.messages.find(message => message.kind === 'conflict');
    if (told !== undefined) {
      if (isHostRecord(told.record) && told.record.id === packet.from)
        this.onConflict(told, kind, from, path);
      return false;
    }
    const joining = packet.messages.find(message => message.kind === 'join')?.record;
    const record = joining !== undefined && isHostRecord(joining) ? joining : undefined;
    const member = view.members.get(packet.from);
    const source = path === 'datagram' ? from : undefined;
    const advertised = (record ?? member?.record)?.address;
    if (kind !== undefined) {
      const to = source ?? advertised;
      if (to !== undefined && this.isDue(packet.from))
        this.send(to, { why: kind, rank: this.rankAgainst(kind, to, advertised), reply: true, owner: '' });
      return false;
    }
    if (member === undefined && storeClaims.holdsBack(packet, record, source)) return false;
    if (packet.claim !== undefined) identity.adopt(packet.claim.keySpaces);
    this.rows.delete(packet.from);
    this.yielded = undefined;
    return true;
  }

  private onConflict(told: ConflictMessage, kind: ConflictKind | undefined, from: Address, path: Path): void {
    const { own } = this.parts;
    const { record, reply } = told;
    const to = path === 'datagram' ? from : record.address;
    const hasYielded = told.rank === RANK.YIELDED;
    if (told.owner !== '') {
      const owner = told.owner.slice(0, OWNER_UNITS_MAX);
      if (hasYielded) this.note({ kind: told.why, host: record, owner, hasYielded });
      // After a partition each side would refuse the other's process, so a host with peers waits to meet its copy.
      else if (this.isAlone) this.withdraw(owner, to);
      return;
    }
    if (kind === undefined) return;
    this.note({ kind, host: record, owner: kind === 'store' ? labelOf(own.record) : '', hasYielded });
    const rank = this.rankAgainst(kind, to, record.address);
    if (reply) this.send(to, { why: kind, rank, reply: false, owner: '' });
    const lead = precedenceOf(rank) - precedenceOf(told.rank);
    const isSecond = lead === 0 ? isLater(own.record, record) : lead < 0;
    if (!isSecond || hasYielded) return;
    if (kind === 'store') this.withdraw(labelOf(record), to);
    else if (rank !== RANK.CLUSTER) this.yielded ??= { kind, to: labelOf(record), isFinal: false };
  }

  /** True if the view has no other host, apart from those that are about to fail because of a conflict. */
  private get isAlone(): boolean {
    return this.parts.view.members.list.every(({ record }) => this.rows.has(record.id));
  }

  private rankAgainst(kind: ConflictKind, source: Address, advertised = source): number {
    const { seeds, identity } = this.parts;
    if (this.yielded !== undefined) return RANK.YIELDED;
    if (!this.isAlone) return RANK.CLUSTER;
    if (kind === 'data' && identity.isReplicated) return RANK.LAST_MEMBER;
    return seeds.has(source) || seeds.has(advertised) ? RANK.JOINING : RANK.ALONE;
  }

  /** Returns whether to start an exchange with a host now. */
  private isDue(id: HostId): boolean {
    const { clock } = this.parts.env;
    const ageMs = Math.abs(clock.wallMs() - (this.rows.get(id)?.lastMs ?? 0));
    return ageMs >= DECIDED_MS && this.exchanges.allows(id, clock.monotonicMs());
  }

  /** Sends a conflict in a packet of its own, because the receiver drops the rest of that packet. */
  private send(to: Address, fields: Omit<ConflictMessage, 'kind' | 'record'>): void {
    const { outbox, own } = this.parts;
    outbox.pushAlone(to, { kind: 'conflict', record: own.record, ...fields });
  }

  /** Refuses a newcomer whose store is run by `owner`, a member that has just proved to be alive. */
  refuseCopy(host: HostRecord, to: Address, owner: HostRecord): void {
    this.note({ kind: 'store', host, owner: labelOf(owner), hasYielded: false });
    this.send(to, { why: 'store', rank: RANK.CLUSTER, reply: false, owner: labelOf(owner) });
  }

  /** Takes this host out of the cluster until its process starts again. The host at `reminded` keeps hearing of it. */
  private withdraw(to: string, reminded: Address): void {
    this.yielded = { kind: 'store', to, isFinal: true };
    this.reminded = reminded;
    this.nextMs = this.parts.env.clock.monotonicMs();
  }

  /** Sends the reminder of a host that has withdrawn. */
  tick(nowMs: number): void {
    if (nowMs < this.nextMs || this.yielded === undefined) return;
    this.nextMs = nowMs + REMINDER_MS;
    const { kind, to } = this.yielded;
    this.send(this.reminded, { why: kind, rank: RANK.YIELDED, reply: false, owner: to });
  }

  private note(conflict: Omit<Conflict, 'lastMs'>): void {
    const { rows, parts } = this;
    const { clock, log } = parts.env;
    const { kind, host } = conflict;
    for (const [id, row] of rows) if (id === host.id || row.host.address === host.address) rows.delete(id);
    rows.set(host.id, { ...conflict, lastMs: clock.wallMs() });
    if (rows.size > CONFLICTS_MAX) rows.delete(rows.keys().next().value!);
    // Looking for a lost host there would keep the two sides in contact after their seeds were corrected.
    for (const { record } of parts.healer.all())
      if (record.address === host.address) parts.healer.delete(record.id);
    parts.missingStores.forget(host.address);
    if (this.logs.allows(host.id, clock.monotonicMs()))
      log.error({ host: host.name, address: host.address }, LOG_MESSAGES[kind]);
  }
}
