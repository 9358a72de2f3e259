import type { ClusterClock } from '../../../common/base/env.js';
import type { Waiting } from '../../../common/clients/lag.js';
import type { Responses } from '../../control/nodes.js';
import { type Consumer, type Member, type NodeLag, type Row, tableOf } from './table.js';
import { type Trend, Trends, WINDOW_MS_MAX, WINDOW_MS_MIN } from './trends.js';

/** A consumer keeps up while its oldest message is younger than this. */
const CURRENT_MS = 5_000;

export const LAG_STATES = ['current', 'shrinking', 'behind'] as const;

export interface Amounts {
  readonly messages: number;
  readonly bytes: number;
  readonly oldestAgeMs?: number | undefined;
  readonly isEstimate?: boolean | undefined;
}

/** One row of the table, as the API returns it. */
export interface Lag extends Consumer, Amounts {
  readonly state: (typeof LAG_STATES)[number];
  readonly inPerSecond?: number | undefined;
  readonly outPerSecond?: number | undefined;
  readonly drainMs?: number | undefined;
  readonly connectedMembers: number;
  readonly offlineMembers: number;
}

export interface Entry {
  readonly key: string;
  readonly lag: Lag;
  readonly members: readonly Member[];
  /** The time that the rates cover. */
  readonly windowMs: number | undefined;
}

export interface Reading {
  /** The cluster time of the reading. */
  readonly atMs: number;
  /** The rows with the oldest messages come first. */
  readonly entries: readonly Entry[];
  readonly missing: readonly string[];
  /** The missing nodes that are still members, and may thus have clients. */
  readonly silent: readonly string[];
  readonly isCut: boolean;
}

export interface ReadingSources {
  readonly clock: ClusterClock;
  requestAll(): Promise<Pick<Responses<NodeLag>, 'responses' | 'missing' | 'lost'>>;
  sleep(ms: number): Promise<void>;
}

/** Reads the table of the whole cluster. Callers that come at the same time share one reading. */
export class Readings {
  private readonly sources: ReadingSources;
  private readonly trends = new Trends();
  private running: Promise<Reading> | undefined;
  private last: { readonly reading: Reading; readonly endedMs: number } | undefined;

  constructor(sources: ReadingSources) {
    this.sources = sources;
  }

  /** Returns a new reading, or the last one if it has ended within `ageMsMax`. */
  async read(ageMsMax = 0): Promise<Reading> {
    const { last } = this;
    if (last !== undefined && this.sources.clock.monotonicMs() - last.endedMs < ageMsMax) return last.reading;
    return (this.running ??= this.readAll().finally(() => (this.running = undefined)));
  }

  /** Like `read`, but reads again a moment later if one of the wanted rows has no recent rates. */
  async readWithRates(isWanted: (lag: Lag) => boolean, ageMsMax = 0): Promise<Reading> {
    const reading = await this.read(ageMsMax);
    const lacksRates = ({ lag, windowMs }: Entry) =>
      (windowMs === undefined || windowMs > WINDOW_MS_MAX) && isWanted(lag);
    if (!reading.entries.some(lacksRates)) return reading;
    // A timer may fire a little early.
    await this.sources.sleep(WINDOW_MS_MIN + 10);
    return this.read();
  }

  private async readAll(): Promise<Reading> {
    const { clock } = this.sources;
    const [atMs, startedMs] = [clock.clusterMs(), clock.monotonicMs()];
    const { responses, missing, lost } = await this.sources.requestAll();
    const nodes = responses.map(({ value }) => value);
    const rows = tableOf(nodes);
    // The counts of a node that leaves or returns would look like traffic.
    if (missing.join() !== this.last?.reading.missing.join()) this.trends.clear();
    const trends = this.trends.add(rows, startedMs);
    const entries = rows.map((row, at) => entryOf(row, trends[at], atMs)).sort(oldestFirst);
    const silent = missing.filter(name => !lost.includes(name));
    const reading = { atMs, entries, missing, silent, isCut: nodes.some(({ isCut }) => isCut) };
    this.last = { reading, endedMs: clock.monotonicMs() };
    return reading;
  }
}

export function amountsOf({ messages, bytes, oldestAtMs, isEstimate }: Waiting, atMs: number): Amounts {
  const oldestAgeMs = oldestAtMs === undefined ? undefined : Math.max(0, Math.round(atMs - oldestAtMs));
  return { messages, bytes, oldestAgeMs, isEstimate };
}

function entryOf(row: Row, trend: Trend | undefined, atMs: number): Entry {
  const { key, tenant, kind, name, members } = row;
  const amounts = amountsOf(row.waiting, atMs);
  const { inPerSecond = 0, outPerSecond = 0 } = trend ?? {};
  const isCurrent = (amounts.oldestAgeMs ?? 0) < CURRENT_MS;
  const state = isCurrent ? 'current' : outPerSecond > inPerSecond ? 'shrinking' : 'behind';
  const drainMs = isCurrent ? 0 : Math.round((amounts.messages * 1_000) / (outPerSecond - inPerSecond));
  const connectedMembers = members.reduce((count, { isConnected }) => count + Number(isConnected), 0);
  const lag: Lag = {
    tenant,
    kind,
    name,
    state,
    ...amounts,
    inPerSecond: trend && rounded(inPerSecond),
    outPerSecond: trend && rounded(outPerSecond),
    drainMs: state === 'behind' ? undefined : drainMs,
    connectedMembers,
    offlineMembers: members.length - connectedMembers,
  };
  return { key, lag, members, windowMs: trend?.windowMs };
}

function rounded(rate: number): number {
  return Math.round(rate * 100) / 100;
}

/** The rows that keep up are sorted by name, so that they do not swap places at each reading. */
function oldestFirst(one: Entry, other: Entry): number {
  const ageOf = ({ lag }: Entry) => (lag.state === 'current' ? 0 : lag.oldestAgeMs!);
  return ageOf(other) - ageOf(one) || (one.key < other.key ? -1 : 1);
}
