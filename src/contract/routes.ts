import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { readFilters, writeFilters } from './subscription.js';

/**
 * A route: this mqtt thread has live sessions that subscribe to `filter`; its own index knows which.
 *
 * Key of a route: tenant, filter, group, ordered, shard. Adding a route whose key exists replaces the rest.
 */
export interface Route {
  /** Plain filter, without the `$share/group/` part. */
  filter: string;
  /** Shared group; '' for an ordinary subscription. */
  group: string;
  /** `$oshare`: one publisher's messages stay with one member. */
  ordered: boolean;
  /** Number of the thread. */
  shard: number;
  /** Bits of WANTS in contract/interest.ts. */
  wants: number;
  /** Of a shared group: how many live members the thread has. 0 otherwise. */
  members: number;
}

export function writeRoute(writer: ByteWriter, route: Route): void {
  writer
    .text(route.filter)
    .text(route.group)
    .u8(route.ordered ? 1 : 0);
  writer.u16(route.shard).u8(route.wants).u32(route.members);
}

export function readRoute(reader: ByteReader): Route {
  return {
    filter: reader.text(),
    group: reader.text(),
    ordered: reader.u8() === 1,
    shard: reader.u16(),
    wants: reader.u8(),
    members: reader.u32(),
  };
}

/** Per-route result in the replies of ROUTES_ADD and ROUTES_REMOVE. */
export const ROUTE_RESULT = {
  OK: 0,
  /** ROUTES_REMOVE: there was no such route. */
  NONE: 1,
  /** ROUTES_ADD: the group has limits.sharedGroupMembersMax members. */
  GROUP_FULL: 2,
} as const;

/**
 * Another node that is to get the messages of a topic: once, however many filters match there, and once for each shared
 * group with members there. Or the store, for the stored sessions of the cluster.
 */
export interface HostRoute {
  /** The host's number, as in contract/hosts.ts; {@link STORE_HOST}. */
  host: number;
  /** Bits of WANTS in contract/interest.ts. */
  wants: number;
  /** '' for ordinary subscriptions; the next three are of groups. */
  group: string;
  filter: string;
  ordered: boolean;
  /** Live members with room. */
  weight: number;
  /** Of the node: all nodes know it by this. */
  name: string;
}

/** In the place of a host: what stored sessions subscribe to. */
export const STORE_HOST = 0;

/** Behind the head of ROUTES_STORED, and before Changes (contract/interest.ts): bits. */
export const STORED_PART = {
  /** All that was said before counts no more. */
  FIRST: 1,
  /** From here on what is not said is not stored: before, every topic may be wanted. */
  COMPLETE: 2,
} as const;

export function writeHostRoute(writer: ByteWriter, route: HostRoute): void {
  writer.u32(route.host).u8(route.wants).text(route.group);
  if (route.group !== '')
    writer
      .text(route.filter)
      .u8(route.ordered ? 1 : 0)
      .u32(route.weight)
      .text(route.name);
}

export function readHostRoute(reader: ByteReader): HostRoute {
  const host = reader.u32();
  const wants = reader.u8();
  const group = reader.text();
  if (group === '') return { host, wants, group, filter: '', ordered: false, weight: 0, name: '' };
  const filter = reader.text();
  const ordered = reader.u8() === 1;
  return { host, wants, group, filter, ordered, weight: reader.u32(), name: reader.text() };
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

/** The answer behind the status: the routes, then the hosts. */
export function writeMatchedRoutes(writer: ByteWriter, routes: readonly Route[]): void {
  writer.u32(routes.length);
  for (const route of routes) writeRoute(writer, route);
}

export function writeMatchedHosts(writer: ByteWriter, hosts: readonly HostRoute[]): void {
  writer.u32(hosts.length);
  for (const host of hosts) writeHostRoute(writer, host);
}

export function readMatchedRoutes(reader: ByteReader): Route[] {
  const routes: Route[] = [];
  for (let left = reader.u32(); left > 0; left--) routes.push(readRoute(reader));
  return routes;
}

/** None where a match thread stands alone and says nothing of them. */
export function readMatchedHosts(reader: ByteReader): HostRoute[] {
  const hosts: HostRoute[] = [];
  for (let left = reader.remaining > 0 ? reader.u32() : 0; left > 0; left--)
    hosts.push(readHostRoute(reader));
  return hosts;
}

// -- ROUTES_ADD, ROUTES_REMOVE -------------------------------------------------------------------------------------

export function writeRouteChange(writer: ByteWriter, tenant: string, routes: readonly Route[]): void {
  writer.text(tenant).u32(routes.length);
  for (const route of routes) writeRoute(writer, route);
}

/** The tenant; then come {@link readRouteCount} and as many routes. */
export function readRouteTenant(reader: ByteReader): string {
  return reader.text();
}

export function readRouteCount(reader: ByteReader): number {
  return reader.u32();
}

// -- ROUTES_INVALIDATE -------------------------------------------------------------------------------------------

export interface Invalidation {
  readonly tenant: string;
  readonly filters: readonly string[];
}

export function writeInvalidation(writer: ByteWriter, tenant: string, filters: readonly string[]): void {
  writeFilters(writer.text(tenant), filters);
}

export function readInvalidation(reader: ByteReader): Invalidation {
  return { tenant: reader.text(), filters: readFilters(reader) };
}
