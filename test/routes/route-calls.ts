import { expect } from 'vitest';
import { ByteReader, ByteWriter } from '../../src/base/bytes.js';
import { OP, STATUS } from '../../src/contract/contract.js';
import { ChangesWriter, WANTS, Want } from '../../src/contract/interest.js';
import {
  type HostRoute,
  type Route,
  readInvalidation,
  readMatchedHosts,
  readMatchedRoutes,
  writeMatch,
  writeRouteChange,
} from '../../src/contract/routes.js';
import { type RoutesCluster, RoutesService } from '../../src/routes/service.js';
import { hashKeys } from '../../src/topic/hash.js';

export const TENANT = 'acme';
export const KEYS = hashKeys(7);
export const STORE_PEER = 9;

export function shardRoute(filter: string, shard: number, more: Partial<Route> = {}): Route {
  return { filter, group: '', ordered: false, shard, wants: WANTS.LIVE, members: 0, ...more };
}

/** A frame that the match thread sent. */
export interface Sent {
  readonly peer: number;
  readonly op: number;
  readonly callId: number;
  readonly body: Buffer;
}

/** The receivers that the match thread reports for a topic. */
export interface Matched {
  readonly routes: Route[];
  readonly hosts: HostRoute[];
}

/** The match thread of a node; a test plays its mqtt threads and its store. */
export class MatchThread {
  readonly sent: Sent[] = [];
  readonly absentPeers = new Set<number>();
  readonly service: RoutesService;
  private callId = 0;

  constructor(shardPeers: readonly number[] = [1, 2], groupMembersMax = 1000, cluster?: RoutesCluster) {
    const send = (peer: number, bytes: Uint8Array, start: number, end: number): boolean => {
      const reader = new ByteReader(Buffer.from(bytes.subarray(start, end)));
      const [op, callId] = [reader.u8(), reader.u32()];
      this.sent.push({ peer, op, callId, body: Buffer.from(reader.raw(reader.remaining)) });
      return !this.absentPeers.has(peer);
    };
    this.service = new RoutesService({
      keys: KEYS,
      groupMembersMax,
      shardPeers,
      storePeers: [STORE_PEER],
      send,
      callIdSeed: 0,
      cluster,
    });
  }

  private hand(peer: number, op: number, callId: number, fill: (writer: ByteWriter) => void): void {
    const writer = new ByteWriter().u8(op).u32(callId);
    fill(writer);
    this.service.handleFrame(peer, writer.bytes, 0, writer.length);
  }

  /** Without ending the turn; gives the call id. */
  ask(peer: number, op: number, fill: (writer: ByteWriter) => void): number {
    this.hand(peer, op, ++this.callId, fill);
    return this.callId;
  }

  /** An mqtt thread has dropped the topics that it was told of. */
  answer(peer: number, callId: number): void {
    this.hand(peer, OP.REPLY, callId, writer => writer.u8(STATUS.OK));
  }

  /** The reply to `callId`, taken out of what was sent. */
  reply(callId: number): ByteReader | undefined {
    const at = this.sent.findIndex(frame => frame.op === OP.REPLY && frame.callId === callId);
    return at < 0 ? undefined : new ByteReader(this.sent.splice(at, 1)[0]!.body);
  }

  take(op: number): Sent[] {
    const taken = this.sent.filter(frame => frame.op === op);
    for (const frame of taken) this.sent.splice(this.sent.indexOf(frame), 1);
    return taken;
  }

  answerInvalidations(): Sent[] {
    const asked = this.take(OP.ROUTES_INVALIDATE);
    for (const { peer, callId } of asked) if (callId !== 0) this.answer(peer, callId);
    return asked;
  }

  askToAdd(peer: number, ...routes: Route[]): number {
    return this.ask(peer, OP.ROUTES_ADD, writer => writeRouteChange(writer, TENANT, routes));
  }

  private change(op: number, routes: readonly Route[]): number[] {
    const callId = this.ask(1, op, writer => writeRouteChange(writer, TENANT, routes));
    this.service.endTurn();
    this.answerInvalidations();
    const reply = this.reply(callId)!;
    expect(reply.u8()).toBe(STATUS.OK);
    const results = Array.from({ length: reply.u32() }, () => reply.u8());
    expect(reply.remaining).toBe(0);
    return results;
  }

  add = (...routes: Route[]) => this.change(OP.ROUTES_ADD, routes);
  remove = (...routes: Route[]) => this.change(OP.ROUTES_REMOVE, routes);

  match(topic: string, tenant = TENANT): Matched {
    const reply = this.reply(this.ask(1, OP.ROUTES_MATCH, writer => writeMatch(writer, tenant, topic)))!;
    expect(reply.u8()).toBe(STATUS.OK);
    return { routes: readMatchedRoutes(reply), hosts: readMatchedHosts(reply) };
  }

  /** The store says what is stored, in one turn; `part`: bits of STORED_PART. */
  store(part: number, ...wants: readonly (Partial<Want> & { readonly filter: string })[]): void {
    this.hand(STORE_PEER, OP.ROUTES_STORED, 0, writer => {
      const changes = new ChangesWriter(writer.u8(part));
      changes.begin();
      for (const want of wants) changes.add(TENANT, Object.assign(new Want(), { wants: WANTS.STORED }, want));
      changes.end();
    });
    this.service.endTurn();
  }
}

export function filtersOf({ body }: Sent): readonly string[] {
  const { tenant, filters } = readInvalidation(new ByteReader(body));
  expect(tenant).toBe(filters.length === 0 ? '' : TENANT);
  return filters;
}
