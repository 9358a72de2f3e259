/** A store in a process of its own, with no rings between it and the calls: what a store thread and main are in a node. */

import type { Rpc } from '../src/cluster/rpc/rpc.js';
import type { Env } from '../src/common/base/env.js';
import type { Publication } from '../src/storage/kv/balance/store-statuses.js';
import { Attempts } from '../src/storage/kv/client/attempts.js';
import { kvService, serverIdOf } from '../src/storage/kv/client/service.js';
import { StoreLinks } from '../src/storage/kv/client/store-links.js';
import type { SnapshotEngine } from '../src/storage/kv/engine/engine.js';
import type { Boundary } from '../src/storage/kv/kv.js';
import { RaftStore } from '../src/storage/kv/replicated/raft-store.js';
import type { CoprocessorFactory } from '../src/storage/kv/replicated/replica-table.js';
import { StoreDriver } from '../src/storage/store/io/driver.js';
import { storeHandlers } from './kv-handlers.js';

export interface KvDirectOptions {
  readonly engine: SnapshotEngine;
  readonly env: Env;
  readonly rpc: Rpc;
  readonly name: string;
  readonly services: readonly Boundary[];
  readonly coprocessors: CoprocessorFactory;
  publish(changes: readonly Publication[]): void;
  /** The engine failed for good. */
  failed(error: unknown): void;
}

export class KvDirect {
  readonly store: RaftStore;
  readonly host: StoreDriver;
  private readonly failed: (error: unknown) => void;
  private isTurning = false;

  constructor({ engine, env, rpc, name, services, coprocessors, publish, failed }: KvDirectOptions) {
    this.failed = failed;
    const links = new StoreLinks(rpc.client(kvService), () => undefined);
    const attempts = new Attempts(env.clock, 'lease');
    const send = (store: number, frame: Uint8Array) => links.send(store, frame.slice());
    this.store = new RaftStore({ engine, env, sink: attempts, send, coprocessors });
    const turnSoon = () => this.turnSoon();
    this.host = new StoreDriver({
      store: this.store,
      attempts,
      env,
      name,
      cores: 1,
      services,
      publish,
      turnSoon,
      failed,
    });
    rpc.serve(kvService, storeHandlers(this.host, queueMicrotask), { id: serverIdOf(this.store.id) });
  }

  /** In the check phase, behind all that was read: one flush serves it all. Then the sockets get their turn. */
  private turnSoon(): void {
    if (this.isTurning) return;
    this.isTurning = true;
    setImmediate(() => {
      this.isTurning = false;
      try {
        this.store.turn();
      } catch (error) {
        this.failed(error);
        return;
      }
      this.host.turned();
      if (this.store.pending) this.turnSoon();
    });
  }
}
