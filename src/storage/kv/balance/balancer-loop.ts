import { backoffMs } from '../../../common/base/backoff.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { conversion } from '../migrate/conversion.js';
import type { Balancer, BalancerInput, Command } from './balancer.js';
import { bootstrap } from './bootstrap.js';
import { deadReplica } from './dead-replica.js';
import { leaderSpread } from './leader-spread.js';
import { merge } from './merge.js';
import { placement } from './placement.js';
import { redundant } from './redundant.js';
import { replicaCount } from './replica-count.js';
import { split } from './split.js';
import { spread } from './spread.js';
import { upgrade } from './upgrade.js';

/** The balancers in order of priority: missing replicas come before surplus ones, and safety before optimisation. */
export const BALANCERS: readonly Balancer[] = [
  bootstrap,
  redundant,
  conversion,
  deadReplica,
  replicaCount,
  upgrade,
  split,
  merge,
  spread,
  leaderSpread,
  placement,
];

/** The state of one balancer, as `shoalmq kv balancers` shows it. */
export interface BalancerState {
  readonly name: string;
  readonly running: boolean;
  /** `commands` counts the commands issued since the start, and `failures` those that were refused or failed. */
  readonly commands: number;
  readonly failures: number;
  /** The last command, or undefined if there was none. */
  readonly last: Command | undefined;
  /** The time of the last command, or 0 if there was none. */
  readonly lastMs: number;
  /** The balancer is skipped until this time. It is 0 if the balancer is not backing off. */
  readonly restsUntilMs: number;
}

/**
 * Polls the balancers in order, and keeps at most one command in flight. After a command it waits `PAUSE_MS`, so that
 * other stores can learn of the change. A balancer whose command failed backs off exponentially. While the view and the
 * rules are the same objects, the balancers are not polled before the earliest time that one of them asked for.
 */
export class BalancerLoop {
  private readonly slots: Slot[];
  /** The balancer whose command is in flight. */
  private active: Slot | undefined;
  private nextMs = 0;
  private restingUntilMs = 0;
  /** The input of the last poll, which produced nothing to do before `nextMs`. */
  private seen: Pick<BalancerInput, 'view' | 'rules' | 'areHostsCurrent'> | undefined;

  constructor(balancers: readonly Balancer[] = BALANCERS) {
    this.slots = balancers.map(balancer => ({
      balancer,
      running: true,
      commands: 0,
      failures: 0,
      inARow: 0,
      last: undefined,
      lastMs: 0,
      restsUntilMs: 0,
    }));
  }

  /** The next time at which {@link decide} has work, unless the view or the rules change first. */
  get nextDeadlineMs(): number {
    return this.active === undefined ? this.nextMs : Number.POSITIVE_INFINITY;
  }

  /** Returns the command to execute now, if any. No further command is returned until {@link finished} is called. */
  decide(seen: BalancerInput): Command | undefined {
    const { nowMs } = seen;
    if (this.active !== undefined || nowMs < this.restingUntilMs) return undefined;
    const { view, rules, areHostsCurrent } = seen;
    const isSeen =
      view === this.seen?.view && rules === this.seen.rules && areHostsCurrent === this.seen.areHostsCurrent;
    if (isSeen && nowMs < this.nextMs) return undefined;
    this.seen = { view, rules, areHostsCurrent };
    this.nextMs = nowMs + RECHECK_MS;
    for (const slot of this.slots) {
      if (!slot.running) continue;
      if (nowMs < slot.restsUntilMs) {
        this.nextMs = Math.min(this.nextMs, slot.restsUntilMs);
        continue;
      }
      const decision = slot.balancer.decide(seen);
      if (decision.kind === 'content') continue;
      if (decision.kind === 'later') {
        this.nextMs = Math.min(this.nextMs, Math.max(decision.atMs, nowMs + 1));
        continue;
      }
      slot.commands++;
      slot.last = decision;
      slot.lastMs = nowMs;
      this.active = slot;
      return decision;
    }
    return undefined;
  }

  /** Reports that the last command has succeeded or failed. */
  finished(isDone: boolean, nowMs: number, jitter: number): void {
    const slot = this.active;
    if (slot === undefined) return;
    this.active = undefined;
    this.seen = undefined;
    this.restingUntilMs = nowMs + TIMINGS.balancerPauseMs * (1 + jitter);
    this.nextMs = this.restingUntilMs;
    if (isDone) {
      slot.inARow = 0;
      return;
    }
    slot.failures++;
    slot.restsUntilMs = nowMs + backoffMs(REST_MS, REST_MAX_MS, slot.inARow++) * (1 + jitter);
  }

  /** Starts or stops a balancer, without cancelling its command in flight. It returns false for an unknown name. */
  setRunning(name: string, running: boolean): boolean {
    const slot = this.slots.find(({ balancer }) => balancer.name === name);
    if (slot === undefined) return false;
    slot.running = running;
    slot.restsUntilMs = 0;
    slot.inARow = 0;
    this.seen = undefined;
    this.nextMs = Math.min(this.nextMs, this.restingUntilMs);
    return true;
  }

  /** Pauses the balancers that only optimise, so that they do not immediately undo an operator's change. */
  pauseOptional(untilMs: number): void {
    for (const slot of this.slots)
      if (OPTIONAL.has(slot.balancer.name)) slot.restsUntilMs = Math.max(slot.restsUntilMs, untilMs);
  }

  states(): readonly BalancerState[] {
    return this.slots.map(
      ({ balancer: { name }, running, commands, failures, last, lastMs, restsUntilMs }) => ({
        name,
        running,
        commands,
        failures,
        last,
        lastMs,
        restsUntilMs,
      }),
    );
  }
}

const OPTIONAL: ReadonlySet<string> = new Set(
  [split, merge, spread, leaderSpread, placement].map(({ name }) => name),
);

interface Slot {
  readonly balancer: Balancer;
  running: boolean;
  commands: number;
  failures: number;
  /** The number of failures since the last success. */
  inARow: number;
  last: Command | undefined;
  lastMs: number;
  restsUntilMs: number;
}

/** The balancers are polled again after this long even if nothing has changed. */
const RECHECK_MS = 30_000;
const REST_MS = 5000;
const REST_MAX_MS = 300_000;
