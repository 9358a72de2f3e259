import type { MainThread } from '../../../admin/control/worker.js';
import { CLOSE_FRONTENDS, REACH } from '../../../admin/ops/serving/thread-messages.js';
import {
  ALL_RETAINED,
  ALL_SESSIONS,
  type KeySpan,
  unreachedRanges,
} from '../../../admin/ops/serving/unreached.js';
import { monotonicMs } from '../../../common/base/io/steady-clock.js';
import { MODULE } from '../../../common/contract/hosts.js';
import type { RangeDirectory } from '../../../storage/kv/propose/range-directory.js';
import type { StoreDriver } from '../../../storage/store/io/driver.js';
import type { StoreRanges } from '../../../storage/store/store.js';
import { groupsOf, modulesOf } from '../modules.js';
import type { MeteredEngine } from './metered-engine.js';
import type { StoreWorkerInput } from './store-control.js';
import type { StoreNetwork } from './store-network.js';

export interface StoreParts {
  readonly network: StoreNetwork;
  readonly ranges: StoreRanges;
  readonly host: StoreDriver;
  readonly main: MainThread;
  readonly engine: MeteredEngine;
}

const TICK_MS = 100;
/** A sample ends at the tick that is nearest to a second. */
const SAMPLE_MS = 1_000 - TICK_MS / 2;
/** A disk that has limited its store for this share of a sample is near its limit. */
const LIMITED_SHARE = 1 / 3;

/**
 * Measures how slow a store of a cluster is (kv/balance/slowness.ts), samples its links (kv/balance/broken-links.ts), and
 * reports which leaders it reaches (ops/serving).
 */
export class StoreHealth {
  private readonly parts: StoreParts;
  private readonly group: string;
  private readonly hasSessions: boolean;
  private readonly hasRetained: boolean;
  /** The start of the current sample, and the engine's totals at that time. */
  private sampled = { atMs: monotonicMs(), flushes: 0, flushMs: 0, limitedMs: 0 };
  /** The time without work or flushes that had passed at the last tick, from an arbitrary origin. */
  private unusedMs = Number.POSITIVE_INFINITY;
  private stallMs = 0;

  constructor({ config, index, extra }: StoreWorkerInput, parts: StoreParts) {
    this.parts = parts;
    this.group = extra === undefined ? groupsOf(config)[index]! : '';
    this.hasSessions = (modulesOf(config) & MODULE.INBOX) !== 0 && extra?.isRetiring !== true;
    this.hasRetained = (modulesOf(config) & MODULE.RETAIN) !== 0 && extra === undefined;
    parts.main.on(CLOSE_FRONTENDS, () => parts.network.proxy.proxyServer.closeAll());
  }

  /** Call it ten times a second. */
  tick(): void {
    const { sampled, parts } = this;
    const { flushes, flushMs, limitedMs } = parts.engine;
    const atMs = monotonicMs();
    const { user, system } = process.cpuUsage();
    const unusedMs = atMs - flushMs - (user + system) / 1_000;
    this.stallMs = Math.max(this.stallMs, unusedMs - this.unusedMs - TICK_MS);
    this.unusedMs = unusedMs;
    if (atMs - sampled.atMs < SAMPLE_MS) return;
    const count = flushes - sampled.flushes;
    const longestMs = parts.engine.takeLongestFlushMs();
    const isSaturated = limitedMs - sampled.limitedMs >= LIMITED_SHARE * (atMs - sampled.atMs);
    parts.host.manager.measured({
      flushMs: count === 0 ? undefined : (flushMs - sampled.flushMs) / count,
      saturatedFlushMs: isSaturated ? longestMs : undefined,
      stallMs: this.stallMs,
    });
    this.sampled = { atMs, flushes, flushMs, limitedMs };
    this.stallMs = 0;
    parts.host.manager.watchLinks(parts.network.wire.linkStates());
    this.reportReach();
  }

  private reportReach(): void {
    const { group, hasRetained } = this;
    const { network, ranges, main } = this.parts;
    const { areSessionsLed } = network.proxy;
    const isProxy = areSessionsLed !== undefined;
    if (!isProxy && !this.hasSessions) return;
    const proxied = areSessionsLed ? [] : [ALL_SESSIONS];
    const sessions = isProxy ? proxied : this.unreached(ranges.inbox.proposer.directory, ALL_SESSIONS);
    const retained = hasRetained ? this.unreached(ranges.retain.proposer.directory, ALL_RETAINED) : [];
    main.report(REACH, { group, isProxy, hasRetained, unreached: [...sessions, ...retained] });
  }

  private unreached(directory: RangeDirectory, all: KeySpan): KeySpan[] {
    const { network, ranges, host } = this.parts;
    const isLinked = (store: number) => network.wire.reaches(store);
    return unreachedRanges(directory, host.statuses.view(), ranges.raft.id, isLinked, all);
  }
}
