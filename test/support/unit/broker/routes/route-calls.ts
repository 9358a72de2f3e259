import { expect } from 'vitest';
import { type RoutesCluster, RoutesService } from '../../../../../src/broker/routes/service.js';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { WANTS } from '../../../../../src/common/contract/interest.js';
import { readTableChanges } from '../../../../../src/common/contract/route-table.js';
import {
  type Matched,
  type Route,
  readMatched,
  writeMatch,
  writeRouteChange,
} from '../../../../../src/common/contract/routes.js';
import { FilterTable } from '../../../../../src/common/topic/filter-table.js';
import { hashKeys } from '../../../../../src/common/topic/hash.js';
import { ValueList } from '../../../../../src/common/topic/value-list.js';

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
  /** True for a ROUTES_CHANGED that makes the thread forget its answers. */
  readonly forgets: boolean;
}

/** The match thread of a node; a test plays its mqtt threads and its store. */
export class MatchThread {
  readonly sent: Sent[] = [];
  readonly absentPeers = new Set<number>();
  readonly service: RoutesService;
  /** The table of each mqtt thread, with all changes that the thread was sent. */
  private readonly tables = new Map<number, FilterTable>();
  private callId = 0;

  constructor(shardPeers: readonly number[] = [1, 2], groupMembersMax = 1000, cluster?: RoutesCluster) {
    const send = (peer: number, bytes: Uint8Array, start: number, end: number): boolean => {
      const reader = new ByteReader(Buffer.from(bytes.subarray(start, end)));
      const [op, callId] = [reader.u8(), reader.u32()];
      const body = Buffer.from(reader.raw(reader.remaining));
      const forgets =
        op === OP.ROUTES_CHANGED && readTableChanges(new ByteReader(body), this.tables.get(peer)!);
      this.sent.push({ peer, op, callId, body, forgets });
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
    for (const peer of shardPeers) this.load(peer);
  }

  /** Lets an mqtt thread load the table. Returns the number of its requests. */
  load(peer: number): number {
    const table = FilterTable.toLoad(KEYS);
    this.tables.set(peer, table);
    let requests = 0;
    for (; !table.isLoaded; requests++) {
      const reply = this.reply(this.ask(peer, OP.ROUTES_LOAD, () => undefined))!;
      expect(reply.u8()).toBe(STATUS.OK);
      readTableChanges(reply, table);
    }
    return requests;
  }

  /** Returns the signature that an mqtt thread finds for a topic. */
  signatureAt(peer: number, topic: string): number[] {
    const found = new ValueList();
    this.tables.get(peer)!.matchText(TENANT, topic, found);
    found.sort();
    return found.toArray();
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

  /** An mqtt thread confirms the changes that it was sent. */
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

  confirmChanges(): Sent[] {
    const asked = this.take(OP.ROUTES_CHANGED);
    for (const { peer, callId } of asked) if (callId !== 0) this.answer(peer, callId);
    return asked;
  }

  askToAdd(peer: number, ...routes: Route[]): number {
    return this.ask(peer, OP.ROUTES_ADD, writer => writeRouteChange(writer, TENANT, routes));
  }

  private change(op: number, routes: readonly Route[]): number[] {
    const callId = this.ask(1, op, writer => writeRouteChange(writer, TENANT, routes));
    this.service.endTurn();
    this.confirmChanges();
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
    return readMatched(reply);
  }
}
