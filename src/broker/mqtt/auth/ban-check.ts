import { type BanCandidate, BanList } from '../../records/bans.js';
import type { RecordChange } from '../../records/records.js';
import type { RecordsGate } from './records-gate.js';

const BANNED_THING = { clientId: 'client id', user: 'user', address: 'address' } as const;

/** The records that decide on logins and wills. */
export interface LoginRecords {
  readonly bans: BanCheck;
  /** Null on a standalone node, whose records are always current. */
  gate: RecordsGate | null;
}

/** Enforces bans on one mqtt thread: at CONNECT, and on open connections after a ban was added. */
export class BanCheck {
  /** The number of ticks for which the sweep over the connections still has to check bans. */
  private sweepsLeft = 0;
  private readonly bans = new BanList();
  private readonly ticksPerRound: number;

  constructor(ticksPerRound: number) {
    this.ticksPerRound = ticksPerRound;
  }

  apply(changes: readonly RecordChange[]): void {
    for (const change of changes) if (this.bans.apply(change)) this.sweepsLeft = this.ticksPerRound;
  }

  /** Returns whether this tick's sweep has to check the bans. The sweep calls it once per tick. */
  takeSweep(): boolean {
    return this.sweepsLeft > 0 && this.sweepsLeft-- > 0;
  }

  get isEmpty(): boolean {
    return this.bans.isEmpty;
  }

  /** Returns the reason why a client is banned, if it is. The operator's reason is left out, because the client reads this. */
  reasonAgainst(client: BanCandidate, nowMs: number): string | undefined {
    const ban = this.bans.isEmpty ? undefined : this.bans.find(client, nowMs);
    return ban && `the ${BANNED_THING[ban.kind]} is banned`;
  }
}
