import { formatRange, parseAddress, parseRange, rangeAround } from './address.js';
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

/** Returns the id of a ban's record. The tenant's length keeps ids apart, because names may contain any character. */
export function banId({ kind, who, tenant = '' }: BanTarget): string {
  return `${kind}/${tenant.length}/${tenant}/${who}`;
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
  /** The number of address bans with each prefix length. */
  private readonly prefixLengths = new Map<number, number>();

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
    const count = (this.prefixLengths.get(prefixBits) ?? 0) + step;
    if (count === 0) this.prefixLengths.delete(prefixBits);
    else this.prefixLengths.set(prefixBits, count);
    return banId({ ...ban, who: `${first}/${prefixBits}` });
  }

  /** Returns a ban that is in force for the client, if there is one. */
  find({ tenant, clientId, user, address }: BanCandidate, nowMs: number): Ban | undefined {
    const inForce = (target: BanTarget) => {
      const ban = this.byTarget.get(banId(target));
      return ban !== undefined && isInForce(ban, nowMs) ? ban : undefined;
    };
    const matching = (kind: BanKind, who: string) => inForce({ kind, who }) ?? inForce({ kind, who, tenant });
    let ban = matching('clientId', clientId) ?? (user ? matching('user', user) : undefined);
    // A password file names the user of a tenant in this way, so operators do too.
    if (user && tenant !== undefined) ban ??= matching('user', `${tenant}/${user}`);
    const bits = this.prefixLengths.size > 0 ? parseAddress(address) : undefined;
    if (bits !== undefined)
      for (const length of this.prefixLengths.keys())
        ban ??= matching('address', `${rangeAround(bits, length).first}/${length}`);
    return ban;
  }
}
