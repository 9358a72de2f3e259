import {
  decodeResponse,
  encodeOrder,
  type Order,
  type OrderResponse,
} from '../../../../../../src/storage/kv/balance/order-codec.js';
import { StoreManager } from '../../../../../../src/storage/kv/balance/store-manager.js';
import { RANGE_VERSION_MIN } from '../../../../../../src/storage/kv/replicated/records.js';
import { Cluster, type Host, registerKey, SERVICE } from '../replicated/cluster.js';

/** Runs real stores with their managers, which see each other's statuses at once. Balancers wait for `isSettled`. */
export class StoreManagers {
  readonly cluster: Cluster;
  readonly managers: StoreManager[];
  readonly map = new Map<string, Uint8Array>();
  /** Indices of stores that the underlay does not see. */
  readonly lost = new Set<number>();
  /** Others that hear what is published. */
  readonly listeners: ((key: string, bytes: Uint8Array | undefined) => void)[] = [];
  splitKey: Uint8Array = new Uint8Array();

  constructor(stores = 3) {
    this.cluster = new Cluster({ stores });
    this.managers = this.cluster.hosts.map((host, index) => this.managerOf(host, index));
    this.look();
  }

  private managerOf({ store }: Host, index: number): StoreManager {
    return new StoreManager({
      store,
      env: this.cluster.env,
      status: {
        host: 100 + index,
        name: `apply-0@${'abcde'[index]}`,
        cores: 2,
        node: 0,
        thread: 0,
        zone: '',
        draining: false,
        isFull: false,
        services: [SERVICE],
        version: RANGE_VERSION_MIN,
      },
      services: [{ start: registerKey(''), end: Uint8Array.of(SERVICE + 1) }],
      loadOf: () => ({
        bytes: 0,
        sessions: 0,
        queriesPerSecond: 0,
        queryMicros: 0,
        fanOut: 0,
        splitKey: this.splitKey,
      }),
      publish: changes => {
        for (const { key, bytes } of changes) this.put(key, bytes);
      },
    });
  }

  put(key: string, bytes: Uint8Array | undefined): void {
    if (bytes === undefined) this.map.delete(key);
    else this.map.set(key, bytes);
    for (const manager of this.managers ?? []) manager.statuses.applyEntry(key, bytes);
    for (const hear of this.listeners) hear(key, bytes);
  }

  /** Ticks all managers, and delivers what they publish. */
  look(): void {
    const hosts = new Set(this.managers.map((_, index) => 100 + index));
    for (const index of this.lost) hosts.delete(100 + index);
    for (const [index, manager] of this.managers.entries()) {
      if (this.lost.has(index)) continue;
      manager.statuses.setHosts(hosts);
      manager.tick();
    }
  }

  lose(index: number): void {
    this.lost.add(index);
    this.cluster.cut(index);
  }

  /** Restarts a store with a manager that knows none of the statuses which were published before. */
  restart(index: number): void {
    this.cluster.restart(index);
    this.managers[index] = this.managerOf(this.cluster.hosts[index]!, index);
  }

  idOf(index: number): number {
    return this.cluster.hosts[index]!.store.id;
  }

  order(index: number, order: Order): OrderResponse {
    this.look();
    return decodeResponse(this.managers[index]!.order(encodeOrder(order)))!;
  }

  /** Returns the index of the range's leader. */
  leader(range: number): number {
    return this.cluster.hosts.indexOf(this.cluster.leaderOf(range)!);
  }

  why(index: number, order: Order): string {
    const answer = this.order(index, order);
    return answer.kind === 'refused' ? answer.why : answer.kind;
  }
}
