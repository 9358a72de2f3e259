import { WANTS, Want } from '../contract/interest.js';
import type { Route } from '../contract/routes.js';

/** A filter's place among the routes, as others know it. */
export interface Standing {
  /** Bits of WANTS that have been announced; none is taken back before the filter goes. */
  wants: number;
  /** The announcement with which the last of them was added; 0: before all others were met. */
  announced: number;
  readonly isEmpty: boolean;
}

/** The routes of this node. */
export interface OwnRoutes {
  /** All filters that are wanted. Goes on while routes change: what is there all the time comes once. */
  standings(): Iterable<readonly [tenant: string, filter: string, standing: Standing]>;
  /** Drops a filter that has no routes any more; false if it has some. */
  forget(tenant: string, filter: string): boolean;
}

/** One want, as it is said to others; filled anew for each. */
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
  /** As last announced. */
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
 * What this node announces to others. Ordinary filters are kept with their routes, so this holds only what has changed
 * since the last announcement, the filters that wait to be taken back, and the shared groups.
 */
export class Origin {
  readonly hostId: number;
  /** Of the last announcement. */
  seq = 0;
  /** The announcement that the routes added since this was 0 stand on. */
  need = 0;
  private routes: OwnRoutes | null = null;
  private changes = new Map<string, Map<string, number>>();
  private readonly changedGroups = new Set<OwnGroup>();
  /** Groups whose weight has changed: by more than a tenth it is said at the next tick, else once a second. */
  private readonly shiftedGroups = new Set<OwnGroup>();
  private readonly groups = new Map<string, OwnGroup>();
  /** Filters without subscribers, oldest first, and the second in which each became so. */
  private leaving: { readonly tenant: string; readonly filter: string; readonly second: number }[] = [];
  private seconds = 0;
  private readonly announced: Announced = { tenant: '', want: new Want() };

  constructor(hostId: number) {
    this.hostId = hostId;
  }

  /** The routes begin anew, and will all be `loaded`. */
  begin(routes: OwnRoutes): void {
    this.routes = routes;
    for (const group of this.groups.values()) {
      group.live = 0;
      this.shiftedGroups.add(group);
    }
  }

  // -- changes -----------------------------------------------------------------------------------------------

  /** A route was added; `formerMembers` are those of the one in its place, -1 if there was none. */
  added(tenant: string, route: Route, formerMembers: number, standing: Standing): void {
    if (route.group !== '') return this.joined(tenant, route, formerMembers);
    const { wants } = route;
    if ((standing.wants & wants) !== wants) {
      standing.wants |= wants;
      standing.announced = this.seq + 1;
      this.change(tenant, route.filter, standing.wants);
    }
    if (standing.announced > this.need) this.need = standing.announced;
  }

  removed(tenant: string, route: Route, formerMembers: number, standing: Standing): void {
    if (route.group !== '') this.left(tenant, route, formerMembers);
    if (!standing.isEmpty) return;
    this.leaving.push({ tenant, filter: route.filter, second: this.seconds });
    if (this.leaving.length > LEAVING_MAX) this.takeBack(LEAVING_MAX / 2);
  }

  private change(tenant: string, filter: string, wants: number): void {
    let filters = this.changes.get(tenant);
    if (filters === undefined) this.changes.set(tenant, (filters = new Map()));
    filters.set(filter, wants);
  }

  private joined(tenant: string, route: Route, formerMembers: number): void {
    const key = keyOf(tenant, route);
    let group = this.groups.get(key);
    if (group === undefined) this.groups.set(key, (group = new OwnGroup(tenant, route)));
    group.live += route.members - Math.max(formerMembers, 0);
    this.weigh(group);
    if (group.announced > this.need) this.need = group.announced;
  }

  private left(tenant: string, route: Route, formerMembers: number): void {
    const group = this.groups.get(keyOf(tenant, route));
    if (group === undefined) return;
    group.live -= formerMembers;
    this.weigh(group);
  }

  /** The first member and the last are said at once. */
  private weigh(group: OwnGroup): void {
    if (group.wantsNow !== group.wants) {
      this.changedGroups.add(group);
      if ((group.wantsNow & ~group.wants) !== 0) group.announced = this.seq + 1;
      group.wants = group.wantsNow;
    } else if (group.live !== group.weight || group.wantsNow !== group.wants) this.shiftedGroups.add(group);
  }

  // -- announcements -----------------------------------------------------------------------------------------

  get hasChanges(): boolean {
    return this.changes.size > 0 || this.changedGroups.size > 0;
  }

  /** Says all that has changed, and forgets that it has. */
  takeChanges(say: (tenant: string, want: Want) => void): void {
    const { want } = this.announced;
    for (const [tenant, filters] of this.changes)
      for (const [filter, wants] of filters) say(tenant, plain(want, filter, wants));
    this.changes = new Map();
    for (const group of this.changedGroups) {
      say(group.tenant, this.weighed(want, group));
      if (group.wants === 0) this.groups.delete(keyOf(group.tenant, group));
    }
    this.changedGroups.clear();
  }

  /** All that is wanted. Goes on while routes change; what changes meanwhile is said as a change besides. */
  *entries(): Generator<Announced> {
    const announced: Announced = { tenant: '', want: new Want() };
    for (const group of this.groups.values()) {
      if (group.wants === 0) continue;
      announced.tenant = group.tenant;
      this.weighed(announced.want, group);
      yield announced;
    }
    for (const [tenant, filter, { wants }] of this.routes?.standings() ?? []) {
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
    return want;
  }

  /** To be called four times a second. */
  tick(): void {
    this.sayShifted(({ live, weight }) => Math.abs(live - weight) * 10 > weight);
  }

  private sayShifted(isDue: (group: OwnGroup) => boolean): void {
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
    this.sayShifted(() => true);
    const stays = this.leaving.findIndex(({ second }) => this.seconds - second < LEAVING_SECONDS);
    this.takeBack(stays < 0 ? this.leaving.length : stays);
  }

  private takeBack(count: number): void {
    for (const { tenant, filter } of this.leaving.splice(0, count))
      if (this.routes?.forget(tenant, filter) !== false) this.change(tenant, filter, 0);
  }
}

function plain(want: Want, filter: string, wants: number): Want {
  want.filter = filter;
  want.wants = wants;
  want.group = '';
  want.ordered = false;
  want.weight = 0;
  return want;
}

/** Texts hold no U+0000, so it separates. */
function keyOf(
  tenant: string,
  { filter, group, ordered }: Pick<Route, 'filter' | 'group' | 'ordered'>,
): string {
  return `${tenant}\0${ordered ? 'o' : 's'}${group}\0${filter}`;
}

/** Whoever comes back within this time finds the filter announced. */
const LEAVING_SECONDS = 30;
const LEAVING_MAX = 65_536;
