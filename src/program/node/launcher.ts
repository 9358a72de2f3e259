/**
 * Starts the worker threads of a node, and replaces one that has died.
 *
 * The successor gets fresh rings, and all other threads receive `peer-replaced`. They drop or repeat their pending requests
 * to it, or close the affected connections, so that nothing is acknowledged without being stored. The supervisor
 * (threads/supervisor.ts) decides when a thread is restarted, and when it is given up.
 */

import { releaseThreadSlots } from '../../broker/mqtt/connection/admission.js';
import type { Log } from '../../common/base/env.js';
import { releaseDirectories } from '../../common/base/io/file-access.js';
import type { NodeStop } from '../../common/contract/stop.js';
import type { MeshMemory } from '../../common/rings/mesh.js';
import type { ControlPlane } from './control-plane.js';
import type { NodeListeners } from './node-listeners.js';
import type { PersistentClock } from './process/persistent-clock.js';
import type { ThreadInputs } from './threads/inputs.js';
import type { AdmissionInput } from './threads/mqtt-worker.js';
import { forgetShard, forgetStore, type StandaloneMemory } from './threads/standalone-memory.js';
import { Supervisor } from './threads/supervisor.js';
import type { Role, TaskPool } from './threads/task.js';
import { errorOf, Thread } from './threads/threads.js';
import type { Watchdog } from './threads/watchdog.js';

/** The mesh index of the main thread. */
export const MAIN = 0;

export interface LauncherOptions {
  /** `open` adds to this list, which the other parts of the node read. */
  readonly threads: Thread[];
  readonly control: ControlPlane;
  readonly listeners: NodeListeners;
  readonly watchdog: Watchdog;
  readonly inputs: ThreadInputs;
  readonly memory: MeshMemory;
  /** Undefined in a cluster. */
  readonly standalone: StandaloneMemory | undefined;
  /** The store threads beyond this number have no work. */
  readonly workingStores: number;
  readonly log: Log;
  openPool(role: Role, count: number): TaskPool;
  admission(): AdmissionInput;
  origin(): PersistentClock['origin'];
  isServing(): boolean;
  untilReloaded(): Promise<unknown>;
}

export class Launcher {
  readonly supervisor: Supervisor;
  private readonly options: LauncherOptions;
  private readonly pools: TaskPool[] = [];

  constructor(options: LauncherOptions) {
    this.options = options;
    this.supervisor = new Supervisor(options.log, options.control.threads.block, {
      isServing: options.isServing,
      release: dead => this.release(dead),
      relaunch: dead => this.relaunch(dead),
    });
  }

  /** Creates the threads of one role, which `launch` then starts. */
  open(role: Role, count: number, firstPeer: number): void {
    const { threads, control, workingStores, log, openPool } = this.options;
    if (count === 0) return;
    const pool = openPool(role, count);
    this.pools.push(pool);
    for (let i = 0; i < count; i++) {
      const thread = new Thread(role, i, firstPeer + i, pool, log, role !== 'apply' || i < workingStores);
      threads.push(thread);
      const { linkedAs } = thread;
      if (linkedAs === undefined) continue;
      thread.onReport = report => {
        if (report.kind === 'linked') control.remote.setPort(linkedAs, report.port);
        else if (report.kind === 'link-states') control.remote.setLinkStates(linkedAs, report.states);
        else if (report.kind === 'laggards') control.remote.setLaggards(report.laggards);
        else if (report.kind === 'message' || report.kind === 'answer')
          control.threads.receive(thread, report);
        else if (report.kind === 'opened') control.data.opened(i, report);
      };
    }
  }

  threadsOf(...roles: Role[]): Thread[] {
    return this.options.threads.filter(({ role }) => roles.includes(role));
  }

  async launch(thread: Thread, previousStop?: NodeStop): Promise<void> {
    const { control, inputs, admission, origin } = this.options;
    const hosts = control.remote.list;
    await control.threads.start(
      thread,
      inputs.of(thread, { admission: admission(), origin: origin(), hosts, previousStop }),
    );
    this.supervisor.watch(thread);
  }

  /** Waits for `settled`, but throws if a thread dies first, because `settled` would then never resolve. */
  async unlessDead(settled: Promise<unknown>): Promise<void> {
    const deaths = this.options.threads.map(async ({ name, ended }) => {
      throw errorOf(await ended, name);
    });
    await Promise.race([settled, ...deaths]);
  }

  async destroyPools(): Promise<void> {
    await Promise.all(this.pools.map(pool => pool.destroy()));
  }

  /** Releases all that a dead thread has held. */
  private release(dead: Thread): void {
    const { control, watchdog, standalone, admission } = this.options;
    const { peer, linkedAs } = dead;
    watchdog.threadDied(dead);
    releaseDirectories();
    dead.closePort();
    control.groups.relayOfPeer(peer)?.peerLost(peer);
    if (dead.role === 'apply' && dead.hasWork && standalone) forgetStore(standalone, dead.index);
    if (linkedAs !== undefined) control.remote.setPort(linkedAs, 0);
    if (dead.role === 'mqtt') releaseThreadSlots(admission().memory, dead.index);
  }

  /** Starts a dead thread again with fresh rings. All other threads are told before it starts. */
  private async relaunch(dead: Thread): Promise<void> {
    const { threads, control, listeners, memory, standalone, untilReloaded } = this.options;
    const { peer } = dead;
    await untilReloaded();
    if (dead.role === 'mqtt' && standalone) forgetShard(standalone, dead.index);
    memory.renew(peer);
    control.replace(peer, memory.link(MAIN, peer));
    for (const other of threads)
      if (other !== dead) other.send({ kind: 'peer-replaced', peer, link: memory.link(other.peer, peer) });
    await this.launch(dead);
    control.remote.resendList();
    if (dead.role === 'mqtt') await listeners.listen(dead);
  }
}
