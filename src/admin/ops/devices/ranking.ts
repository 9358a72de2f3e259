/** Ranks and counts devices by their joined summaries, and describes each for an operator. */
import {
  breakWeight,
  clientOfKey,
  isBreak,
  OUTCOME,
  type RecentTraffic,
  STANDING,
  type Summary,
  severityOf,
  trafficWeight,
} from '../../../common/clients/device-record.js';
import { type DeviceView, TRAFFIC_VIEWS } from '../../../common/clients/device-views.js';
import type { Device, DeviceConnection, Expectation } from '../../../common/clients/devices.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import type { DeviceVisitor, FoldedDevice } from './changing-ids.js';
import { type Expectations, silentSinceMs } from './expectations.js';

const RECONNECTS_MIN = 3;
/** The successor of a connection that was taken over has opened its session within this time. */
const TAKEOVER_MS = 5_000;
const CONNECTIONS_SHOWN = 10;
/** Two devices behind one address displace each other sooner than one device notices that its link is dead. */
const CONTESTED_MS = 15_000;
/** This exceeds every time, so that a score can order by a class first. */
const CLASS_SCORE = 2 ** 44;

export interface RankingSettings {
  readonly view: DeviceView;
  readonly limit: number;
  readonly silentSeconds: number;
  /** True if the changing ids of one device are ranked and counted as one. Whether it is late is always judged so. */
  readonly fold?: boolean | undefined;
}

export interface Ranked {
  readonly key: string;
  readonly score: number;
  /** It is set if the item stands for all ids of a device. */
  readonly folded: FoldedDevice | undefined;
  /** True if the item is only one of a device's ids, of which nothing is expected. */
  readonly isPart: boolean;
  /** A later id that may belong to the same device. */
  readonly successorKey: string | undefined;
}

function highestFirst(one: Ranked, other: Ranked): number {
  return other.score - one.score || (one.key < other.key ? -1 : 1);
}

/** Keeps the highest devices of one view, and the counts of all views. */
export class Ranking implements DeviceVisitor {
  readonly counts = {
    overdue: 0,
    overdueByEstimate: 0,
    possiblyOverdue: 0,
    inGrace: 0,
    changingIds: 0,
    possiblyReplaced: 0,
    overduePossiblyReplaced: 0,
    recorded: 0,
    recordedConnected: 0,
    gone: 0,
    lost: 0,
    silent: 0,
    neverPublished: 0,
    reconnecting: 0,
  };
  readonly traffic: RecentTraffic = { messagesIn: 0, bytesIn: 0, messagesOut: 0, bytesOut: 0 };
  total = 0;
  /** The tenants of the recorded ids, each as the beginning of a key. */
  readonly recordedTenants = new Set<string>();
  private readonly settings: RankingSettings;
  private readonly expectations: Expectations;
  private readonly nowMs: number;
  private readonly silentUntilMs: number;
  private readonly top: Ranked[] = [];
  /** A device must be higher than this one to enter `top`. */
  private lowest: Ranked | undefined;

  constructor(settings: RankingSettings, expectations: Expectations) {
    this.settings = settings;
    this.expectations = expectations;
    this.nowMs = expectations.nowMs;
    this.silentUntilMs = this.nowMs - settings.silentSeconds * 1000;
  }

  device(key: string, summary: Summary, folded: FoldedDevice | undefined, successorKey?: string): void {
    const isWhole = folded === undefined || this.settings.fold === true;
    this.countOverdue(this.expectations.of(key, summary), successorKey !== undefined);
    if (successorKey !== undefined) this.counts.possiblyReplaced++;
    if (folded === undefined) this.countRecord(key, summary);
    if (isWhole) this.count(key, summary);
    if (this.settings.view === 'changing-ids') return;
    if (isWhole || this.isOfLateDevices) this.rank(key, summary, folded, false, successorKey);
  }

  changingId(key: string, summary: Summary): void {
    this.countRecord(key, summary);
    this.counts.changingIds++;
    const { fold, view } = this.settings;
    if (!fold) this.count(key, summary);
    if (view === 'changing-ids' || !(fold || this.isOfLateDevices)) this.rank(key, summary, undefined, true);
  }

  /** Returns the highest devices. */
  cut(): Ranked[] {
    this.top.sort(highestFirst).splice(this.settings.limit);
    return this.top;
  }

  /** Returns undefined if the device does not belong to the view. */
  scoreOf(key: string, summary: Summary): number | undefined {
    const { nowMs } = this;
    const { view } = this.settings;
    const { outcome, standing, atMs, publishedAtMs } = summary;
    switch (view) {
      case 'overdue': {
        const expected = this.expectations.of(key, summary);
        if (expected?.status !== 'overdue' && expected?.status !== 'unknown') return undefined;
        const periods = (nowMs - silentSinceMs(summary)) / 1000 / expected.periodSeconds;
        return expected.status === 'overdue' ? periods : -1 / periods;
      }
      case 'grace': {
        const expected = this.expectations.of(key, summary);
        return expected?.status === 'grace' ? -expected.dueAtMs : undefined;
      }
      case 'changing-ids':
        return atMs;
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

  private get isOfLateDevices(): boolean {
    return this.settings.view === 'overdue' || this.settings.view === 'grace';
  }

  private rank(
    key: string,
    summary: Summary,
    folded: FoldedDevice | undefined,
    isPart: boolean,
    successorKey?: string,
  ): void {
    const score = this.scoreOf(key, summary);
    if (score === undefined) return;
    this.total++;
    const ranked = { key, score, folded, isPart, successorKey };
    if (this.lowest !== undefined && highestFirst(ranked, this.lowest) > 0) return;
    if (this.top.push(ranked) === 2 * this.settings.limit) this.lowest = this.cut().at(-1);
  }

  private countRecord(key: string, { outcome, timeline }: Summary): void {
    const isOpen = outcome === OUTCOME.CONNECTED;
    if (isOpen && timeline?.isSingle !== false) return;
    this.counts.recorded++;
    if (isOpen) this.counts.recordedConnected++;
    this.recordedTenants.add(key.slice(0, key.indexOf('\0')));
  }

  private countOverdue(expected: Expectation | undefined, mayBeReplaced: boolean): void {
    const { counts } = this;
    if (expected?.status === 'unknown') counts.possiblyOverdue++;
    else if (expected?.status === 'grace') counts.inGrace++;
    else if (expected?.status === 'overdue') {
      counts.overdue++;
      if (mayBeReplaced) counts.overduePossiblyReplaced++;
      if (expected.source === 'estimate') counts.overdueByEstimate++;
    }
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

export function describeDevice(
  known: KnownDevice,
  expectations: Expectations,
  folded?: FoldedDevice,
  successorKey?: string,
): Device {
  const { nowMs, isWhole } = expectations;
  const { key } = known;
  const { summary } = folded ?? known;
  const rule = expectations.rules.of(key);
  const endOf = ({ endedAtMs }: DeviceConnection) => endedAtMs ?? Number.MAX_SAFE_INTEGER;
  const connections = shownOf(
    known.connections.toSorted(
      (one, other) => endOf(other) - endOf(one) || other.connectedAtMs - one.connectedAtMs,
    ),
  );
  const reconnects = reconnectsOf(summary, nowMs);
  const absence = isWhole ? absenceOf(summary, connections[0]!) : 'unknown';
  return {
    ...clientOfKey(key),
    state: isConnected(summary, nowMs) ? 'connected' : absence,
    lastPublishAtMs: summary.publishedAtMs || undefined,
    expected: folded ? expectations.ofFolded(key, summary) : expectations.of(key, summary),
    exemptBy: rule?.periodSeconds === undefined ? rule?.prefix : undefined,
    folded: folded && { ids: folded.ids, prefix: folded.prefix },
    possiblyReplacedBy: successorKey && clientOfKey(successorKey).clientId,
    reconnects,
    sharedBy: reconnects >= RECONNECTS_MIN ? sharersOf(connections) : undefined,
    traffic: roundedTraffic(summary, trafficWeight(nowMs - summary.atMs)),
    connections,
  };
}

/** Returns the newest connections, and the most unusual older one if none of those has ended as unusually. */
function shownOf(sorted: readonly DeviceConnection[]): DeviceConnection[] {
  const highest = Math.max(...sorted.map(severityOf));
  const unusual = sorted.findIndex(one => severityOf(one) === highest);
  return sorted.filter((_, at) => at < CONNECTIONS_SHOWN || at === unusual);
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
  return displaced.slice(0, 2).map(({ address, port }) => (port === 0 ? address : `${address} port ${port}`));
}
