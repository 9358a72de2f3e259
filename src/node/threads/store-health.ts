import { monotonicMs } from '../../base/io/steady-clock.js';
import { MODULE } from '../../contract/hosts.js';
import type { MainThread } from '../../control/worker.js';
import { CLOSE_FRONTENDS, REACH } from '../../ops/serving/thread-messages.js';
import { ALL_SESSIONS, unreachedRanges } from '../../ops/serving/unreached.js';
import type { StoreDriver } from '../../store/io/driver.js';
import type { StoreRanges } from '../../store/store.js';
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

/** Measures how slow a store of a cluster is (kv/balance/slowness.ts), and reports which leaders it reaches (ops/serving). */
export class StoreHealth {
  private readonly parts: StoreParts;
  private readonly group: string;
  private readonly hasSessions: boolean;
  /** The start of the current sample, and the engine's totals at that time. */
  private sampled = { atMs: monotonicMs(), flushes: 0, flushMs: 0, limitedMs: 0 };
  /** The time without work or flushes that had passed at the last tick, from an arbitrary origin. */
  private unusedMs = Number.POSITIVE_INFINITY;
  private stallMs = 0;

  constructor({ config, index, extra }: StoreWorkerInput, parts: StoreParts) {
    this.parts = parts;
    this.group = extra === undefined ? groupsOf(config)[index]! : '';
    this.hasSessions = (modulesOf(config) & MODULE.INBOX) !== 0 && extra?.isRetiring !== true;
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
    this.reportReach();
  }

  private reportReach(): void {
    const { group } = this;
    const { network, ranges, host, main } = this.parts;
    const { areSessionsLed } = network.proxy;
    if (areSessionsLed !== undefined)
      main.report(REACH, { group, isProxy: true, unreached: areSessionsLed ? [] : [ALL_SESSIONS] });
    else if (this.hasSessions) {
      const { directory } = ranges.inbox.proposer;
      const isLinked = (store: number) => network.wire.reaches(store);
      const unreached = unreachedRanges(directory, host.statuses.view(), ranges.raft.id, isLinked);
      main.report(REACH, { group, isProxy: false, unreached });
    }
  }
}
