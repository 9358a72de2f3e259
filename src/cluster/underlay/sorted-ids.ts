import { lowerBound } from '../../common/base/search.js';
import type { HostId } from './message.js';

/** Keeps ids in ascending order incrementally. The mesh needs that order, and sorting after each change would be too slow. */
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
