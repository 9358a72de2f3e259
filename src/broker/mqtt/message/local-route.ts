import type { MemberList } from '../../../common/contract/member-list.js';

/**
 * A filter that this shard's sessions subscribe to. It is reference-counted, so that only the first and last reach the
 * match thread.
 */
export class LocalRoute {
  readonly key: string;
  readonly filter: string;
  readonly group: string;
  readonly ordered: boolean;
  count = 0;
  /** The entry of each member of an ordered group, by client id. */
  readonly members: Map<string, MemberList> | null;
  /** The union of the WANTS bits of the route's subscriptions. */
  wants = 0;
  /** True once the route is in effect for every publisher. */
  active = false;
  /** The number of unanswered ROUTES_ADD calls for this route. */
  pendingCalls = 0;
  /** The changes that wait for the route to become active. */
  waiting: { settle(): void }[] | null = null;

  constructor(key: string, filter: string, group: string, ordered: boolean) {
    this.key = key;
    this.filter = filter;
    this.group = group;
    this.ordered = ordered;
    this.members = ordered ? new Map() : null;
  }
}
