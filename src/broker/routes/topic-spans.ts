import { ByteWriter } from '../../common/base/bytes.js';
import { WANTS } from '../../common/contract/interest.js';
import { type HostRoute, STORE_HOST } from '../../common/contract/routes.js';
import { type EncodedSpans, NOTABLE_WEIGHT, type Span, writeSpans } from '../../common/contract/spans.js';
import { compareKeys } from '../../storage/kv/keys.js';
import { type Boundary, covers, intersection, overlap } from '../../storage/kv/kv.js';
import type { Entry } from './filter-trie.js';
import { ALL_SESSIONS, keysOf, type StoredSet } from './range-sets.js';

/** Turns the entries of stored sets that match a topic into routes with spans (contract/spans.ts). */

type Matched = Entry<StoredSet>;

const WEIGHT_MAX = 0xffff_ffff;
const WRITER = new ByteWriter(1024);

/**
 * Appends one route for the ordinary subscribers, if there may be any, and one for each shared group. `unknown` are the
 * keys that want every topic.
 */
export function addStoredRoutes(
  tenant: string,
  matched: readonly Matched[],
  unknown: readonly Boundary[],
  out: HostRoute[],
): void {
  if (isWholeTenant(tenant, matched, unknown)) return void out.push(routeOf(ORDINARY, undefined));
  const keys = keysOf(tenant);
  const spans = unknown
    .filter(boundary => overlap(boundary, keys))
    .map(boundary => spanOf(boundary, keys, 1));
  const ordinary = new Map<string, Span>();
  const groups = new Map<string, Matched[]>();
  for (const entry of matched) {
    const { set, group, ordered, filter } = entry;
    if (group === '') {
      const receiver = set.receiverIn(tenant);
      ordinary.set(
        receiver,
        spanOf(set.boundary, keys, (ordinary.get(receiver)?.weight ?? 0) + weightOf(entry)),
      );
    } else {
      const key = `${ordered}\0${group}\0${filter}`;
      groups.set(key, [...(groups.get(key) ?? []), entry]);
    }
  }
  spans.push(...ordinary.values());
  if (spans.length > 0) out.push(routeOf(ORDINARY, encode(joined(spans), keys, NOTABLE_WEIGHT)));
  for (const entries of groups.values()) {
    const members = entries.map(entry => spanOf(entry.set.boundary, keys, weightOf(entry)));
    const route = routeOf(entries[0]!, encode(distinct(members), keys, Number.POSITIVE_INFINITY));
    // A set that is being replaced may disagree with its successor, whose list comes later and wins.
    if (route.ordered)
      route.lists = entries.sort((a, b) => a.set.number - b.set.number).map(({ list }) => list);
    out.push(route);
  }
}

/** Returns true in the common case of a tenant in one range, whose topic has few subscribers and no shared group. */
function isWholeTenant(tenant: string, matched: readonly Matched[], unknown: readonly Boundary[]): boolean {
  let weight = 0;
  for (const entry of matched) {
    if (entry.group !== '' || !holdsAll(entry.set.boundary, tenant)) return false;
    weight += weightOf(entry);
  }
  for (const boundary of unknown) if (!holdsAll(boundary, tenant)) return false;
  return weight < NOTABLE_WEIGHT;
}

function holdsAll(boundary: Boundary, tenant: string): boolean {
  return covers(boundary, ALL_SESSIONS) || covers(boundary, keysOf(tenant));
}

const ORDINARY = { group: '', filter: '', ordered: false };

function routeOf({ group, filter, ordered }: typeof ORDINARY, spans: EncodedSpans | undefined): HostRoute {
  const route = { host: STORE_HOST, wants: WANTS.STORED, group, filter, ordered, weight: 0, name: '' };
  return spans === undefined ? route : { ...route, spans };
}

function weightOf({ weight }: Matched): number {
  return Math.max(weight, 1);
}

function spanOf(boundary: Boundary, keys: Boundary, weight: number): Span {
  const { start, end } = intersection(boundary, keys);
  return { start, end, weight };
}

function byKeys(one: Span, other: Span): number {
  return compareKeys(one.start, other.start) || compareKeys(one.end, other.end) || other.weight - one.weight;
}

/** Joins the spans that touch or overlap. Sets that overlap count the same sessions, so their weights are not added. */
function joined(spans: Span[]): Span[] {
  const out: Span[] = [];
  for (const span of spans.sort(byKeys)) {
    const last = out.at(-1);
    const gap = last === undefined ? 1 : compareKeys(span.start, last.end);
    if (last === undefined || gap > 0) out.push(span);
    else
      out[out.length - 1] = {
        start: last.start,
        end: compareKeys(span.end, last.end) > 0 ? span.end : last.end,
        weight:
          gap === 0 ? Math.min(last.weight + span.weight, WEIGHT_MAX) : Math.max(last.weight, span.weight),
      };
  }
  return out;
}

/** Keeps the heaviest of the spans with the same keys, which successive leaders of one range have announced. */
function distinct(spans: Span[]): Span[] {
  return spans.sort(byKeys).filter((span, at) => {
    const previous = spans[at - 1];
    return previous === undefined || !covers(previous, span) || !covers(span, previous);
  });
}

/** Returns undefined for a single span that covers the tenant and weighs less than `notableWeight`. */
function encode(spans: readonly Span[], keys: Boundary, notableWeight: number): EncodedSpans | undefined {
  const [first] = spans as [Span];
  if (spans.length === 1 && first.weight < notableWeight && covers(first, keys)) return undefined;
  return writeSpans(WRITER.reset(), spans).copy();
}
