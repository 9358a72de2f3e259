import type { InsertReader } from '../../../common/contract/inbox-messages.js';
import type { Span } from '../../../common/contract/spans.js';
import { type ClusterView, MEMBER, serviceOf, storesOf } from '../../kv/balance/cluster-view.js';
import { SERVICE } from '../../kv/keys.js';
import { type Boundary, contains, overlap } from '../../kv/kv.js';
import { InboxKeys } from '../format/keys.js';

const KEYS = new InboxKeys();

/**
 * Knows the ranges of sessions that have a voter with a full disk, so that the gateway sends them no new messages. Such
 * a voter could otherwise not even apply the acknowledgements that free its space. A lost store does not count, and the
 * local store has its own guard (store/io/disk-guard.ts).
 */
export class FullRanges {
  private view: ClusterView | undefined;
  private boundaries: readonly Boundary[] = [];

  /** Reads the stores' statuses if they have changed. `self` is the id of the local store. */
  update(view: ClusterView | undefined, self: number): void {
    if (view === this.view || view === undefined) return;
    this.view = view;
    this.boundaries = view.stores
      .filter(({ store, alive, isFull }) => isFull && alive && store !== self)
      .flatMap(({ store, replicas }) =>
        replicas.filter(
          one => serviceOf(one) === SERVICE.SESSIONS && storesOf(one.members, MEMBER.VOTER).includes(store),
        ),
      )
      .map(({ boundary }) => boundary);
  }

  isFullAt(key: Uint8Array): boolean {
    return this.boundaries.some(boundary => contains(boundary, key));
  }

  /** Returns true if a full range may have to store the message of an INBOX_INSERT. */
  refuses(insert: InsertReader): boolean {
    const { boundaries } = this;
    if (boundaries.length === 0) return false;
    const { tenant, isForAll, targets, spans: named } = insert;
    const { subscribers, groups } = named;
    const isFullIn = (spans: readonly Span[] = []) =>
      (spans.length > 0 ? spans : [KEYS.ofTenant(tenant)]).some(span =>
        boundaries.some(boundary => overlap(boundary, span)),
      );
    return (
      (isForAll && isFullIn(subscribers)) ||
      targets.some(({ clientId, group }) =>
        clientId === '' ? isFullIn(groups.get(group)) : this.isFullAt(KEYS.client(tenant, clientId)),
      )
    );
  }
}
