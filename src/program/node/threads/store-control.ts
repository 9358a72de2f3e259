import { randomBytes } from 'node:crypto';
import type { MessagePort } from 'node:worker_threads';
import type { Envelope, ResponseEnvelope } from '../../../admin/control/worker.js';
import type { Config } from '../../../broker/config/config.js';
import type { Limits } from '../../../broker/config/limits.js';
import type { Env } from '../../../common/base/env.js';
import type { SteadyClock, TimeOrigin } from '../../../common/base/io/steady-clock.js';
import type { NodeStop } from '../../../common/contract/stop.js';
import { pinThread } from '../../../common/rings/io/pin.js';
import type { LinkMemory, MeshPart } from '../../../common/rings/rings.js';
import type { SharedUsageSlot } from '../../../storage/inbox/backlog/backlog-usage.js';
import type { SlackSlot } from '../../../storage/store/shared-slack.js';
import type { OpenedStore } from '../cluster/stored-data.js';
import type { ExtraStore } from '../extra-stores.js';
import type { MemoryWatchInput } from '../process/memory-watch.js';
import type { LinksControl, LinksInput, LinksReport } from './links.js';
import type { StandaloneMemory } from './standalone-memory.js';

/** The start-up input of a match or store thread. It survives structured cloning, with `port` in the transfer list. */
export interface StoreWorkerInput {
  readonly config: Config;
  /** A `match` thread finds the subscribers of topics. An `apply` thread runs a store. */
  readonly role: 'match' | 'apply';
  /** The index of this thread among the threads of its role. */
  readonly index: number;
  readonly hasWork: boolean;
  /** The state that the main thread has published to stores so far. */
  readonly state?: readonly Envelope[];
  readonly part: MeshPart;
  /** Mesh index of each mqtt shard, by shard number. */
  readonly mqttPeers: readonly number[];
  /** Memory of this thread's {@link CounterBlock}. */
  readonly metrics: SharedArrayBuffer;
  /** The node's random seed for hash tables, so that clients cannot provoke collisions. */
  readonly hashSeed: number;
  readonly origin: TimeOrigin;
  /** Omitted if the node has no memory limit. */
  readonly memoryWatch?: MemoryWatchInput | undefined;
  /** CPU to bind the thread to; -1 for none. */
  readonly cpu: number;
  /** Mesh index of the match thread; 0 where there is none. */
  readonly matchPeer: number;
  /** The mesh indexes of the first store thread of each group. */
  readonly storePeers: readonly number[];
  /** Set for a store of the default group other than `apply-0`. */
  readonly extra?: ExtraStore | undefined;
  /** The mesh indexes of the other stores of this thread's group, by their numbers. Omitted if there are none. */
  readonly siblings?: ReadonlyMap<number, number> | undefined;
  /** The place in which this store tells those others what its queues take. */
  readonly sharedUsage?: SharedUsageSlot | undefined;
  /** Omitted unless the node has further stores, of any group. */
  readonly sharedSlack?: SlackSlot | undefined;
  /** The number of stores that share the node's memory. The default is 1. */
  readonly stores?: number;
  /** Set for the thread's first incarnation if the node's previous stop has left work. */
  readonly previousStop?: NodeStop | undefined;
  /** Omitted in a cluster. */
  readonly standalone?: StandaloneMemory | undefined;
  readonly retainedFilter?: SharedArrayBuffer | undefined;
  /** The input for links to other nodes. Omitted on a standalone node. */
  readonly remote?: LinksInput | undefined;
  /** Receives {@link StoreControl} messages and sends {@link StoreReport} messages. */
  readonly port: MessagePort;
}

export type StoreControl =
  | LinksControl
  /** A thread died, and `link` leads to its successor. */
  | { readonly kind: 'peer-replaced'; readonly peer: number; readonly link: LinkMemory }
  /** A thread died and has no successor yet. */
  | { readonly kind: 'peer-removed'; readonly peer: number }
  /** Commit the pending requests, close the database and end the task. */
  /** `leftMs` is the time until the process kills itself. */
  | { readonly kind: 'stop'; readonly leftMs?: number };

/** Gives a store thread the limits of a reload. */
export interface LimitsControl {
  readonly kind: 'limits';
  readonly limits: Limits;
}

export type StoreReport =
  | LinksReport
  | Envelope
  | ResponseEnvelope
  /** The match thread has learned the subscriptions of other nodes and answers requests. */
  | { readonly kind: 'open' }
  /** A store sends this before `ready`, unless it neither holds nor accepts any range. */
  | ({ readonly kind: 'opened' } & OpenedStore)
  /** The database is open and requests are served. */
  | { readonly kind: 'ready' }
  /** A store thread sends this once, when the replicated state is available and any migration is complete. */
  | { readonly kind: 'stored' }
  /** Until then, it reports each second whether it waits only for its own replicas, and not for a majority. */
  | { readonly kind: 'starting'; readonly isCatchingUp: boolean }
  /** A store thread has lost or regained the quorum for sessions and retained messages. */
  | { readonly kind: 'quorum'; readonly hasQuorum: boolean }
  /** A store thread sends this when a migration begins, and about once a second while it makes progress. */
  | { readonly kind: 'migrating' }
  | {
      readonly kind: 'log';
      readonly level: 'debug' | 'info' | 'warn' | 'error';
      readonly fields: object;
      readonly message: string;
    };

export function post(port: MessagePort, message: StoreReport): void {
  port.postMessage(message);
}

type Level = Extract<StoreReport, { kind: 'log' }>['level'];

export function report(port: MessagePort, level: Level, fields: object, message: string): void {
  post(port, { kind: 'log', level, fields, message });
}

export function envOf(port: MessagePort, time: SteadyClock): Env {
  const at = (level: Level) => (fields: object, message: string) => report(port, level, fields, message);
  return {
    // Leases must include system suspend, because other replicas may have elected a leader meanwhile.
    clock: { wallMs: () => Date.now(), monotonicMs: () => time.elapsedMs() },
    random: { u32: randomU32 },
    log: { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') },
  };
}

/**
 * Returns a random u32. It also seeds call ids, so that they differ from those of the thread's previous incarnation.
 */
export function randomU32(): number {
  return randomBytes(4).readUInt32LE(0);
}

/** Binds the thread to its CPU, if it has one. */
export function pinToCpu({ port, cpu }: StoreWorkerInput): void {
  if (cpu < 0) return;
  const outcome = pinThread(cpu);
  if (outcome.kind === 'not-pinned') report(port, 'warn', outcome, 'a thread is not pinned');
}

/** Runs a store thread that has no work. Resolves when the thread is told to stop. */
export async function idle({ port, index, config, storePeers }: StoreWorkerInput): Promise<void> {
  const working = storePeers.length;
  const fields = { 'threads.apply': config.threads.apply };
  const words = working === 1 ? 'apply thread has' : `${working} apply threads have`;
  if (index === working) report(port, 'warn', fields, `only the first ${words} work; the others stay idle`);
  await new Promise<void>(resolve => {
    port.on('message', (control: StoreControl) => control.kind === 'stop' && resolve());
    post(port, { kind: 'ready' });
  });
  port.close();
}
