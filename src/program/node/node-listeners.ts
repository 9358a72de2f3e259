import type { Threads, WorkerThread } from '../../admin/control/threads.js';
import type { Config } from '../../broker/config/config.js';
import { listenersOf } from '../../broker/config/listeners.js';
import { listenerCounts, listenerMemory } from '../../broker/mqtt/connection/listener-slots.js';
import type { Log } from '../../common/base/env.js';
import type { Closable } from '../../common/base/scope.js';
import { choosePath, type ListenerPath, OWN_PATH } from './listener-paths.js';
import { connectionsThatFit } from './process/file-limit.js';
import { messageBytesFor, type SharedListener, webSocketsOf } from './threads/listeners.js';
import { LISTEN } from './threads/mqtt-messages.js';
import type { ThreadPlan } from './threads/plan.js';

/** A busy thread accepts one connection in a turn, and one more for each of these duplicates of a listener's descriptor. */
const BATCH_FDS_MAX = 15;
/** The duplicates of one listener take at most this part of the free descriptors. */
const BATCH_FDS_SHARE = 1 / 1024;

interface Entry extends Pick<ListenerPath, 'socket' | 'isOnOneThread'> {
  shared: SharedListener;
  /** The largest WebSocket message, which is fixed when the listener opens. Undefined for other kinds. */
  readonly messageBytesMax: number | undefined;
}

/** The listeners as the main thread sees them. It binds their sockets, so that they outlive any mqtt thread. */
export class NodeListeners implements Closable {
  private readonly threads: Threads;
  private readonly log: Log;
  private readonly entries = new Map<string, Entry>();
  private freeDescriptors = Number.POSITIVE_INFINITY;
  private batchFds = 0;
  private mqttThreads = 0;

  constructor(threads: Threads, log: Log) {
    this.threads = threads;
    this.log = log;
  }

  get all(): SharedListener[] {
    return Array.from(this.entries.values(), ({ shared }) => shared);
  }

  /** Returns the connections of each listener, with its own limit. */
  usage({ listeners }: Config): { open: number; connectionsMax: number | undefined }[] {
    return this.all.map(({ name, memory }) => ({
      open: listenerCounts(memory).open,
      connectionsMax: listeners[name]?.connectionsMax,
    }));
  }

  /** Divides the descriptors that are free now between listeners and connections. Call it before the mqtt threads start. */
  planDescriptors({ mqtt: mqttThreads, mqttFiles }: ThreadPlan): void {
    this.mqttThreads = mqttThreads;
    this.freeDescriptors = connectionsThatFit(mqttFiles);
    const fitting = Math.floor((this.freeDescriptors * BATCH_FDS_SHARE) / mqttThreads);
    this.batchFds = Math.min(BATCH_FDS_MAX, fitting);
  }

  /** Returns how many connections fit under the limit of open files beside the listeners of a configuration. */
  connectionsFitting(config: Config): number {
    return this.freeDescriptors - listenersOf(config).length * this.mqttThreads * this.batchFds;
  }

  /** Binds the listeners of a configuration that are not bound yet, and returns their names. */
  async bind(config: Config): Promise<string[]> {
    const added = listenersOf(config).filter(({ name }) => !this.entries.has(name));
    for (const settings of added) {
      const { name, kind } = settings;
      const webSockets = webSocketsOf(settings, config.limits);
      const library = webSockets?.library;
      if ('library' in settings) {
        const level = ['auto', library].includes(settings.library) ? 'info' : 'warn';
        this.log[level]({ listener: name, ...webSockets }, 'WebSockets are served');
      }
      const node = { internalBindings: config.node.internalBindings, threads: this.mqttThreads };
      const { socket, isOnOneThread, ...path } =
        library === 'uWebSockets.js' ? OWN_PATH : await choosePath(settings, node, this.log);
      const { host, port } =
        socket ?? (settings.kind === 'unix' ? { host: settings.socketFile, port: 0 } : settings);
      const memory = listenerMemory(this.threads.mqtt.length);
      this.entries.set(name, {
        shared: { name, kind, host, port, memory, fd: -1, isBound: socket !== undefined, library, ...path },
        socket,
        isOnOneThread,
        messageBytesMax: 'path' in settings ? messageBytesFor(config.limits) : undefined,
      });
    }
    return added.map(({ name }) => name);
  }

  /** Lets a thread accept on the named listeners. They open one by one, so that a failure leaves no descriptor unowned. */
  async listen(thread: WorkerThread, names: readonly string[] = [...this.entries.keys()]): Promise<void> {
    for (const name of names) {
      const entry = this.entries.get(name)!;
      const { shared, socket, isOnOneThread } = entry;
      if (isOnOneThread && thread !== this.threads.mqtt[0]) continue;
      const batchFds = socket ? Array.from({ length: this.batchFds }, () => socket.descriptor()) : [];
      const listener = { ...shared, fd: socket?.descriptor() ?? shared.fd, batchFds };
      const { port } = await this.threads.request(thread, LISTEN, listener);
      if (!shared.isBound) entry.shared = { ...shared, port, isBound: true };
    }
  }

  /** Returns the WebSocket listeners whose largest message is too small for the largest packet. */
  tooNarrowFor({ packetBytesMax }: Config['limits']): string[] {
    return [...this.entries]
      .filter(([, { messageBytesMax = packetBytesMax }]) => messageBytesMax < packetBytesMax)
      .map(([name]) => name);
  }

  /** Closes the sockets of the listeners that a configuration does not have. */
  async keepOnly(config: Config | undefined): Promise<void> {
    const kept = new Set(config && listenersOf(config).map(({ name }) => name));
    const removed = [...this.entries].filter(([name]) => !kept.has(name));
    for (const [name] of removed) this.entries.delete(name);
    await Promise.all(removed.map(([, { socket }]) => socket?.close()));
  }

  close(): Promise<void> {
    return this.keepOnly(undefined);
  }
}
