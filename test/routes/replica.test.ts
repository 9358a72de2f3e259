import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../src/base/bytes.js';
import { OP } from '../../src/contract/contract.js';
import { ChangesWriter, WANTS, Want } from '../../src/contract/interest.js';
import { RELAY_HEADER_BYTES } from '../../src/contract/match-replica.js';
import { readMatchedRoutes, writeMatch, writeRouteChange } from '../../src/contract/routes.js';
import { RoutesReplica } from '../../src/routes/replica.js';
import { RoutesService } from '../../src/routes/service.js';
import { cases } from '../seed.js';
import { KEYS, STORE_PEER, shardRoute, TENANT } from './route-calls.js';

const [DIRECT, SERVED, PRIMARY, REPLICA] = [1, 2, 3, 4];
const INDEX = { keys: KEYS, groupMembersMax: 3, shardPeers: [DIRECT, SERVED], storePeers: [STORE_PEER] };

/** A primary and a replica with the rings between them. The test plays the mqtt threads and the store. */
class MatchThreads {
  readonly toPrimary: Buffer[] = [];
  readonly toReplica: Buffer[] = [];
  private readonly toMqtt: Buffer[] = [];
  private callId = 0;
  readonly primary = new RoutesService({
    ...INDEX,
    replicaOf: new Map([[SERVED, REPLICA]]),
    send: this.sender(REPLICA, this.toReplica),
    callIdSeed: 0,
  });
  readonly replica = new RoutesReplica({
    ...INDEX,
    primary: PRIMARY,
    served: [SERVED],
    send: this.sender(PRIMARY, this.toPrimary),
    monotonicMs: () => 0,
  });

  private sender(other: number, ring: Buffer[]) {
    return (peer: number, bytes: Uint8Array, start: number, end: number) =>
      (peer === other ? ring : this.toMqtt).push(Buffer.from(bytes.subarray(start, end))) > 0;
  }

  send(peer: number, op: number, fill: (writer: ByteWriter) => void): number {
    const writer = new ByteWriter().u8(op).u32(++this.callId);
    fill(writer);
    (peer === SERVED ? this.replica : this.primary).handleFrame(peer, writer.bytes, 0, writer.length);
    return this.callId;
  }

  runPrimary(): void {
    for (const frame of this.toPrimary.splice(0)) {
      if (frame[0] === OP.ROUTES_RELAY)
        this.primary.handleFrame(SERVED, frame, RELAY_HEADER_BYTES, frame.length);
      else this.primary.handleFrame(REPLICA, frame, 0, frame.length);
    }
    this.primary.endTurn();
  }

  runReplica(): void {
    for (const frame of this.toReplica.splice(0)) this.replica.handleFrame(PRIMARY, frame, 0, frame.length);
  }

  settle(): void {
    this.runPrimary();
    this.runReplica();
  }

  lose(peer: number): void {
    this.primary.peerLost(peer);
    this.replica.peerLost(peer);
  }

  ask(peer: number, topic: string): number {
    return this.send(peer, OP.ROUTES_MATCH, writer => writeMatch(writer, TENANT, topic));
  }

  /** Returns the body of a reply after its status, or undefined if there is none yet. */
  reply(callId: number): Buffer | undefined {
    return this.toMqtt.find(frame => frame[0] === OP.REPLY && frame.readUInt32LE(1) === callId)?.subarray(6);
  }
}

const filter = fc.constantFrom('a', 'a/b', 'a/+', '#', 'c');
const step = fc.oneof(
  fc
    .tuple(
      fc.constantFrom(DIRECT, SERVED),
      fc.constantFrom(OP.ROUTES_ADD, OP.ROUTES_REMOVE),
      filter,
      fc.nat(3),
    )
    .map(([peer, op, name, members]) => (threads: MatchThreads) => {
      const route = shardRoute(name, peer - 1, members === 0 ? {} : { group: 'g', members });
      threads.send(peer, op, writer => writeRouteChange(writer, TENANT, [route]));
    }),
  fc
    .tuple(fc.nat(3), filter, fc.constantFrom(0, WANTS.STORED))
    .map(([part, name, wants]) => (threads: MatchThreads) => {
      threads.send(STORE_PEER, OP.ROUTES_STORED, writer => {
        const changes = new ChangesWriter(writer.u8(part));
        changes.begin();
        changes.add(TENANT, Object.assign(new Want(), { filter: name, wants }));
        changes.end();
      });
    }),
  fc.constantFrom(DIRECT, SERVED, STORE_PEER).map(peer => (threads: MatchThreads) => threads.lose(peer)),
  fc.constantFrom(
    (threads: MatchThreads) => threads.runPrimary(),
    (threads: MatchThreads) => threads.runReplica(),
  ),
);

describe('a match replica', () => {
  it('answers by itself what the primary answers, after any changes and deaths', () => {
    fc.assert(
      fc.property(fc.array(step, { maxLength: 40, size: 'max' }), steps => {
        const threads = new MatchThreads();
        for (const one of steps) one(threads);
        threads.settle();
        for (const topic of ['a', 'a/b', 'c', '$SYS/x']) {
          const answer = threads.reply(threads.ask(SERVED, topic));
          expect(answer).toBeDefined();
          expect(answer).toEqual(threads.reply(threads.ask(DIRECT, topic)));
        }
      }),
      { numRuns: cases(50) },
    );
  });

  it('lets the primary answer the successor of a dead thread until it has the changes that did not wait for it', () => {
    const threads = new MatchThreads();
    threads.settle();
    const route = shardRoute('a', 0);
    const adding = threads.send(DIRECT, OP.ROUTES_ADD, writer => writeRouteChange(writer, TENANT, [route]));
    threads.runPrimary();
    expect(threads.reply(adding)).toBeUndefined();
    threads.lose(SERVED);
    threads.runPrimary();
    expect(threads.reply(adding)).toBeDefined();
    const matching = threads.ask(SERVED, 'a');
    threads.settle();
    expect(readMatchedRoutes(new ByteReader(threads.reply(matching)!))).toEqual([route]);
  });
});
