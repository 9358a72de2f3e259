import { HOST_PEER } from '../../../common/contract/hosts.js';
import { WANTS } from '../../../common/contract/interest.js';
import { type Matched, type Route, STORE_HOST } from '../../../common/contract/routes.js';
import { type EncodedSpans, WHOLE_TENANT } from '../../../common/contract/spans.js';
import { groupKey } from '../../../common/topic/topic.js';
import { HostTarget, NONE, type Receivers } from '../message/receivers.js';
import { TopicGroup } from '../message/topic-group.js';
import type { Links } from '../peers/thread-peers.js';

// Estimated sizes in bytes. test/unit/broker/mqtt/routing/route-cache.test.ts compares their sum with the heap.
const RESPONSE_BYTES = 350;
const HOST_BYTES = 50;
const GROUP_BYTES = 1100;
const SPANS_BYTES = 200;

/** Returns the receivers in a reply of the match thread. `nextTurn` varies the first destination of new groups. */
export function receiversOf(
  { routes, hosts, unknownStores }: Matched,
  links: Links,
  nextTurn: () => number,
): Receivers {
  const groups = new Map<string, TopicGroup>();
  const groupOf = ({ group: name, ordered, filter }: Pick<Route, 'group' | 'ordered' | 'filter'>) => {
    const key = groupKey(name, ordered, filter);
    let group = groups.get(key);
    if (group === undefined) groups.set(key, (group = new TopicGroup(key, filter, ordered, nextTurn())));
    return group;
  };
  const shards = new Set<number>();
  const liveShards = new Set<number>();
  for (const route of routes) {
    const peer = links.shards[route.shard]!;
    if (route.group !== '') groupOf(route).add(peer, route, route.shard === links.shard);
    else if (route.shard !== links.shard) {
      shards.add(peer);
      if ((route.wants & WANTS.LIVE) !== 0) liveShards.add(peer);
    }
  }
  const targets: HostTarget[] = [];
  let spans: EncodedSpans | null = null;
  for (const route of hosts) {
    const { host, group, wants } = route;
    if (host === STORE_HOST && group === '') spans = route.spans ?? WHOLE_TENANT;
    else if (host === STORE_HOST) groupOf(route).addStored(route);
    else if (group !== '') groupOf(route).addHost(HOST_PEER + host, route);
    else if ((wants & ~WANTS.STORED) !== 0) targets.push(new HostTarget(HOST_PEER + host, wants));
  }
  return {
    shards: compact([...shards]),
    liveShards: compact([...liveShards]),
    hosts: compact(targets),
    spans,
    groups: compact([...groups.values()]),
    unknownStores: compact([...unknownStores]),
  };
}

/** Returns the approximate memory of a remembered response with these receivers. */
export function bytesOf({ hosts, spans, groups }: Receivers): number {
  let bytes = RESPONSE_BYTES + hosts.length * HOST_BYTES + bytesOfSpans(spans);
  for (const group of groups)
    bytes += GROUP_BYTES + group.key.length * 3 + bytesOfSpans(group.spans) + (group.ordered?.bytes ?? 0);
  return bytes;
}

function bytesOfSpans(spans: EncodedSpans | null): number {
  return spans === null || spans === WHOLE_TENANT ? 0 : SPANS_BYTES + spans.length;
}

/** Returns a copy without the spare capacity that `push` leaves. */
function compact<T>(list: T[]): readonly T[] {
  return list.length === 0 ? NONE : list.slice();
}
