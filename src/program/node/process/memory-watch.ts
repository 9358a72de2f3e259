/**
 * Measures a node's memory against its limit. Each thread publishes its own usage in shared memory, adds up that of all,
 * and so finds the pressure (base/memory-pressure.ts) without waiting for another thread. In a container it also reads
 * what the kernel charges to the control group (base/cgroup.ts), and takes its own share of that (base/memory-share.ts).
 *
 * V8 lets the dead buffers of each thread grow by 64 MB before it collects them, and an idle thread never collects. Malloc
 * then keeps that memory, so a thread collects by itself well before the limit.
 */

import { totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import { threadId } from 'node:worker_threads';
import type { ConnectBudget } from '../../../broker/transport/connect-budget.js';
import { HIDDEN_INPUT } from '../../../broker/transport/hidden-input.js';
import { measureReadBytes } from '../../../broker/transport/io/socket-table.js';
import { TLS_MEMORY } from '../../../broker/transport/io/tls/tls-memory.js';
import {
  type Cgroup,
  type ContainerUsage,
  type GroupUsage,
  lowestLimitOf,
} from '../../../common/base/cgroup.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import { trimMalloc } from '../../../common/base/io/libc.js';
import { anonymousBytes, groupUsages, limitingCgroups } from '../../../common/base/io/resident-memory.js';
import { monotonicMs } from '../../../common/base/io/steady-clock.js';
import {
  broadcastBytesOf,
  type MemoryGauge,
  type MemoryLimit,
  type MemoryUsage,
  type MemoryVerdict,
  PRESSURE,
  SMALL_NODE_BYTES_MAX,
  socketCapacityOf,
  tightestOf,
  verdictOf,
} from '../../../common/base/memory-pressure.js';
import { type MemoryShare, mostCrowdedOf, shareOf } from '../../../common/base/memory-share.js';
import {
  CONNECTIONS,
  type CounterBlock,
  MEMORY_DISCONNECTS,
  MEMORY_LIMIT_BYTES,
  MEMORY_PRESSURE,
  MEMORY_SOCKET_BYTES,
  MEMORY_USED_BYTES,
  SESSION_KIND,
  SESSIONS,
  TRANSPORT_INDEX,
} from '../../../common/base/metrics.js';
import type { Closable } from '../../../common/base/scope.js';
import { collectGarbage } from './garbage.js';

const KIB = 1024;
/** A thread measures at the shorter interval while its buffers change by `BUSY_BYTES` between two measurements. */
const IDLE_MS = 100;
const BUSY_MS = 10;
const BUSY_BYTES = 256 * KIB;
/** It does so too while a container that is half full changes by this share of its limit. */
const BUSY_SHARE = 1 / 256;
/** The native memory of a thread and of a secure connection on uWebSockets.js, which V8 does not report. */
const THREAD_BYTES = 8 * KIB * KIB;
const UWS_TLS_BYTES = 24 * KIB;
/** Memory that may be hidden input is told from what malloc keeps by trimming that, from this share on and at this interval. */
const TRIMMING_SHARE = 1 / 16;
const TRIM_MS = 1000;
/** A thread keeps about this many buffers for reuse. They count as state, because no measure would free them. */
const POOLED_BYTES = 8 * KIB * KIB;
/** Once the first share of the limit is resident, the threads collect whenever they have grown by the second, in equal parts. */
const COLLECTING_SHARE = 1 / 2;
const GARBAGE_SHARE = 1 / 8;
/** From this share of its limit on, a small node collects twice as often, and returns the free pages of its heaps. */
const TIGHT_SHARE = 3 / 4;
/** A node with all modules has at least this many threads. */
const THREADS_MIN = 4;
/** Under pressure a thread also collects this often, because buffers die without any growth, but for at most this share of its time. */
const COLLECT_MS = 500;
const COLLECT_TIME_SHARE = 1 / 20;
/** All forced collections take at most this share of a thread's time, and this much more in a burst. */
const FORCED_TIME_SHARE = 1 / 4;
const FORCED_BURST_MS = 500;
/** In each second, buffers of this share of the limit stop counting as recent growth. */
const SETTLING_SHARE = 1 / 100;
/** Connections are refused only after this long, so that the threads have collected their garbage. */
const REFUSE_AFTER_MS = 1000;

/** The shared words hold the highest pressure since the last report, and then each thread's five sizes in KiB and its four counts of clients. */
const PEAK = 0;
const STATE = 1;
const BUFFERS = 2;
const QUEUES = 3;
const PROMISED = 4;
const HIDDEN_MAX = 5;
const SOCKETS = 6;
const TCP = 7;
const WS = 8;
const PERSISTENT = 9;
const THREAD_WORDS = 9;

/** The state that the threads of a node share. It survives structured cloning. */
export interface MemoryWatchInput {
  /** The limit that applies in addition to the limits of the control groups. */
  readonly limit: MemoryLimit;
  readonly cgroups: readonly Cgroup[];
  readonly words: Int32Array;
  /** An embedded broker runs workers in its main thread, whose heap must count once. */
  readonly mainThreadId: number;
  /** The size of all rings, which no heap reports. */
  readonly meshBytes: number;
  readonly threads: number;
}

export function memoryWatchInput(limit: MemoryLimit, threads: number, meshBytes: number): MemoryWatchInput {
  const words = new Int32Array(new SharedArrayBuffer(4 * (1 + THREAD_WORDS * threads)));
  return { limit, cgroups: limitingCgroups(), words, mainThreadId: threadId, meshBytes, threads };
}

export class MemoryWatch implements MemoryGauge, Closable {
  pressure: number = PRESSURE.NONE;
  freeBytes: number;
  container: ContainerUsage | undefined;
  queuedBytes = 0;
  /** The node's share of the fullest group that has other processes, as of the last report. */
  crowded: MemoryShare | undefined;
  isExhausted = false;
  /** The results of the last measurement. */
  verdict: MemoryVerdict | undefined;
  onMeasured: (() => void) | undefined;
  /** The budget of an mqtt thread, whose hidden input only a measurement can notice. */
  connectBudget: ConnectBudget | undefined;
  private readonly input: MemoryWatchInput;
  private readonly peer: number;
  private readonly counters: CounterBlock;
  private readonly helpers: { readonly memoryBytes: number };
  private readonly ownsHeap: boolean;
  private readonly ticker: Closable;
  private timer: NodeJS.Timeout;
  /** The lowest of all limits, as they were last read. */
  private limit: MemoryLimit;
  /** The part of that which other processes leave to the node. */
  private availableBytes: number;
  /** The buffers that the thread has always had. Most of their pages are never touched. */
  private initialBytes = Number.POSITIVE_INFINITY;
  private bufferBytes = 0;
  /** The size of this thread's buffers and heap, and its minimum since the last collection. */
  private ownBytes = 0;
  private survivingBytes = 0;
  /** The buffers of all threads that do not count as recent growth. */
  private settledBytes = 0;
  /** The resident memory that only the hidden input of all threads can explain (transport/hidden-input.ts). */
  private hiddenBytes = 0;
  private trimAtMs = 0;
  private measuredMs = 0;
  private collectAtMs = 0;
  /** The time at which the thread will have earned the duration of all its forced collections. */
  private earnedAtMs = 0;
  /** True if the last collection has returned the heap's free pages. */
  private hasReleasedPages = false;
  private refuseAtMs = Number.POSITIVE_INFINITY;

  /** `peer` is the mesh index of the calling thread, `counters` are its own, and `helpers` are the threads that it starts. */
  constructor(input: MemoryWatchInput, peer: number, counters: CounterBlock, helpers = { memoryBytes: 0 }) {
    this.input = input;
    this.peer = peer;
    this.counters = counters;
    this.helpers = helpers;
    this.ownsHeap = peer === 0 || threadId !== input.mainThreadId;
    this.limit = limitWithin(input.limit, input.cgroups);
    this.freeBytes = this.availableBytes = this.limit.bytes;
    this.ticker = everyTick(IDLE_MS, this.tick);
    this.timer = setTimeout(this.tick, 0).unref();
  }

  private readonly tick = (): void => {
    const { bufferBytes, hiddenBytes, container } = this;
    this.measure();
    if (HIDDEN_INPUT.bytesMax > 0 && this.connectBudget !== undefined) this.limitHidden(this.connectBudget);
    const isBusy =
      (this.connectBudget?.hiddenBytesMax ?? 0) > Math.max(0, this.freeBytes) ||
      Math.abs(this.hiddenBytes - hiddenBytes) >= BUSY_BYTES ||
      Math.abs(this.bufferBytes - bufferBytes) >= BUSY_BYTES ||
      isChanging(container, this.container);
    if (!isBusy) return;
    clearTimeout(this.timer);
    this.timer = setTimeout(this.tick, BUSY_MS).unref();
  };

  /** Clients that have not logged in are closed before all others. */
  private limitHidden(newcomers: ConnectBudget): void {
    if (this.isExhausted) newcomers.evictHidden();
    const isDue = this.isExhausted || monotonicMs() >= this.trimAtMs;
    if (isDue && this.hiddenBytes >= this.availableBytes * TRIMMING_SHARE) {
      trimMalloc();
      this.trimAtMs = monotonicMs() + TRIM_MS;
      this.measure();
    }
    if (!this.isExhausted) return;
    const closed = HIDDEN_INPUT.relieve(this.hiddenBytes, this.availableBytes, measureReadBytes);
    this.counters.values[MEMORY_DISCONNECTS]! += closed;
  }

  measure(): void {
    const { words } = this.input;
    const usage = this.readUsage();
    const groups = this.readGroups();
    const share = tightestOf(groups.map(group => this.shareIn(group, usage)));
    this.verdict = verdictOf(usage, this.limit, share);
    const { pressure: level, freeBytes, isFull, isExhausted } = this.verdict;
    this.container = tightestOf(groups.map(group => this.shareWithAllSockets(group, usage)));
    this.availableBytes = Math.min(this.limit.bytes, share?.limitBytes ?? this.limit.bytes);
    const nowMs = monotonicMs();
    if (level < PRESSURE.NO_CONNECTIONS) this.refuseAtMs = Number.POSITIVE_INFINITY;
    else this.refuseAtMs = Math.min(this.refuseAtMs, nowMs + REFUSE_AFTER_MS);
    this.pressure = nowMs < this.refuseAtMs && !isFull ? Math.min(level, PRESSURE.NO_BUFFERING) : level;
    this.freeBytes = freeBytes;
    this.isExhausted = isExhausted;
    if (this.pressure > Atomics.load(words, PEAK)) Atomics.store(words, PEAK, this.pressure);
    const fill = Math.max(
      usage.residentBytes / this.limit.bytes,
      share ? share.usedBytes / share.limitBytes : 0,
    );
    if (this.ownsHeap && fill >= COLLECTING_SHARE)
      this.collectIfDue(nowMs, fill >= TIGHT_SHARE && this.limit.bytes <= SMALL_NODE_BYTES_MAX);
    this.onMeasured?.();
  }

  private readGroups(): readonly GroupUsage[] {
    const { cgroups, limit } = this.input;
    const groups = groupUsages(cgroups, this.sum(SOCKETS));
    // A process without free descriptors can read no group, and keeps its limit.
    if (groups.length === cgroups.length) this.limit = limitWithin(limit, groups);
    return groups;
  }

  /** The threads measure their queues only while socket buffers press on the limit. Until then all buffers count as theirs. */
  private shareIn(group: GroupUsage, usage: MemoryUsage): MemoryShare {
    const share = this.shareWithAllSockets(group, usage);
    if (socketCapacityOf(share) === Number.POSITIVE_INFINITY) return share;
    const { residentBytes } = usage;
    return shareOf(group, {
      residentBytes,
      connections: this.sum(SOCKETS),
      queuedBytes: this.sum(QUEUES) * KIB,
    });
  }

  private shareWithAllSockets(group: GroupUsage, { residentBytes }: MemoryUsage): MemoryShare {
    return shareOf(group, {
      residentBytes,
      connections: this.sum(SOCKETS),
      queuedBytes: Number.POSITIVE_INFINITY,
    });
  }

  private readUsage(): MemoryUsage {
    this.publishUsage();
    const bufferBytes = this.sum(BUFFERS) * KIB;
    const nowMs = monotonicMs();
    const settlingBytes = (this.availableBytes * SETTLING_SHARE * (nowMs - this.measuredMs)) / 1000;
    this.settledBytes = Math.min(bufferBytes, this.settledBytes + settlingBytes);
    this.measuredMs = nowMs;
    const grownBytes = bufferBytes - this.settledBytes;
    const stateBytes = this.sum(STATE) * KIB + this.input.meshBytes;
    const promisedBytes = this.sum(PROMISED) * KIB;
    const clients = { tcp: this.sum(TCP), ws: this.sum(WS), persistent: this.sum(PERSISTENT) };
    const broadcastBytes = broadcastBytesOf(clients, this.availableBytes);
    const residentBytes = anonymousBytes();
    const unexplainedBytes = Math.max(0, residentBytes - stateBytes - bufferBytes);
    this.hiddenBytes = Math.min(unexplainedBytes, this.sum(HIDDEN_MAX) * KIB);
    return {
      residentBytes,
      stateBytes: stateBytes + this.hiddenBytes,
      bufferBytes,
      grownBytes,
      promisedBytes,
      broadcastBytes,
    };
  }

  private publishUsage(): void {
    const { values } = this.counters;
    const secure = values[CONNECTIONS + TRANSPORT_INDEX.tls]! + values[CONNECTIONS + TRANSPORT_INDEX.wss]!;
    const tcp = values[CONNECTIONS + TRANSPORT_INDEX.tcp]!;
    const ws = values[CONNECTIONS + TRANSPORT_INDEX.ws]!;
    this.publish(SOCKETS, secure + tcp + ws);
    this.publish(TCP, tcp);
    this.publish(WS, ws);
    this.publish(PERSISTENT, values[SESSIONS + SESSION_KIND.PERSISTENT_ONLINE]!);
    this.publish(QUEUES, this.queuedBytes / KIB);
    let stateBytes = Math.max(0, secure - TLS_MEMORY.connections) * UWS_TLS_BYTES + this.helpers.memoryBytes;
    if (this.ownsHeap) {
      const heap = getHeapStatistics();
      stateBytes += THREAD_BYTES + heap.total_physical_size + TLS_MEMORY.bytes;
      this.publish(PROMISED, TLS_MEMORY.growthBytes / KIB);
      this.publish(HIDDEN_MAX, Math.min(HIDDEN_INPUT.bytesMax, this.limit.bytes) / KIB);
      this.initialBytes = Math.min(this.initialBytes, heap.external_memory);
      this.bufferBytes = heap.external_memory - this.initialBytes;
      this.ownBytes = this.bufferBytes + heap.total_physical_size;
      this.survivingBytes = Math.min(this.survivingBytes, this.ownBytes);
    }
    const pooledBytes = Math.min(this.bufferBytes, POOLED_BYTES);
    this.publish(STATE, (stateBytes + pooledBytes) / KIB);
    this.publish(BUFFERS, (this.bufferBytes - pooledBytes) / KIB);
  }

  private publish(word: number, value: number): void {
    Atomics.store(this.input.words, THREAD_WORDS * this.peer + word, value);
  }

  private sum(first: number): number {
    const { words } = this.input;
    let sum = 0;
    for (let at = first; at < words.length; at += THREAD_WORDS) sum += Atomics.load(words, at);
    return sum;
  }

  private collectIfDue(nowMs: number, isTight: boolean): void {
    const garbageBytesMax = (this.availableBytes * GARBAGE_SHARE) / Math.max(THREADS_MIN, this.input.threads);
    const hasGrown = this.ownBytes - this.survivingBytes >= garbageBytesMax / (isTight ? 2 : 1);
    const holdsPages = isTight && !this.hasReleasedPages;
    if (!hasGrown && !holdsPages && (this.pressure === PRESSURE.NONE || nowMs < this.collectAtMs)) return;
    if (this.earnedAtMs - nowMs > FORCED_BURST_MS / FORCED_TIME_SHARE) return;
    collectGarbage(isTight);
    // A container counts what malloc keeps, and one thread cannot reuse that of another.
    if (this.verdict?.isFull) trimMalloc();
    this.hasReleasedPages = isTight;
    const tookMs = monotonicMs() - nowMs;
    this.earnedAtMs = Math.max(this.earnedAtMs, nowMs) + tookMs / FORCED_TIME_SHARE;
    this.collectAtMs = nowMs + Math.max(COLLECT_MS, tookMs / COLLECT_TIME_SHARE);
    this.survivingBytes = this.ownBytes;
    this.publishUsage();
  }

  /** Updates the metrics of the whole node. The main thread calls it once a second. */
  report(): void {
    const { words } = this.input;
    const { values } = this.counters;
    const usage = this.readUsage();
    const groups = this.readGroups();
    this.crowded = mostCrowdedOf(groups.map(group => this.shareIn(group, usage)));
    // The metrics show the whole group, because that is how near the kernel's limit is.
    const tightest = tightestOf(groups);
    const { limitBytes, usedBytes } = verdictOf(usage, this.limit, tightest);
    values[MEMORY_LIMIT_BYTES] = limitBytes;
    values[MEMORY_USED_BYTES] = usedBytes;
    values[MEMORY_SOCKET_BYTES] = tightest?.socketBytes ?? 0;
    values[MEMORY_PRESSURE] = Atomics.exchange(words, PEAK, this.pressure);
  }

  close(): void {
    this.ticker.close();
    clearTimeout(this.timer);
  }
}

/** The memory of the machine takes the place of a limit that has been lifted. */
function limitWithin(limit: MemoryLimit, groups: readonly { readonly limitBytes: number }[]): MemoryLimit {
  const bytes = Math.min(limit.bytes, lowestLimitOf(groups));
  return { ...limit, bytes: bytes <= Number.MAX_SAFE_INTEGER ? bytes : totalmem() };
}

function isFilling(container: ContainerUsage | undefined): container is ContainerUsage {
  return container !== undefined && container.usedBytes >= container.limitBytes * COLLECTING_SHARE;
}

function isChanging(before: ContainerUsage | undefined, now: ContainerUsage | undefined): boolean {
  if (!isFilling(now)) return false;
  const freeBytesBefore = before === undefined ? now.limitBytes : before.limitBytes - before.usedBytes;
  return Math.abs(now.limitBytes - now.usedBytes - freeBytesBefore) >= now.limitBytes * BUSY_SHARE;
}
