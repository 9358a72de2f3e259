/** Ranks and counts devices by their joined summaries, and describes each for an operator. */
import {
  breakWeight,
  clientOfKey,
  isBreak,
  OUTCOME,
  type RecentTraffic,
  STANDING,
  type Summary,
  trafficWeight,
} from '../../clients/device-record.js';
import { type DeviceView, TRAFFIC_VIEWS } from '../../clients/device-views.js';
import type { Device, DeviceConnection } from '../../clients/devices.js';
import { BRIDGE_ID_PREFIX } from '../../contract/bridges.js';

const RECONNECTS_MIN = 3;
/** The successor of a connection that was taken over has opened its session within this time. */
const TAKEOVER_MS = 5_000;
const CONNECTIONS_SHOWN = 10;
/** Two devices behind one address displace each other sooner than one device notices that its link is dead. */
const CONTESTED_MS = 15_000;
/** This exceeds every time, so that a score can order by a class first. */
const CLASS_SCORE = 2 ** 44;

/** Keeps the highest devices of one view, and the counts of all views. */
export class Ranking {
  readonly counts = { gone: 0, lost: 0, silent: 0, neverPublished: 0, reconnecting: 0 };
  readonly traffic: RecentTraffic = { messagesIn: 0, bytesIn: 0, messagesOut: 0, bytesOut: 0 };
  total = 0;
  private readonly view: DeviceView;
  private readonly limit: number;
  private readonly nowMs: number;
  private readonly silentUntilMs: number;
  private readonly top: { readonly key: string; readonly score: number }[] = [];
  /** A device needs a higher score to enter `top`. */
  private scoreMin = Number.NEGATIVE_INFINITY;

  constructor(view: DeviceView, limit: number, silentSeconds: number, nowMs: number) {
    this.view = view;
    this.limit = limit;
    this.nowMs = nowMs;
    this.silentUntilMs = nowMs - silentSeconds * 1000;
  }

  add(key: string, summary: Summary): void {
    this.count(key, summary);
    const score = this.scoreOf(key, summary);
    if (score === undefined) return;
    this.total++;
    if (score <= this.scoreMin) return;
    if (this.top.push({ key, score }) === 2 * this.limit) this.scoreMin = this.cut().at(-1)!.score;
  }

  keys(): string[] {
    return this.cut().map(({ key }) => key);
  }

  /** Returns undefined if the device does not belong to the view. */
  scoreOf(key: string, summary: Summary): number | undefined {
    const { view, nowMs } = this;
    const { outcome, standing, atMs, publishedAtMs } = summary;
    switch (view) {
      case 'gone': {
        const rank = Math.min(outcome, OUTCOME.LOST) * (STANDING.ESTABLISHED + 1) + standing;
        return isGone(summary, nowMs) ? rank * CLASS_SCORE + atMs : undefined;
      }
      case 'silent':
        return isConnectedDevice(key, summary) && publishedAtMs > 0 ? -publishedAtMs : undefined;
      case 'never-published':
        return isConnectedDevice(key, summary) && publishedAtMs === 0 ? 0 : undefined;
      case 'reconnecting': {
        const reconnects = reconnectsOf(summary, nowMs);
        return reconnects >= RECONNECTS_MIN ? reconnects : undefined;
      }
      default: {
        const amount = summary[TRAFFIC_VIEWS[view]] * trafficWeight(nowMs - atMs);
        return Math.round(amount) > 0 ? amount : undefined;
      }
    }
  }

  private cut(): Ranking['top'] {
    this.top.sort((one, other) => other.score - one.score).splice(this.limit);
    return this.top;
  }

  private count(key: string, summary: Summary): void {
    const { counts, traffic, nowMs } = this;
    const { outcome, standing, atMs, publishedAtMs } = summary;
    if (isGone(summary, nowMs)) {
      counts.gone++;
      if (isBreak(outcome) && standing !== STANDING.RANDOM) counts.lost++;
    } else if (isConnectedDevice(key, summary)) {
      if (publishedAtMs === 0) counts.neverPublished++;
      else if (publishedAtMs <= this.silentUntilMs) counts.silent++;
    }
    if (reconnectsOf(summary, nowMs) >= RECONNECTS_MIN) counts.reconnecting++;
    const weight = trafficWeight(nowMs - atMs);
    traffic.messagesIn += summary.messagesIn * weight;
    traffic.bytesIn += summary.bytesIn * weight;
    traffic.messagesOut += summary.messagesOut * weight;
    traffic.bytesOut += summary.bytesOut * weight;
  }
}

function isConnected({ outcome, atMs }: Summary, nowMs: number): boolean {
  return outcome === OUTCOME.CONNECTED || (outcome === OUTCOME.TAKEN_OVER && nowMs - atMs < TAKEOVER_MS);
}

function isGone(summary: Summary, nowMs: number): boolean {
  return summary.outcome !== OUTCOME.UNLISTED && !isConnected(summary, nowMs);
}

/** A bridge, a sink or a queue can cause traffic, but is no silent device. */
function isConnectedDevice(key: string, { outcome }: Summary): boolean {
  return outcome === OUTCOME.CONNECTED && !key.startsWith(BRIDGE_ID_PREFIX, key.indexOf('\0') + 1);
}

/** No connect has followed the last break of a device that is lost. */
function reconnectsOf({ breaks, outcome, atMs }: Summary, nowMs: number): number {
  const followed = breaks - (outcome === OUTCOME.LOST ? 1 : 0);
  return followed > 0 ? Math.round(followed * breakWeight(nowMs - atMs)) : 0;
}

export function roundedTraffic(traffic: RecentTraffic, weight = 1): RecentTraffic {
  return {
    messagesIn: Math.round(traffic.messagesIn * weight),
    bytesIn: Math.round(traffic.bytesIn * weight),
    messagesOut: Math.round(traffic.messagesOut * weight),
    bytesOut: Math.round(traffic.bytesOut * weight),
  };
}

/** The knowledge of all answering nodes about a device. */
export interface KnownDevice {
  readonly key: string;
  readonly summary: Summary;
  readonly connections: readonly DeviceConnection[];
}

/** `isWhole` is true if all nodes have answered. */
export function describeDevice(known: KnownDevice, nowMs: number, isWhole: boolean): Device {
  const { key, summary } = known;
  const endOf = ({ endedAtMs }: DeviceConnection) => endedAtMs ?? Number.MAX_SAFE_INTEGER;
  const connections = [...known.connections]
    .sort((one, other) => endOf(other) - endOf(one) || other.connectedAtMs - one.connectedAtMs)
    .slice(0, CONNECTIONS_SHOWN);
  const reconnects = reconnectsOf(summary, nowMs);
  const absence = isWhole ? absenceOf(summary, connections[0]!) : 'unknown';
  return {
    ...clientOfKey(key),
    state: isConnected(summary, nowMs) ? 'connected' : absence,
    lastPublishAtMs: summary.publishedAtMs || undefined,
    reconnects,
    sharedBy: reconnects >= RECONNECTS_MIN ? sharersOf(connections) : undefined,
    traffic: roundedTraffic(summary, trafficWeight(nowMs - summary.atMs)),
    connections,
  };
}

function absenceOf({ outcome }: Summary, { by }: DeviceConnection): Device['state'] {
  if (by === 'client' || outcome === OUTCOME.DISCONNECTED) return 'disconnected';
  return by === 'server' && !isBreak(outcome) ? 'sent-away' : 'lost';
}

/**
 * Returns the addresses of the devices that displace each other, if any do. One device on a bad link takes over its own
 * connections too, but it neither alternates between addresses nor does so within seconds.
 */
function sharersOf(connections: readonly DeviceConnection[]): string[] | undefined {
  const displaced = connections.filter(({ by }) => by === 'takeover');
  if (displaced.length < RECONNECTS_MIN) return undefined;
  const turns = displaced.map(({ address }) => address).filter((address, at, all) => address !== all[at - 1]);
  const addresses = [...new Set(turns)].sort();
  if (addresses.length > 1) return turns.length > addresses.length ? addresses : undefined;
  const brief = displaced.filter(({ connectedAtMs, endedAtMs }) => endedAtMs! - connectedAtMs < CONTESTED_MS);
  if (brief.length < RECONNECTS_MIN) return undefined;
  return displaced.slice(0, 2).map(({ address, port }) => `${address} port ${port}`);
}
