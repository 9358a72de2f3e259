import { formatRange, parseAddress, parseRange, rangeAround } from '../../common/base/address.js';
import { prefixOf, type RecordChange, type RecordKind, readRecord } from './records.js';

export const BAN_KINDS = ['clientId', 'user', 'address'] as const;
export type BanKind = (typeof BAN_KINDS)[number];

/** The clients that a ban applies to. No two bans have the same target. */
export interface BanTarget {
  readonly kind: BanKind;
  /** A client id, a user name, or an address range in the form of `formatRange`. */
  readonly who: string;
  /** The ban applies to all tenants if this is absent. */
  readonly tenant?: string | undefined;
}

export interface Ban extends BanTarget {
  readonly reason: string;
  /** The operator who made the ban. */
  readonly by: string;
  readonly atMs: number;
  /** The ban is permanent if this is absent. */
  readonly untilMs?: number | undefined;
}

export const BAN: RecordKind<Ban> = {
  name: 'ban',
  read(json) {
    const ban = json as Ban;
    const { kind, who, tenant = '', reason, by, atMs, untilMs = 0 } = ban;
    const areTexts = [who, tenant, reason, by].every(field => typeof field === 'string');
    if (!areTexts || !BAN_KINDS.includes(kind) || ![atMs, untilMs].every(Number.isFinite)) return undefined;
    return kind !== 'address' || canonicalRange(who) === who ? ban : undefined;
  },
};

export function banId({ kind, who, tenant }: BanTarget): string {
  return `${banIdPrefix(tenant)}${kind}/${who}`;
}

/** Returns the beginning of the ids of a tenant's bans. It has the name's length, because a name may contain a slash. */
export function banIdPrefix(tenant = ''): string {
  return `${tenant.length}/${tenant}/`;
}

/** Returns the part of a ban's id that `banIdPrefix` has made. */
export function banIdPrefixOf(id: string): string {
  return id.slice(0, id.indexOf('/') + Number.parseInt(id, 10) + 2);
}

export function isInForce({ untilMs }: Ban, nowMs: number): boolean {
  return untilMs === undefined || untilMs > nowMs;
}

/** Returns the canonical text of an address or range, or undefined if the text is neither. */
export function canonicalRange(text: string): string | undefined {
  const range = parseRange(text);
  return range && formatRange(range);
}

/** The facts about a client that bans match. `tenant` and `user` are undefined before authentication. */
export interface BanCandidate {
  readonly tenant?: string | undefined;
  readonly clientId: string;
  readonly user?: string | undefined;
  readonly address: string;
}

const PREFIX = prefixOf(BAN);

/** Matches clients against bans. A check costs a few lookups for each prefix length in use, however many bans exist. */
export class BanList {
  private readonly byRecord = new Map<string, Ban>();
  private readonly byTarget = new Map<string, Ban>();
  /** The number of address bans with each prefix length, by tenant, so that one tenant's bans slow down no other. */
  private readonly prefixLengths = new Map<string | undefined, Map<number, number>>();

  get isEmpty(): boolean {
    return this.byRecord.size === 0;
  }

  /** Applies the change of a record of any kind. Returns true if it added or replaced a ban. */
  apply([key, text]: RecordChange): boolean {
    if (!key.startsWith(PREFIX)) return false;
    const previous = this.byRecord.get(key);
    if (previous !== undefined) {
      this.byRecord.delete(key);
      this.byTarget.delete(this.index(previous, -1));
    }
    const ban = readRecord(BAN, text);
    if (ban === undefined || key !== PREFIX + banId(ban)) return false;
    this.byRecord.set(key, ban);
    this.byTarget.set(this.index(ban, 1), ban);
    return true;
  }

  /** Returns a ban's key in `byTarget`, and adds `step` to the count of its prefix length. */
  private index(ban: Ban, step: number): string {
    if (ban.kind !== 'address') return banId(ban);
    const { first, prefixBits } = parseRange(ban.who)!;
    const counts = this.prefixLengths.get(ban.tenant) ?? new Map<number, number>();
    counts.set(prefixBits, (counts.get(prefixBits) ?? 0) + step);
    if (counts.get(prefixBits) === 0) counts.delete(prefixBits);
    if (counts.size === 0) this.prefixLengths.delete(ban.tenant);
    else this.prefixLengths.set(ban.tenant, counts);
    return banId({ ...ban, who: `${first}/${prefixBits}` });
  }

  /** Returns a ban that is in force for the client, if there is one. */
  find(client: BanCandidate, nowMs: number): Ban | undefined {
    const forAll = this.findAmong(undefined, client, nowMs);
    return forAll ?? (client.tenant === undefined ? undefined : this.findAmong(client.tenant, client, nowMs));
  }

  /** Searches the bans of one tenant, or the bans for all tenants if `tenant` is undefined. */
  private findAmong(tenant: string | undefined, client: BanCandidate, nowMs: number): Ban | undefined {
    const inForce = (kind: BanKind, who: string) => {
      const ban = this.byTarget.get(banId({ kind, who, tenant }));
      return ban !== undefined && isInForce(ban, nowMs) ? ban : undefined;
    };
    let ban = inForce('clientId', client.clientId);
    if (client.user) ban ??= inForce('user', client.user);
    // A password file names the user of a tenant in this way, so operators do too.
    if (client.user && client.tenant !== undefined)
      ban ??= inForce('user', `${client.tenant}/${client.user}`);
    const lengths = this.prefixLengths.get(tenant);
    const bits = lengths && parseAddress(client.address);
    if (bits !== undefined)
      for (const length of lengths!.keys())
        ban ??= inForce('address', `${rangeAround(bits, length).first}/${length}`);
    return ban;
  }
}
