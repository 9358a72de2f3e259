import { WANTS, Want } from '../../common/contract/interest.js';
import type { MemberList } from '../../common/contract/member-list.js';
import type { RangeSetId } from '../../common/contract/range-sets.js';
import type { Announced } from './origin.js';

/** The weight of a filter, with the members if an ordered group lists them. */
type Weight = number | { readonly weight: number; readonly list: MemberList };

/** Weights by tenant and filter. A weight of 0 withdraws the filter. */
export class Weights {
  /** The key of a shared group is `o` or `s`, its name, U+0000 and its filter. MQTT strings cannot contain U+0000. */
  private readonly tenants = new Map<string, Map<string, Weight>>();

  get isEmpty(): boolean {
    return this.tenants.size === 0;
  }

  private of(tenant: string): Map<string, Weight> {
    let weights = this.tenants.get(tenant);
    if (weights === undefined) this.tenants.set(tenant, (weights = new Map()));
    return weights;
  }

  get(tenant: string, want: Want): Weight {
    return this.tenants.get(tenant)?.get(keyOf(want)) ?? 0;
  }

  /** Gives `want` the weight and the members that its filter has here. */
  fill(tenant: string, want: Want): Want {
    return weighed(want, this.get(tenant, want));
  }

  set(tenant: string, want: Want, weight: Weight): void {
    this.of(tenant).set(keyOf(want), weight);
  }

  delete(tenant: string, want: Want): void {
    const weights = this.of(tenant);
    weights.delete(keyOf(want));
    if (weights.size === 0) this.tenants.delete(tenant);
  }

  /** Iterates over the filters, which may change meanwhile. A filter that exists throughout is yielded once. */
  *entries(): Generator<Announced> {
    const announced: Announced = { tenant: '', want: new Want() };
    const { want } = announced;
    for (const [tenant, weights] of this.tenants) {
      for (const [key, weight] of weights) {
        const groupEnd = key.indexOf('\0');
        announced.tenant = tenant;
        want.filter = key.slice(groupEnd + 1);
        want.group = groupEnd < 0 ? '' : key.slice(1, groupEnd);
        want.ordered = groupEnd >= 0 && key[0] === 'o';
        weighed(want, weight);
        yield announced;
      }
    }
  }
}

function weighed(want: Want, weight: Weight): Want {
  want.wants = weight === 0 ? 0 : WANTS.STORED;
  want.weight = typeof weight === 'number' ? weight : weight.weight;
  want.list = typeof weight === 'number' ? '' : weight.list;
  return want;
}

function keyOf({ filter, group, ordered }: Want): string {
  return group === '' ? filter : `${ordered ? 'o' : 's'}${group}\0${filter}`;
}

/** A range set that a store of this node announces. */
export class OwnSet {
  readonly id: RangeSetId;
  readonly filters = new Weights();
  /** The filters that the other nodes are sent at the end of this turn. */
  changes = new Weights();
  /** The sequence number of the announcement (origin.ts) that follows the set's last change. */
  changedSeq = 0;
  /** True once the store has listed all filters. */
  isListed = false;
  /** The filters of each barrier that is waiting for other nodes. */
  readonly awaited = new Set<Weights>();
  /** Calls `go` if a linearizable read shows that the store still leads, once its changes up to then have been sent. */
  readonly verify: (go: () => void) => void;

  constructor(id: RangeSetId, verify: (go: () => void) => void) {
    this.id = id;
    this.verify = verify;
  }

  /** Records the weight of a filter. Returns false if it is unchanged. */
  put(tenant: string, want: Want): boolean {
    const weight = want.wants === 0 ? 0 : Math.max(want.weight, 1);
    const { list } = want;
    const old = this.filters.get(tenant, want);
    if (typeof old === 'number' ? old === weight && list === '' : old.list === list) return false;
    if (weight === 0) this.filters.delete(tenant, want);
    else this.filters.set(tenant, want, list === '' ? weight : { weight, list });
    return true;
  }

  /** Adds a filter to the changes of this turn, with its present weight. */
  announce(tenant: string, want: Want): void {
    this.changes.set(tenant, want, this.filters.get(tenant, want));
  }
}
