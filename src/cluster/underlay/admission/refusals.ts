import type { Env } from '../../../common/base/env.js';
import type { Refusal } from '../machine.js';
import type { Address } from '../message.js';

/** Rows that are kept; the one that was quiet for longest is dropped. */
export const REFUSALS_MAX = 256;

/** Each row is logged at most once in this time. */
const LOG_INTERVAL_MS = 60_000;

/** The limit on log lines for all rows together, so that forged sender addresses cannot fill the log. */
const LOGS_PER_MINUTE_MAX = 16;

/** The length limit of text that is copied from a foreign packet into the log. */
export const DETAIL_UNITS_MAX = 64;

/** The log message for the case that the other side refused this host. */
const REFUSED_MESSAGE = 'this host was refused by one of another environment (cluster.env)';

const LOG_MESSAGES: Readonly<Record<Refusal['why'], string>> = {
  environment: 'a host of another environment (cluster.env) tried to join and was refused',
  key: 'a packet was sealed with another key (cluster.key) and was dropped',
  replay: 'a packet arrived a second time or far too late and was dropped',
  malformed: 'a malformed packet was dropped',
  evicted: 'a host that an operator evicted sent a packet and was refused',
};

/**
 * The limit on rows per host and reason, because streams and NAT use a new port each time. Packets from further ports
 * are counted in the latest row.
 */
const ROWS_PER_HOST_MAX = 4;

function hostOf(address: Address): string {
  const colon = address.lastIndexOf(':');
  return colon > address.lastIndexOf(']') ? address.slice(0, colon) : address;
}

interface Row {
  readonly address: Address;
  readonly why: Refusal['why'];
  detail: string;
  count: number;
  lastMs: number;
  loggedMs: number;
}

/** Counts refused packets for `cluster doctor`, and logs them once a minute for each sender. */
export class Refusals {
  private readonly env: Env;
  private readonly rows = new Map<string, Row>();
  private minuteMs = Number.NEGATIVE_INFINITY;
  private loggedInMinute = 0;

  constructor(env: Env) {
    this.env = env;
  }

  get size(): number {
    return this.rows.size;
  }

  /**
   * Records a refusal. Returns true once a minute, when the sender may be answered too. `isTheirs` means that the other
   * side refused.
   */
  note(address: Address, reason: Refusal['why'], detail: string, isTheirs = false): boolean {
    const nowMs = this.env.clock.monotonicMs();
    const key = `${reason} ${address}`;
    const row = this.rows.get(key) ?? this.rowOfHost(address, reason) ?? this.newRow(key, address, reason);
    row.count += 1;
    row.lastMs = this.env.clock.wallMs();
    if (detail !== '') row.detail = detail.slice(0, DETAIL_UNITS_MAX);
    if (nowMs - row.loggedMs < LOG_INTERVAL_MS || !this.mayLog(nowMs)) return false;
    row.loggedMs = nowMs;
    this.env.log.warn(
      { address, detail: row.detail, count: row.count },
      isTheirs ? REFUSED_MESSAGE : LOG_MESSAGES[reason],
    );
    return true;
  }

  all(): Refusal[] {
    return [...this.rows.values()].map(({ address, why, detail, count, lastMs }) => ({
      address,
      why,
      detail,
      count,
      lastMs,
    }));
  }

  /** The latest row of the same host, when it has as many as it may have. */
  private rowOfHost(address: Address, reason: Refusal['why']): Row | undefined {
    const host = hostOf(address);
    let count = 0;
    let latest: Row | undefined;
    for (const row of this.rows.values()) {
      if (row.why !== reason || hostOf(row.address) !== host) continue;
      count += 1;
      latest = row;
    }
    return count >= ROWS_PER_HOST_MAX ? latest : undefined;
  }

  private newRow(key: string, address: Address, reason: Refusal['why']): Row {
    if (this.rows.size >= REFUSALS_MAX) this.dropQuietest();
    const row: Row = {
      address,
      why: reason,
      detail: '',
      count: 0,
      lastMs: 0,
      loggedMs: Number.NEGATIVE_INFINITY,
    };
    this.rows.set(key, row);
    return row;
  }

  private dropQuietest(): void {
    let quietest = '';
    let lastMs = Number.POSITIVE_INFINITY;
    for (const [key, row] of this.rows) {
      if (row.lastMs >= lastMs) continue;
      quietest = key;
      lastMs = row.lastMs;
    }
    this.rows.delete(quietest);
  }

  private mayLog(nowMs: number): boolean {
    if (nowMs - this.minuteMs >= LOG_INTERVAL_MS) {
      this.minuteMs = nowMs;
      this.loggedInMinute = 0;
    }
    if (this.loggedInMinute >= LOGS_PER_MINUTE_MAX) return false;
    this.loggedInMinute += 1;
    return true;
  }
}
