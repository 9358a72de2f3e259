import { randomBytes } from 'node:crypto';
import type { MessagePort } from 'node:worker_threads';
import type { Env } from '../../base/env.js';
import type { SteadyClock, TimeOrigin } from '../../base/io/steady-clock.js';
import type { Config } from '../../config/config.js';
import { pinThread } from '../../shard/io/pin.js';
import type { LinkMemory, MeshPart } from '../../shard/shard.js';
import type { LinksControl, LinksInput, LinksReport } from './links.js';

/** What a store thread is started with; survives structured cloning, `port` must be in the transfer list. */
export interface StoreWorkerInput {
  readonly config: Config;
  /** match: who receives what. apply: what is stored. */
  readonly role: 'match' | 'apply';
  /** Which of the threads with that role. */
  readonly index: number;
  readonly hasWork: boolean;
  readonly part: MeshPart;
  /** Mesh index of each mqtt shard, by shard number. */
  readonly mqttPeers: readonly number[];
  /** Memory of this thread's {@link CounterBlock}. */
  readonly metrics: SharedArrayBuffer;
  /** Random, from the node: keys of the hash tables, so that nobody can aim at collisions. */
  readonly hashSeed: number;
  readonly origin: TimeOrigin;
  /** CPU to bind the thread to; -1 for none. */
  readonly cpu: number;
  /** Mesh index of the match thread; 0 where there is none. */
  readonly matchPeer: number;
  /** Of the store threads that have work. */
  readonly storePeers: readonly number[];
  /** Of `storedClientsMemory`; left out in a cluster. */
  readonly stored?: SharedArrayBuffer | undefined;
  /** How it speaks with those of other nodes. */
  readonly remote?: LinksInput | undefined;
  /** Control: {@link StoreControl} in, {@link StoreReport} out. */
  readonly port: MessagePort;
}

export type StoreControl =
  | LinksControl
  /** A thread died; `link` is its successor's. */
  | { readonly kind: 'peer-replaced'; readonly peer: number; readonly link: LinkMemory }
  /** A thread died and has no successor yet. */
  | { readonly kind: 'peer-removed'; readonly peer: number }
  /** Commit what has come in, close the database, and resolve. */
  | { readonly kind: 'stop' };

export type StoreReport =
  | LinksReport
  /** match: it knows what the other nodes want, and answers. */
  | { readonly kind: 'open' }
  /** The database is open and requests are served. */
  | { readonly kind: 'ready' }
  /** apply: once, when what the cluster stores is here, and what this node had stored by itself is part of it. */
  | { readonly kind: 'stored' }
  /** apply: a majority of those who keep sessions and retained messages answers no more, or again. */
  | { readonly kind: 'majority'; readonly isThere: boolean }
  /** apply: about once a second while what this node had stored by itself becomes part of it. */
  | { readonly kind: 'adopting' }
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
    // Leases count the machine's sleep: others have elected a leader meanwhile.
    clock: { wallMs: () => Date.now(), monotonicMs: () => time.elapsedMs() },
    random: { u32: randomU32 },
    log: { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') },
  };
}

/** Also for numbers of calls that are to be unlike those of a former life. */
export function randomU32(): number {
  return randomBytes(4).readUInt32LE(0);
}

/** Binds the thread to its CPU, if it has one. */
export async function pinned({ port, cpu }: StoreWorkerInput): Promise<void> {
  if (cpu < 0) return;
  const outcome = await pinThread(cpu);
  if (outcome.kind === 'not-pinned') report(port, 'warn', outcome, 'a thread is not pinned');
}

/** One that has no work: resolves when it is told to stop. */
export async function idle({ port, role, index, config, storePeers }: StoreWorkerInput): Promise<void> {
  const working = role === 'match' ? 1 : storePeers.length;
  const fields = { [`threads.${role}`]: config.threads[role] };
  const words = working === 1 ? `${role} thread has` : `${working} ${role} threads have`;
  if (index === working) report(port, 'warn', fields, `only the first ${words} work; the others stay idle`);
  await new Promise<void>(resolve => {
    port.on('message', (control: StoreControl) => control.kind === 'stop' && resolve());
    post(port, { kind: 'ready' });
  });
  port.close();
}
