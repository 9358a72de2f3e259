import type { Replica } from '../replicated/replica.js';
import type { RangeState } from '../replicated/state.js';
import { LOAD_WINDOW_MS, type RangeLoad } from './cluster-view.js';

export type ApplyLoad = Pick<RangeLoad, 'writesPerSecond' | 'applyMicros'>;

/** A range's counters at one time. */
interface Reading {
  readonly atMs: number;
  readonly epoch: number;
  readonly commands: number;
  readonly applyMs: number;
}

const READING_MS = 5_000;
/** A shorter time says too little about a rate. */
const MEASURED_MS_MIN = 2_000;
const IDLE: ApplyLoad = { writesPerSecond: 0, applyMicros: 0 };

/**
 * Turns the counters of a store's replicas into rates over the last {@link LOAD_WINDOW_MS}, or since the range's last
 * split or merge. Followers are measured too, so that a new leader knows its load at once.
 */
export class ApplyMeter {
  private readonly readings = new WeakMap<RangeState, Reading[]>();

  /** Returns a replica's rates if it leads. Call it for every replica, about once a second. */
  of({ state, isLeader }: Pick<Replica, 'state' | 'isLeader'>, nowMs: number): ApplyLoad {
    if (state === undefined) return IDLE;
    const { commands, applyMs, descriptor } = state;
    let readings = this.readings.get(state);
    if (readings?.[0]?.epoch !== descriptor.epoch) this.readings.set(state, (readings = []));
    const last = readings.at(-1);
    if (last === undefined || nowMs - last.atMs >= READING_MS)
      readings.push({ atMs: nowMs, epoch: descriptor.epoch, commands, applyMs });
    while (readings.length > 1 && nowMs - readings[1]!.atMs >= LOAD_WINDOW_MS) readings.shift();
    const first = readings[0]!;
    const seconds = (nowMs - first.atMs) / 1000;
    if (!isLeader || commands === first.commands || seconds * 1000 < MEASURED_MS_MIN) return IDLE;
    return {
      writesPerSecond: (commands - first.commands) / seconds,
      applyMicros: Math.round(((applyMs - first.applyMs) * 1000) / seconds),
    };
  }
}
