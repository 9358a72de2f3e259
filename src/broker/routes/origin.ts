import { assert } from '../../common/base/assert.js';
import { WANTS, Want } from '../../common/contract/interest.js';
import { LISTED_MEMBERS_MAX, type MemberList } from '../../common/contract/member-list.js';
import type { Route } from '../../common/contract/routes.js';

/** The state of one filter as it has been announced to other nodes. */
export interface FilterState {
  /** The WANTS bits that have been announced. No bit is withdrawn until the whole filter is. */
  wants: number;
  /** The sequence number of the announcement that added the last bit, or 0 if none has. */
  announced: number;
  readonly isEmpty: boolean;
}

/** The routes of this node. */
export interface OwnRoutes {
  /** Iterates over all filters. Routes may change meanwhile, and a filter that exists throughout is yielded once. */
  filterStates(): Iterable<readonly [tenant: string, filter: string, state: FilterState]>;
  /** Drops a filter that has no routes left. Returns false if it still has some. */
  forget(tenant: string, filter: string): boolean;
}

/** One entry of the announced filter set. The iterator reuses the object for every entry. */
export interface Announced {
  tenant: string;
  readonly want: Want;
}

/** The members of a shared group on this node. */
class OwnGroup {
  readonly tenant: string;
  readonly filter: string;
  readonly group: string;
  readonly ordered: boolean;
  live = 0;
  /** The members of an ordered group, by thread. */
  readonly lists = new Map<number, MemberList>();
  /** The group's WANTS bits and weight as they were last announced. */
  wants = 0;
  weight = 0;
  announced = 0;

  constructor(tenant: string, { filter, group, ordered }: Route) {
    this.tenant = tenant;
    this.filter = filter;
    this.group = group;
    this.ordered = ordered;
  }

  get wantsNow(): number {
    return this.live > 0 ? WANTS.LIVE | WANTS.QUEUED : 0;
  }
}

/**
 * Produces this node's announcements for other nodes. The state of an ordinary filter is kept with its routes, so this
 * class holds only the changes since the last announcement, the filters that await withdrawal, and the shared groups.
 */
export class Origin {
  readonly hostId: number;
  /** The sequence number of the last announcement. */
  seq = 0;
  /** The newest announcement on which any route depends that was added since the caller reset this field to 0. */
  requiredSeq = 0;
  /** True if the next announcement is due even without changes, because its confirmation is awaited. */
  isForced = false;
  private routes: OwnRoutes | null = null;
  private changes = new Map<string, Map<string, number>>();
  private readonly changedGroups = new Set<OwnGroup>();
  /**
   * The groups whose weight has changed. A change of over a tenth is announced at the next tick, others within a
   * second.
   */
  private readonly shiftedGroups = new Set<OwnGroup>();
  private readonly groups = new Map<string, OwnGroup>();
  /** Filters without subscribers, oldest first, and the second in which each became so. */
  private unused: { readonly tenant: string; readonly filter: string; readonly second: number }[] = [];
  private seconds = 0;
  private readonly announced: Announced = { tenant: '', want: new Want() };

  constructor(hostId: number) {
    this.hostId = hostId;
  }

  /** Attaches an empty route table, to which all routes will be added. */
  begin(routes: OwnRoutes): void {
    this.routes = routes;
    for (const group of this.groups.values()) {
      group.live = 0;
      group.lists.clear();
      this.shiftedGroups.add(group);
    }
  }

  // -- changes -----------------------------------------------------------------------------------------------

  /**
   * Records an added route. `previousMembers` is the member count of the route that it replaces, or -1 if there was
   * none.
   */
  added(tenant: string, route: Route, previousMembers: number, state: FilterState): void {
    if (route.group !== '') return this.joined(tenant, route, previousMembers);
    const { wants } = route;
    if ((state.wants & wants) !== wants) {
      state.wants |= wants;
      state.announced = this.seq + 1;
      this.change(tenant, route.filter, state.wants);
    }
    if (state.announced > this.requiredSeq) this.requiredSeq = state.announced;
  }

  removed(tenant: string, route: Route, previousMembers: number, state: FilterState): void {
    if (route.group !== '') this.left(tenant, route, previousMembers);
    if (!state.isEmpty) return;
    this.unused.push({ tenant, filter: route.filter, second: this.seconds });
    if (this.unused.length > UNUSED_MAX) this.withdraw(UNUSED_MAX / 2);
  }

  private change(tenant: string, filter: string, wants: number): void {
    const filters = this.changes.getOrInsertComputed(tenant, () => new Map());
    filters.set(filter, wants);
  }

  private joined(tenant: string, route: Route, previousMembers: number): void {
    const key = keyOf(tenant, route);
    const group = this.groups.getOrInsertComputed(key, () => new OwnGroup(tenant, route));
    group.live += route.members - Math.max(previousMembers, 0);
    this.weigh(group);
    if (route.ordered) this.relist(group, route.shard, route.list);
    if (group.announced > this.requiredSeq) this.requiredSeq = group.announced;
  }

  private left(tenant: string, route: Route, previousMembers: number): void {
    const group = this.groups.get(keyOf(tenant, route));
    if (group === undefined) return;
    group.live -= previousMembers;
    this.weigh(group);
    if (route.ordered) this.relist(group, route.shard, undefined);
  }

  /** Announces each change of an ordered group at once, because all nodes must choose among the same members. */
  private relist(group: OwnGroup, shard: number, list: MemberList | undefined): void {
    if (list === undefined) group.lists.delete(shard);
    else group.lists.set(shard, list);
    if (group.live > LISTED_MEMBERS_MAX) return;
    this.changedGroups.add(group);
    group.announced = this.seq + 1;
  }

  /** Schedules a group's announcement: at once for its first and last member, and later for a change of weight. */
  private weigh(group: OwnGroup): void {
    assert(group.live >= 0, 'no more members leave a group than have joined it');
    if (group.wantsNow !== group.wants) {
      this.changedGroups.add(group);
      if ((group.wantsNow & ~group.wants) !== 0) group.announced = this.seq + 1;
      group.wants = group.wantsNow;
    } else if (group.live !== group.weight || group.wantsNow !== group.wants) this.shiftedGroups.add(group);
  }

  // -- announcements -----------------------------------------------------------------------------------------

  get hasChanges(): boolean {
    return this.isForced || this.changes.size > 0 || this.changedGroups.size > 0;
  }

  /** Passes every pending change to `emit`, and clears the changes. */
  takeChanges(emit: (tenant: string, want: Want) => void): void {
    const { want } = this.announced;
    for (const [tenant, filters] of this.changes)
      for (const [filter, wants] of filters) emit(tenant, plain(want, filter, wants));
    this.changes = new Map();
    this.isForced = false;
    for (const group of this.changedGroups) {
      emit(group.tenant, this.weighed(want, group));
      // The announcement has the current weight. A later one for a withdrawn group would withdraw its successor.
      this.shiftedGroups.delete(group);
      if (group.wants === 0) this.groups.delete(keyOf(group.tenant, group));
    }
    this.changedGroups.clear();
  }

  /**
   * Iterates over the whole filter set. Routes may change meanwhile, and those changes are also announced separately.
   */
  *entries(): Generator<Announced> {
    const announced: Announced = { tenant: '', want: new Want() };
    for (const group of this.groups.values()) {
      if (group.wants === 0) continue;
      announced.tenant = group.tenant;
      this.weighed(announced.want, group);
      yield announced;
    }
    for (const [tenant, filter, { wants }] of this.routes?.filterStates() ?? []) {
      if (wants === 0) continue;
      announced.tenant = tenant;
      plain(announced.want, filter, wants);
      yield announced;
    }
  }

  private weighed(want: Want, group: OwnGroup): Want {
    want.filter = group.filter;
    want.wants = group.wants;
    want.group = group.group;
    want.ordered = group.ordered;
    want.weight = group.weight = group.live;
    want.list = group.live > LISTED_MEMBERS_MAX ? '' : [...group.lists.values()].join('');
    return want;
  }

  /** To be called four times a second. */
  tick(): void {
    this.announceShifted(({ live, weight }) => Math.abs(live - weight) * 10 > weight);
  }

  private announceShifted(isDue: (group: OwnGroup) => boolean): void {
    for (const group of this.shiftedGroups) {
      if (!isDue(group)) continue;
      group.wants = group.wantsNow;
      this.changedGroups.add(group);
      this.shiftedGroups.delete(group);
    }
  }

  /** To be called once a second. */
  second(): void {
    this.seconds++;
    this.announceShifted(() => true);
    const firstKept = this.unused.findIndex(({ second }) => this.seconds - second < UNUSED_SECONDS);
    this.withdraw(firstKept < 0 ? this.unused.length : firstKept);
  }

  private withdraw(count: number): void {
    for (const { tenant, filter } of this.unused.splice(0, count))
      if (this.routes?.forget(tenant, filter) !== false) this.change(tenant, filter, 0);
  }
}

function plain(want: Want, filter: string, wants: number): Want {
  want.filter = filter;
  want.wants = wants;
  want.group = '';
  want.ordered = false;
  want.weight = 0;
  want.list = '';
  return want;
}

/** MQTT strings cannot contain U+0000, so it is a safe separator. */
function keyOf(
  tenant: string,
  { filter, group, ordered }: Pick<Route, 'filter' | 'group' | 'ordered'>,
): string {
  return `${tenant}\0${ordered ? 'o' : 's'}${group}\0${filter}`;
}

/** A filter stays announced this long after its last subscriber left, so that a returning client need not wait. */
const UNUSED_SECONDS = 30;
const UNUSED_MAX = 65_536; // @tiny 2 8
