import { type ByteReader, type ByteWriter, NO_BYTES } from '../base/bytes.js';
import type { MemberList } from './member-list.js';
import type { EncodedSpans } from './spans.js';

/**
 * A route says that an mqtt thread has live sessions that subscribe to `filter`. The thread's own index knows the
 * sessions.
 *
 * The key of a route is (tenant, filter, group, ordered, shard). Adding a route whose key exists replaces the other
 * fields.
 */
export interface Route {
  /** The topic filter, without any `$share/group/` prefix. In a ROUTES_MATCH reply, only a shared group has one. */
  filter: string;
  /** The name of the shared group, or '' for an ordinary subscription. */
  group: string;
  /** True for `$oshare`, where all messages of one publisher go to the same member. */
  ordered: boolean;
  /** The number of the mqtt thread that has the subscribers. */
  shard: number;
  /** The kind of interest, as bits of WANTS (contract/interest.ts). */
  wants: number;
  /** The number of the shared group's live members on the thread, or 0 for an ordinary subscription. */
  members: number;
  /** The list of those members, if the group is ordered. */
  list?: MemberList;
}

function writeRoute(writer: ByteWriter, route: Route): void {
  writer
    .text(route.filter)
    .text(route.group)
    .u8(route.ordered ? 1 : 0);
  writer.u16(route.shard).u8(route.wants).u32(route.members);
  if (route.ordered) writer.text(route.list ?? '');
}

export function readRoute(reader: ByteReader): Route {
  const route: Route = {
    filter: reader.text(),
    group: reader.text(),
    ordered: reader.u8() === 1,
    shard: reader.u16(),
    wants: reader.u8(),
    members: reader.u32(),
  };
  if (route.ordered) route.list = reader.text();
  return route;
}

/** The result for one route in the replies to ROUTES_ADD and ROUTES_REMOVE. */
export const ROUTE_RESULT = {
  OK: 0,
  /** ROUTES_REMOVE found no such route. */
  NONE: 1,
  /** ROUTES_ADD found that the group already has limits.sharedGroupMembersMax members. */
  GROUP_FULL: 2,
} as const;

/**
 * A remote destination for a topic's messages. It is either another node or the store, for the cluster's stored
 * sessions. A node appears once however many of its filters match, and once more for each shared group with members on
 * it.
 */
export interface HostRoute {
  /** The host's number (contract/hosts.ts), or {@link STORE_HOST}. */
  host: number;
  /** The kind of interest, as bits of WANTS (contract/interest.ts). */
  wants: number;
  /** The name of the shared group, or '' for ordinary subscriptions. The remaining fields are set only for groups. */
  group: string;
  filter: string;
  ordered: boolean;
  /** The number of the group's live members on the host that have capacity for more messages. */
  weight: number;
  /** The node's name, which unlike its host number is the same on all nodes. */
  name: string;
  /** For an ordered group, the list of the node's members, or those of all ranges that have members. */
  lists?: readonly MemberList[];
  /** The spans of a route to STORE_HOST, unless they are the whole tenant. */
  spans?: EncodedSpans;
}

/** The pseudo-host of a route to stored sessions. */
export const STORE_HOST = 0;

/** The first byte of ROUTES_STORED. */
const KEY_SPACE = 4;

/** Writes the body of ROUTES_STORED: the key-space id of the ranges of sessions that a store serves. */
export function writeKeySpace(writer: ByteWriter, keySpaceId: number): ByteWriter {
  return writer.u8(KEY_SPACE).u53(keySpaceId);
}

export function readKeySpace(reader: ByteReader): number {
  reader.skip(1);
  return reader.u53();
}

function writeHostRoute(writer: ByteWriter, route: HostRoute): void {
  writer.u32(route.host).u8(route.wants).text(route.group);
  if (route.group !== '')
    writer
      .text(route.filter)
      .u8(route.ordered ? 1 : 0)
      .u32(route.weight)
      .text(route.name);
  if (route.ordered) writer.u32(route.lists?.length ?? 0);
  for (const list of route.lists ?? []) writer.text(list);
  if (route.host === STORE_HOST) writer.blob(route.spans ?? NO_BYTES);
}

function readHostRoute(reader: ByteReader): HostRoute {
  const host = reader.u32();
  const wants = reader.u8();
  const group = reader.text();
  const route: HostRoute = { host, wants, group, filter: '', ordered: false, weight: 0, name: '' };
  if (group !== '') {
    route.filter = reader.text();
    route.ordered = reader.u8() === 1;
    route.weight = reader.u32();
    route.name = reader.text();
  }
  if (route.ordered) route.lists = Array.from({ length: reader.u32() }, () => reader.text());
  const spansBytes = host === STORE_HOST ? reader.u32() : 0;
  if (spansBytes > 0) route.spans = new Uint8Array(reader.raw(spansBytes));
  return route;
}

// -- ROUTES_MATCH ------------------------------------------------------------------------------------------------

export interface MatchRequest {
  readonly tenant: string;
  readonly topic: string;
}

export function writeMatch(writer: ByteWriter, tenant: string, topic: string): void {
  writer.text(tenant).text(topic);
}

export function readMatch(reader: ByteReader): MatchRequest {
  return { tenant: reader.text(), topic: reader.text() };
}

/** The reply to ROUTES_MATCH, after its status. */
export interface Matched {
  /** The topic's classes in ascending order (routes/classes.ts). */
  readonly signature: readonly number[];
  readonly routes: readonly Route[];
  readonly hosts: readonly HostRoute[];
  /** The store threads, as mesh peers, in which the tenant may have stored sessions whose filters are still unknown. */
  readonly unknownStores: readonly number[];
}

export function writeMatched(writer: ByteWriter, { signature, routes, hosts, unknownStores }: Matched): void {
  writer.u32(signature.length);
  for (const number of signature) writer.u32(number);
  writer.u32(routes.length);
  for (const route of routes) writeRoute(writer, route);
  writer.u32(hosts.length);
  for (const host of hosts) writeHostRoute(writer, host);
  writer.u32(unknownStores.length);
  for (const peer of unknownStores) writer.u32(peer);
}

export function readMatched(reader: ByteReader): Matched {
  return {
    signature: Array.from({ length: reader.u32() }, () => reader.u32()),
    routes: Array.from({ length: reader.u32() }, () => readRoute(reader)),
    hosts: Array.from({ length: reader.u32() }, () => readHostRoute(reader)),
    unknownStores: Array.from({ length: reader.u32() }, () => reader.u32()),
  };
}

// -- ROUTES_ADD, ROUTES_REMOVE -------------------------------------------------------------------------------------

export function writeRouteChange(writer: ByteWriter, tenant: string, routes: readonly Route[]): void {
  writer.text(tenant).u32(routes.length);
  for (const route of routes) writeRoute(writer, route);
}

/** Reads the tenant of a route change. {@link readRouteCount} and that many routes follow. */
export function readRouteTenant(reader: ByteReader): string {
  return reader.text();
}

export function readRouteCount(reader: ByteReader): number {
  return reader.u32();
}
