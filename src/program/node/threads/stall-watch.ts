import { url as debuggerUrl } from 'node:inspector';
import type { StalledThread } from '../../../admin/control/control.js';
import { KERNEL_THREAD, LOOP_DELAY_SECONDS, PACKETS_RECEIVED, total } from '../../../common/base/metrics.js';
import type { Thread } from './threads.js';
import { readSchedulerState, type SchedulerState } from './watchdog.js';

type WatchedThread = Pick<Thread, 'name' | 'role' | 'block'>;

interface Progress extends StalledThread {
  readonly isStore: boolean;
  readonly beats: number;
  readonly packets: number;
  /** The last part of the stall, in which the thread has neither handled a packet nor waited for a disk. */
  readonly hungSeconds: number;
}

/** After this long, an mqtt or match thread fails the strict readiness check. */
const UNSERVED_SECONDS = 5;
/** After this long, any thread fails that check and raises an alarm. A store may need some seconds for a flush. */
const LASTING_SECONDS = 15;
/** After this long, an mqtt or match thread that hangs fails the liveness check. */
const HUNG_SECONDS = 40;
const PACKET_TYPES = 16;

/**
 * Detects worker threads that have stopped serving, for example in a plugin's endless loop or in a blocked system call.
 *
 * The event loop of a working thread runs a timer several times per second (metrics/vitals.ts). A thread whose timer has not
 * run is stalled, whatever the cause. It hangs only if a restart would help: it handles no packets, so it is not merely busy,
 * and it does not wait for a disk. A store never counts as hung, because its long tasks cannot be told from a loop.
 *
 * The watch counts its own checks as seconds. A paused machine pauses the checks too, and so causes no stall.
 */
export class StallWatch {
  private readonly stateOf: (kernelThread: number) => SchedulerState | undefined;
  private threads: readonly Progress[] = [];

  constructor(stateOf = readSchedulerState) {
    this.stateOf = stateOf;
  }

  /** Call it once per second with the threads that should be serving. */
  check(serving: readonly WatchedThread[]): void {
    // A debugger may pause a thread for any length of time.
    const watched = debuggerUrl() === undefined ? serving : [];
    this.threads = watched
      .filter(({ block }) => block.observations(LOOP_DELAY_SECONDS) > 0)
      .map(thread => this.progressOf(thread));
  }

  private progressOf({ name, role, block }: WatchedThread): Progress {
    const beats = block.observations(LOOP_DELAY_SECONDS);
    const packets = total([block], PACKETS_RECEIVED, PACKET_TYPES);
    const now = { name, isStore: role === 'apply', beats, packets };
    const before = this.threads.find(one => one.name === name);
    if (before?.beats !== beats) return { ...now, seconds: 0, hungSeconds: 0, isInDiskWait: false };
    const isInDiskWait = this.stateOf(block.values[KERNEL_THREAD]!)?.isInDiskWait ?? false;
    const mayRecover = now.isStore || isInDiskWait || packets !== before.packets;
    const hungSeconds = mayRecover ? 0 : before.hungSeconds + 1;
    return { ...now, seconds: before.seconds + 1, hungSeconds, isInDiskWait };
  }

  /** The threads that raise an alarm. */
  get lasting(): StalledThread[] {
    return this.threads.filter(({ seconds }) => seconds >= LASTING_SECONDS);
  }

  /** The reasons for failing `/readyz?strict=1`. */
  get unserved(): string[] {
    return this.threads
      .filter(({ seconds, isStore }) => seconds >= (isStore ? LASTING_SECONDS : UNSERVED_SECONDS))
      .map(({ name, seconds }) => `thread ${name} has not served its clients for ${seconds} s`);
  }

  /** The reasons for failing `/healthz`. */
  get hung(): string[] {
    return this.threads
      .filter(({ hungSeconds }) => hungSeconds >= HUNG_SECONDS)
      .map(({ name }) => `thread ${name} hangs`);
  }
}
