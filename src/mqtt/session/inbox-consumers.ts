import type { Outlet } from './inbox-consumer.js';

/** Above all mesh peers. */
const PEERS = 1024;

/** The connections of a shard that have stored sessions, as their stores name them. */
export class Outlets {
  private readonly byName = new Map<number, Outlet>();

  add(outlet: Outlet): void {
    this.byName.set(nameOf(outlet), outlet);
  }

  remove(outlet: Outlet): void {
    const name = nameOf(outlet);
    if (this.byName.get(name) === outlet) this.byName.delete(name);
  }

  find(store: number, attachment: number): Outlet | undefined {
    return this.byName.get(nameOf({ store, attachment }));
  }

  /** Those clients come back, and find their sessions where they are then. */
  lose(isLost: (outlet: Outlet) => boolean): void {
    for (const outlet of [...this.byName.values()]) if (isLost(outlet)) outlet.session.onStoreLost();
  }
}

/** Each store counts for itself. */
function nameOf({ store, attachment }: Pick<Outlet, 'store' | 'attachment'>): number {
  return attachment * PEERS + store;
}
