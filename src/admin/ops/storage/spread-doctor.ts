import {
  type ClusterView,
  leadersOf,
  leavesForGood,
  MEMBER,
  storesOf,
} from '../../../storage/kv/balance/cluster-view.js';
import { domainsOf } from '../../../storage/kv/balance/failure-domains.js';
import { formatRange } from '../../../storage/kv/balance/orders.js';
import { tenantOf } from '../../../storage/kv/keys.js';
import { beginsInOldTenant } from '../../../storage/kv/migrate/conversion.js';
import { clean, type Finding, list, note } from '../../control/finding.js';

/** Finds the reasons why ranges are not spread over nodes and zones as they could be. */

/** Reports the tenants that were split by hand, whose merge the conversion waits for. */
export function heldVersion(view: ClusterView): Finding[] {
  const keys = leadersOf(view).sessions.flatMap(({ replica }) =>
    beginsInOldTenant(replica) ? [replica.boundary.start] : [],
  );
  if (keys.length === 0) return [];
  const tenants = [...new Set(keys.map(key => clean(tenantOf(key))))];
  return [
    note(
      `The sessions of an older release are not served until these tenants that were split by hand are merged: ${list(tenants)}.`,
      'The balancer conversion merges them. It needs all replicas of those ranges, and no unfinished import or move of a tenant; finish those with the older release.',
    ),
  ];
}

/** Reports settings of `node.zone` that have no effect, and ranges that would stop with a single zone. */
export function zoneFindings(view: ClusterView): Finding[] {
  const stores = view.stores.filter(
    status => status.alive && status.services.length > 0 && !leavesForGood(status),
  );
  const zones = [...new Set(stores.flatMap(({ zone }) => (zone === '' ? [] : [clean(zone)])))].sort();
  if (zones.length === 0) return [];
  const found = domainsOf(view).isZoned ? crowded(view) : [];
  if (!domainsOf(view).isZoned && zones.length > 1)
    found.push(
      note(
        `The nodes are in only two zones, ${list(zones)}, so voters are placed without regard to zones. The loss of either zone may stop ranges.`,
        'Start a node in a third zone: a majority can survive the loss of any zone only if there are three.',
      ),
    );
  const nodes = stores.filter(({ zone }) => zone === '').map(({ name }) => name.slice(name.indexOf('@') + 1));
  if (nodes.length > 0)
    found.push(
      note(
        `Some nodes name no zone, and each of them counts as a zone of its own: ${list([...new Set(nodes)].sort().map(clean))}.`,
        'Set node.zone on all nodes, and restart those that lack it.',
      ),
    );
  return found;
}

function crowded(view: ClusterView): Finding[] {
  const domains = domainsOf(view);
  const byZone = new Map<string, string[]>();
  for (const { replica } of leadersOf(view).all) {
    const zones = storesOf(replica.members, MEMBER.VOTER).map(store => domains.zoneOf(store));
    const zone = zones.find(one => 2 * zones.filter(other => other === one).length > zones.length);
    if (typeof zone !== 'string' || zones.length === 1 || replica.changing) continue;
    byZone.getOrInsert(zone, []).push(formatRange(replica.range));
  }
  return [...byZone].map(([zone, ranges]) =>
    note(
      `Zone ${clean(zone)} holds the majority of the voters of ${ranges.length === 1 ? 'range' : 'the ranges'} ${list(ranges.sort())}, which would stop without it.`,
      'The balancers move voters apart while three zones have nodes that run and are not drained.',
    ),
  );
}
