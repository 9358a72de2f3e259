import { lowerBound } from '../base/search.js';
import type { HostId } from './message.js';

/** Ids in ascending order, kept so change by change: the mesh needs that order, and sorting at each change would not do. */
export class SortedIds {
  readonly ids: HostId[] = [];

  add(id: HostId): void {
    const at = lowerBound(this.ids, id);
    if (this.ids[at] !== id) this.ids.splice(at, 0, id);
  }

  delete(id: HostId): void {
    const at = lowerBound(this.ids, id);
    if (this.ids[at] === id) this.ids.splice(at, 1);
  }
}
