import { Onset } from '../../../common/base/dates.js';
import type { Env } from '../../../common/base/env.js';
import { PRESSURE } from '../../../common/base/memory-pressure.js';
import type { MemoryShare } from '../../../common/base/memory-share.js';
import type { MemoryAccountName } from '../../../common/base/metrics.js';
import type { Loss } from '../../../common/contract/drops.js';
import type { FillingQueue, FullQueue } from '../../../common/contract/events.js';
import type { OfflineReport } from '../../../common/contract/shortages.js';
import type { HostState } from '../../control/control.js';
import { clean, list } from '../../control/finding.js';
import { type Alarm, HOLD_MS, type Problem } from './alarm-kinds.js';
import { Bottleneck, loudestText, type ThreadLoad } from './bottleneck-alarm.js';
import { type CertificateReading, certificateProblem } from './certificate-alarm.js';
import { ClientIdRefusals } from './client-id-alarm.js';
import { DiskLoad, type DiskWaits } from './disk-load-alarm.js';
import { type DropCounts, RecentLosses } from './drop-alarms.js';
import { FleetEstimate, type FleetReading } from './fleet-alarm.js';
import { BLOCKED_LOG, NO_DESCRIPTORS, readOnlyProblem, stalledThreadsProblem } from './host-alarms.js';
import { type LimitReading, limitsProblem } from './limit-alarms.js';
import { OfflineSessions } from './offline-alarm.js';
import { backlogsProblem, fullQueuesProblem } from './queue-alarms.js';
import type { Loudness } from './thread.js';

/** The facts about a node on which its alarms depend. */
export interface Readings {
  /** Undefined if the node stores nothing on disk. */
  readonly disk: DiskReading | undefined;
  /** The time for which the disk has limited each thread since its start. */
  readonly diskLimitedSeconds?: readonly number[];
  /** The time for which each thread has waited for reads since its start. */
  readonly diskReadSeconds?: readonly number[];
  readonly written?: DiskWaits['written'];
  readonly threads?: readonly ThreadLoad[];
  /** The loudest clients by the name of their thread. They are known only while an alarm needs them. */
  readonly loudness?: ReadonlyMap<string, Loudness>;
  /** The pages in use of all data files. */
  readonly dataBytes?: number;
  /** The process's own memory, and the heap of each thread. */
  readonly memory: readonly MemoryReading[];
  /** The highest level of PRESSURE (base/memory-pressure.ts) in the last second. */
  readonly memoryPressure: number;
  /** The accounts of the mqtt threads' ledgers that have lacked memory in the last seconds. */
  readonly fullAccounts?: readonly MemoryAccountName[];
  /** The node's share of the fullest control group that has other processes. */
  readonly sharedMemory?: MemoryShare | undefined;
  /** Undefined until the node has measured its memory. */
  readonly fleet?: FleetReading | undefined;
  readonly hasQuorum: boolean;
  readonly host?: HostState | undefined;
  /** The messages that full queues have dropped since the start. */
  readonly queueDrops: number;
  readonly nearlyFullLimits: readonly LimitReading[];
  readonly drops: DropCounts;
  readonly certificates: readonly CertificateReading[];
  /** The reasons why watched files are not in force. */
  readonly fileFaults: readonly string[];
  /** Describes the stored definitions that this node cannot apply. */
  readonly definitions?: Problem | undefined;
  /** These describe the failing servers of logins, rights and keys, and a failing webhook. */
  readonly authServers?: Problem | undefined;
  readonly authWarnings?: Problem | undefined;
  readonly webhook?: Problem | undefined;
  /** Describes the copies of ranges that this node has no room for, or that keep starting over. */
  readonly copies?: Problem | undefined;
  /** The clients that were refused at a limit of connections since the start. */
  readonly refusals: number;
  /** The clients that were refused since the start because their ids belong to other users. */
  readonly clientIdRefusals?: number;
  /** The connections that the limit of open files allows, if it is the lower limit. */
  readonly connectionsFitting?: number | undefined;
}

export interface DiskReading {
  readonly dataDir: string;
  readonly freeBytes: number;
  /** The space that the stores hold but do not need. It counts as free. */
  readonly reservedBytes?: number;
  readonly totalBytes: number;
  /** True if the stores refuse new data. */
  readonly isFull: boolean;
  /** True if the node may no longer write to the directory. */
  readonly isReadOnly?: boolean;
}

export interface MemoryReading {
  /** The thread whose JavaScript heap was measured, or undefined for the whole process. */
  readonly thread: string | undefined;
  readonly usedBytes: number;
  readonly limitBytes: number;
}

const MIB = 2 ** 20;
const DISK_FREE_SHARE_MIN = 0.1;
/** This much free space is enough on a disk of any size. */
const DISK_FREE_BYTES_AMPLE = 5 * 1024 * MIB;
const MEMORY_SHARE_MAX = 0.9;

export const ALARM_NAMES = Object.keys(HOLD_MS) as Alarm['name'][];

const NO_QUORUM: Problem = {
  what: 'Some range of sessions or retained messages has no majority, so its data is not served. Live messages are.',
  remedy: 'Start the missing nodes or repair the network; "shoalmq cluster doctor" names them.',
};

/** The measure that a node adds at each level of memory pressure from 1 on. */
const MEASURES = [
  'reads no stored messages ahead',
  'slows down publishers',
  'buffers nothing more for blocked sockets',
  'refuses new connections',
];
const ACCOUNT_CONTENTS: Readonly<Record<MemoryAccountName, string>> = {
  conflation: 'conflated messages',
  missed: 'retained messages that slow subscribers have missed',
  qos0_inserts: 'QoS 0 messages on their way to stored queues',
  receipts: 'receipts that wait for a store',
  sinks: 'messages that wait for sinks',
  jobs: 'jobs',
  queues: 'the queues of clean sessions',
  bursts: 'bursts of QoS 0 messages',
  held: 'messages that wait for retained or queued ones',
};
const MEMORY_REMEDY = 'Give the node more memory, add nodes, or lower the limits of connections and queues.';

/** An alarm names at most this many sessions with full or filling queues. */
const FULL_QUEUES_NAMED_MAX = 3;

/** The raised alarms of one node. Each change leaves a line in the log. */
export class Alarms {
  private readonly node: string;
  private readonly env: Env;
  private readonly raised = new Map<
    Alarm['name'],
    { readonly alarm: Alarm; readonly onset: Onset; readonly seenMs: number }
  >();
  private queueDrops = 0;
  private refusals = 0;
  private droppedLogLines = 0;
  private wasShortOfMemory = false;
  private readonly losses = new RecentLosses();
  private readonly offlineSessions = new OfflineSessions();
  private readonly clientIds = new ClientIdRefusals();
  private readonly diskLoad = new DiskLoad();
  private readonly bottleneck = new Bottleneck();
  private readonly fleet = new FleetEstimate();
  /** The limits or reasons that the log has named since each of these alarms was raised. */
  private readonly loggedCauses = {
    limits: new Set<string>(),
    'limit-drops': new Set<string>(),
    drops: new Set<string>(),
  };
  /** The highest memory pressure that the log has named since the alarm was raised. */
  private loggedPressure = 0;
  private fullQueues: readonly FullQueue[] = [];
  private fillingQueues: readonly FillingQueue[] = [];

  constructor(node: string, env: Env) {
    this.node = node;
    this.env = env;
  }

  get list(): Alarm[] {
    return [...this.raised.values()].map(({ alarm }) => alarm);
  }

  /** Remembers a session for the text of the alarm `full-queues`. */
  noteFullQueue(queue: FullQueue): void {
    const others = this.fullQueues.filter(
      one => one.tenant !== queue.tenant || one.clientId !== queue.clientId,
    );
    this.fullQueues = [queue, ...others].slice(0, FULL_QUEUES_NAMED_MAX);
  }

  noteLoss(loss: Loss): void {
    this.losses.note(loss, this.env.clock.monotonicMs());
  }

  noteOfflineSessions(report: OfflineReport): void {
    this.offlineSessions.note(report, this.env.clock.monotonicMs());
  }

  /** Takes the report of a store for the next update of the alarm `backlogs`. */
  noteFillingQueues(queues: readonly FillingQueue[]): void {
    const others = this.fillingQueues.filter(
      one => !queues.some(({ tenant, clientId }) => one.tenant === tenant && one.clientId === clientId),
    );
    this.fillingQueues = [...queues, ...others]
      .sort((one, other) => one.leftMs - other.leftMs)
      .slice(0, FULL_QUEUES_NAMED_MAX);
  }

  update(readings: Readings): void {
    const { disk, fleet, host, queueDrops, nearlyFullLimits } = readings;
    const nowMs = this.env.clock.monotonicMs();
    this.set('disk', disk && diskProblem(disk));
    this.setLoad(readings, nowMs);
    this.setMemory(readings);
    this.set('fleet', fleet && this.fleet.update(fleet, nowMs));
    this.set('quorum', readings.hasQuorum ? undefined : NO_QUORUM);
    if (host !== undefined) this.setHost(host);
    this.set('copies', readings.copies);
    this.set('full-queues', queueDrops > this.queueDrops ? fullQueuesProblem(this.fullQueues) : undefined);
    this.set('certificate', certificateProblem(readings.certificates, this.env.clock.wallMs()));
    this.set('files', filesProblem(readings.fileFaults));
    this.set('definitions', readings.definitions);
    this.set('auth-servers', readings.authServers);
    this.set('auth-warnings', readings.authWarnings);
    this.set('webhook', readings.webhook);
    this.set('backlogs', backlogsProblem(this.fillingQueues));
    this.fillingQueues = [];
    this.set('offline-sessions', this.offlineSessions.problem(nowMs));
    this.setRefusals(readings);
    this.set('client-ids', this.clientIds.update(readings.clientIdRefusals ?? 0, nowMs));
    const names = nearlyFullLimits.map(({ name }) => name);
    this.setWithCauses('limits', names, limitsProblem(nearlyFullLimits));
    this.losses.update(readings.drops, nowMs);
    this.setWithCauses('limit-drops', ...this.losses.atLimits());
    this.setWithCauses('drops', ...this.losses.others());
    this.queueDrops = queueDrops;
  }

  /** Names one cause. A thread that waits for its disk looks busy, and a range without a majority looks slow. */
  private setLoad(readings: Readings, nowMs: number): void {
    const { diskLimitedSeconds: flushSeconds = [], diskReadSeconds: readSeconds = [], written } = readings;
    const { memory, dataBytes = 0, threads = [], loudness = new Map() } = readings;
    const own = memory.find(({ thread }) => thread === undefined);
    const cache = own && { dataBytes, cacheBytes: Math.max(0, own.limitBytes - own.usedBytes) };
    const ofDisk = this.diskLoad.update({ flushSeconds, readSeconds, written }, cache, nowMs);
    this.set(
      'disk-load',
      ofDisk && { ...ofDisk, what: ofDisk.what + loudestText([...loudness.values()], 'bytesIn') },
    );
    const other = this.bottleneck.update(threads, loudness);
    this.set('bottleneck', this.raised.has('disk-load') || !readings.hasQuorum ? undefined : other);
  }

  private setHost({ stalledThreads, lacksDescriptors, droppedLogLines }: HostState): void {
    this.set('threads', stalledThreadsProblem(stalledThreads));
    this.set('descriptors', lacksDescriptors ? NO_DESCRIPTORS : undefined);
    this.set('log', droppedLogLines === this.droppedLogLines ? undefined : BLOCKED_LOG);
    this.droppedLogLines = droppedLogLines;
  }

  /** A listener also counts the sockets that it closes for lack of memory, which the alarm for memory explains. */
  private setRefusals({ refusals, memoryPressure, connectionsFitting }: Readings): void {
    const isShort = memoryPressure >= PRESSURE.NO_CONNECTIONS;
    const isAtLimit = refusals > this.refusals && !isShort && !this.wasShortOfMemory;
    this.set('connections', isAtLimit ? refusalsProblem(connectionsFitting) : undefined);
    this.refusals = refusals;
    this.wasShortOfMemory = isShort;
  }

  private setMemory({
    memory,
    memoryPressure: pressure,
    sharedMemory: share,
    fullAccounts = [],
  }: Readings): void {
    const own = joined(pressureProblem(pressure) ?? memoryProblem(memory), accountsProblem(fullAccounts));
    const isCrowded = share && (pressure >= PRESSURE.SLOW_PUBLISHERS || isNearlyFull(share.group));
    const problem = isCrowded ? joined(own, sharedMemoryProblem(share)) : own;
    if (!this.raised.has('memory')) this.loggedPressure = pressure;
    if (pressure > Math.max(this.loggedPressure, PRESSURE.NO_READ_AHEAD)) {
      this.loggedPressure = pressure;
      this.env.log.warn({ alarm: 'memory', ...problem }, 'an alarm has become more severe');
    }
    this.set('memory', problem);
  }

  /** Logs each further cause of a raised alarm once, so that one full limit does not hide the next. */
  private setWithCauses(
    name: keyof Alarms['loggedCauses'],
    causes: readonly string[],
    problem: Problem | undefined,
  ): void {
    const logged = this.loggedCauses[name];
    const added = causes.filter(cause => !logged.has(cause));
    if (added.length > 0 && this.raised.has(name))
      this.env.log.warn({ alarm: name, cause: list(added), ...problem }, 'an alarm has a further cause');
    for (const cause of added) logged.add(cause);
    this.set(name, problem);
    if (!this.raised.has(name)) logged.clear();
  }

  private set(name: Alarm['name'], problem: Problem | undefined): void {
    const { clock, log } = this.env;
    const before = this.raised.get(name);
    if (problem !== undefined) {
      const onset = before?.onset ?? new Onset(clock);
      const alarm = { name, node: this.node, sinceMs: onset.dateMs, ...problem };
      this.raised.set(name, { alarm, onset, seenMs: clock.monotonicMs() });
      if (before === undefined) log.warn({ alarm: name, ...problem }, 'an alarm is raised');
    } else if (before !== undefined && clock.monotonicMs() - before.seenMs >= HOLD_MS[name]) {
      this.raised.delete(name);
      if (name === 'full-queues') this.fullQueues = [];
      log.info({ alarm: name }, 'an alarm is cleared');
    }
  }
}

const inMib = (bytes: number) => `${Math.round(bytes / MIB)} MiB`;

function diskProblem({
  dataDir,
  freeBytes,
  reservedBytes = 0,
  totalBytes,
  isFull,
  isReadOnly,
}: DiskReading): Problem | undefined {
  if (isReadOnly) return readOnlyProblem(dataDir);
  if (
    !isFull &&
    freeBytes + reservedBytes >= Math.min(totalBytes * DISK_FREE_SHARE_MIN, DISK_FREE_BYTES_AMPLE)
  )
    return undefined;
  const effect = isFull ? ', so new messages are not stored' : '';
  return {
    what: `The disk of ${dataDir} has ${inMib(freeBytes)} of ${inMib(totalBytes)} left${effect}.`,
    remedy: 'Enlarge the disk or free space on it, end unused sessions, or delete retained messages.',
  };
}

function filesProblem(faults: readonly string[]): Problem | undefined {
  if (faults.length === 0) return undefined;
  const reasons = [...new Set(faults)].map(fault => clean(fault)).join('; ');
  return {
    what: `A changed file cannot be used, so what it said before stays in force: ${reasons}.`,
    remedy: 'Correct the file. The node reads it again by itself, but would not start with it.',
  };
}

function refusalsProblem(connectionsFitting: number | undefined): Problem {
  const what = 'Clients were refused at a limit of connections within the last minute.';
  if (connectionsFitting === undefined)
    return { what, remedy: "Raise limits.connectionsMax or the listener's connectionsMax, or add nodes." };
  return {
    what: `${what} The limit of open files allows ${connectionsFitting} connections.`,
    remedy:
      "Raise the limit of open files (ulimit -n, LimitNOFILE=) or the listener's connectionsMax, or add nodes.",
  };
}

function pressureProblem(pressure: number): Problem | undefined {
  if (pressure < PRESSURE.SLOW_PUBLISHERS) return undefined;
  const measures = MEASURES.slice(0, pressure)
    .join(', ')
    .replace(/, (?!.*,)/, ' and ');
  return { what: `The node is near its memory limit, so it ${measures}.`, remedy: MEMORY_REMEDY };
}

function accountsProblem(names: readonly MemoryAccountName[]): Problem | undefined {
  if (names.length === 0) return undefined;
  return {
    what: `The memory for ${list(names.map(name => ACCOUNT_CONTENTS[name]))} is full, so the tenants that hold most of it lose messages or connections.`,
    remedy: 'Relieve the slow subscribers, sinks or stores that the log names, or give the node more memory.',
  };
}

function joined(one: Problem | undefined, other: Problem | undefined): Problem | undefined {
  if (one === undefined || other === undefined) return one ?? other;
  return { what: `${one.what} ${other.what}`, remedy: `${one.remedy} ${other.remedy}` };
}

/** Describes the other processes of a control group. */
function sharedMemoryProblem({ group, usedBytes }: MemoryShare): Problem {
  const effect = group.limitBytes < group.hardLimitBytes ? 'slows down its processes' : 'kills a process';
  const what = `The control group ${group.directory} has a limit of ${inMib(group.limitBytes)}, at which the kernel ${effect}. This node uses ${inMib(usedBytes)} of it, and other processes and shared memory use ${inMib(group.usedBytes - usedBytes)}.`;
  const remedy = "Raise the group's limit, limit its other processes, or give the node a group of its own.";
  return { what, remedy };
}

function isNearlyFull({ usedBytes, limitBytes }: Omit<MemoryReading, 'thread'>): boolean {
  return usedBytes > limitBytes * MEMORY_SHARE_MAX;
}

function memoryProblem(readings: readonly MemoryReading[]): Problem | undefined {
  const found = readings.find(isNearlyFull);
  if (found === undefined) return undefined;
  const use = `${inMib(found.usedBytes)} of at most ${inMib(found.limitBytes)}`;
  return found.thread === undefined
    ? {
        what: `The process uses ${use} of memory.`,
        remedy: MEMORY_REMEDY,
      }
    : {
        what: `The JavaScript heap of thread ${found.thread} holds ${use}.`,
        remedy:
          'Raise --max-old-space-size in NODE_OPTIONS, or spread the clients over more threads or nodes.',
      };
}
