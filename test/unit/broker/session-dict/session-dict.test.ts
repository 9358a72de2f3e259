import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { encodeResponse, MESSAGE, RESPONSE } from '../../../../src/broker/session-dict/messages.js';
import { SessionDict } from '../../../../src/broker/session-dict/session-dict.js';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { writeOwnership } from '../../../../src/common/contract/session-dict.js';
import { cases } from '../../../support/seed.js';

interface Kick {
  peer: number;
  callId: number;
  connection: number;
}

/** Wraps a session dictionary, and records the frames that it sends so that a test can answer them. */
class Fixture {
  readonly granted: { peer: number; callId: number }[] = [];
  /** Claims that another one has overtaken. */
  readonly superseded: number[] = [];
  readonly kicks: Kick[] = [];
  readonly dict = new SessionDict((peer, bytes, start, end) => {
    const reader = new ByteReader(Buffer.from(bytes.subarray(start, end)));
    const op = reader.u8();
    const callId = reader.u32();
    if (op === OP.REPLY) {
      if (reader.u8() === STATUS.OK) this.granted.push({ peer, callId });
      else this.superseded.push(callId);
    } else {
      expect(op).toBe(OP.DICT_KICK);
      this.kicks.push({ peer, callId, connection: reader.u32() });
    }
  });
  private calls = 0;

  claim(peer: number, clientId: string, connection: number, tenant = 't'): number {
    const callId = ++this.calls;
    const writer = new ByteWriter().u8(OP.DICT_CLAIM).u32(callId);
    writeOwnership(writer, { tenant, clientId, connection });
    this.frame(peer, writer);
    return callId;
  }

  release(peer: number, clientId: string, connection: number): void {
    const writer = new ByteWriter().u8(OP.DICT_RELEASE).u32(0);
    writeOwnership(writer, { tenant: 't', clientId, connection });
    this.frame(peer, writer);
  }

  answerKick({ peer, callId }: Kick): void {
    this.frame(peer, new ByteWriter().u8(OP.REPLY).u32(callId).u8(STATUS.OK));
  }

  private frame(peer: number, writer: ByteWriter): void {
    this.dict.onFrame(peer, writer.bytes, 0, writer.length);
  }

  takeGrants(): number[] {
    return this.granted.splice(0).map(({ callId }) => callId);
  }
}

describe('session directory', () => {
  it('grants a free client id at once, and forgets a released one', () => {
    const fixture = new Fixture();
    const call = fixture.claim(1, 'a', 10);
    expect(fixture.takeGrants()).toEqual([call]);
    expect(fixture.dict.size).toBe(1);
    fixture.release(2, 'a', 10);
    fixture.release(1, 'a', 11);
    expect(fixture.dict.size).toBe(1);
    fixture.release(1, 'a', 10);
    expect(fixture.dict.size).toBe(0);
  });

  it('keeps tenants apart', () => {
    const fixture = new Fixture();
    fixture.claim(1, 'a', 1, 't');
    fixture.claim(1, 'a', 2, 'u');
    expect(fixture.granted).toHaveLength(2);
    expect(fixture.kicks).toEqual([]);
  });

  it('kicks the owner, and grants the claim when the owner has ended', () => {
    const fixture = new Fixture();
    fixture.claim(1, 'a', 10);
    fixture.takeGrants();
    const second = fixture.claim(2, 'a', 20);
    expect(fixture.takeGrants()).toEqual([]);
    expect(fixture.kicks).toMatchObject([{ peer: 1, connection: 10 }]);
    fixture.release(1, 'a', 10); // it had ended anyway; the answer still comes
    expect(fixture.takeGrants()).toEqual([]);
    fixture.answerKick(fixture.kicks.shift()!);
    expect(fixture.takeGrants()).toEqual([second]);
  });

  it('lets the last of several claims in, and answers the others at once', () => {
    const fixture = new Fixture();
    fixture.claim(1, 'a', 10);
    fixture.takeGrants();
    const calls = [fixture.claim(2, 'a', 20), fixture.claim(3, 'a', 30), fixture.claim(1, 'a', 11)];
    expect(fixture.superseded).toEqual(calls.slice(0, 2));
    expect(fixture.takeGrants()).toEqual([]);
    expect(fixture.kicks).toHaveLength(1);
    fixture.answerKick(fixture.kicks.shift()!);
    expect(fixture.takeGrants()).toEqual(calls.slice(2));
    expect(fixture.kicks).toEqual([]);
    fixture.release(1, 'a', 11);
    expect(fixture.dict.size).toBe(0);
  });

  it('grants a claim that waited for a shard that died, and drops the claims of that shard', () => {
    const fixture = new Fixture();
    fixture.claim(1, 'a', 10);
    fixture.takeGrants();
    const second = fixture.claim(2, 'a', 20);
    const [stale] = fixture.kicks.splice(0);
    fixture.dict.peerLost(1);
    expect(fixture.takeGrants()).toEqual([second]);
    fixture.answerKick(stale!); // A stale reply is ignored.
    expect(fixture.takeGrants()).toEqual([]);
    expect(fixture.dict.size).toBe(1);
    fixture.dict.peerLost(2);
    expect(fixture.dict.size).toBe(0);
  });

  it('is empty when the owner ends after the shard of the claimant has died', () => {
    const fixture = new Fixture();
    fixture.claim(1, 'a', 10);
    fixture.claim(2, 'a', 20);
    fixture.dict.peerLost(2);
    fixture.answerKick(fixture.kicks.shift()!);
    expect(fixture.dict.size).toBe(0);
  });

  it('decides claims alone once its node has left the cluster', () => {
    const fixture = new Fixture();
    const nowMs = 5;
    const clock = { clusterMs: () => 0, monotonicMs: () => nowMs };
    const sendBatch = () => {};
    fixture.dict.join({ self: 1, clock, sendBatch, schedule: () => {} });
    fixture.dict.hosts([{ id: 2, takesWills: false }]);
    const clientIds = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'];
    const calls = clientIds.map((clientId, at) => fixture.claim(1, clientId, at + 1));
    const granted = fixture.takeGrants();
    expect(granted.length).toBeLessThan(calls.length); // The other node is the registrar of some ids, and never answers.
    const gone = calls.indexOf(granted[0]!);
    fixture.release(1, clientIds[gone]!, gone + 1);
    fixture.dict.part();
    expect([...granted, ...fixture.takeGrants()].sort()).toEqual(calls);
    expect(fixture.dict.size).toBe(calls.length - 1);
  });

  it.each([
    { kind: MESSAGE.NOT_SUPERSEDED, checkId: 1 },
    { kind: MESSAGE.WILLS_PUBLISHED, epoch: 1 },
  ])('ignores the response %o after it has left the cluster', message => {
    const { dict } = new Fixture();
    const unanswered: ((response: Uint8Array) => void)[] = [];
    const clock = { clusterMs: () => 0, monotonicMs: () => 5 };
    dict.join({ self: 1, clock, sendBatch: (_host, _batch, done) => unanswered.push(done), schedule() {} });
    dict.hosts([{ id: 2, takesWills: false }]);
    dict.turn();
    dict.part();
    expect(unanswered).toHaveLength(1);
    expect(() =>
      unanswered[0]!(encodeResponse({ status: RESPONSE.OK, messages: [message] }, 5)),
    ).not.toThrow();
  });

  it('has one owner at most, and grants the last claim of living shards in the end (property)', async () => {
    const step = fc.record({
      act: fc.constantFrom('claim', 'claim', 'letGo', 'release', 'die'),
      peer: fc.integer({ min: 1, max: 3 }),
      client: fc.constantFrom('a', 'b'),
      pick: fc.nat(10),
    });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 80 }), steps => {
        const fixture = new Fixture();
        let connection = 0;
        /** Claims by call: owner once granted, until it has said that it let go. */
        const claims = new Map<number, { peer: number; client: string; connection: number; owns: boolean }>();
        const checkGrants = () => {
          for (const callId of fixture.superseded.splice(0)) claims.delete(callId);
          for (const callId of fixture.takeGrants()) {
            const claim = claims.get(callId)!;
            claim.owns = true;
            const owners = [...claims.values()].filter(({ client, owns }) => owns && client === claim.client);
            expect(owners).toHaveLength(1);
          }
        };
        const ended = ({ peer, connection }: { peer: number; connection: number }) => {
          for (const [callId, claim] of claims)
            if (claim.peer === peer && claim.connection === connection) claims.delete(callId);
        };
        const answerKick = (kick: Kick) => {
          ended(kick); // The shard confirms that the connection has ended.
          fixture.answerKick(kick);
        };
        for (const { act, peer, client, pick } of steps) {
          if (act === 'claim') {
            const id = ++connection;
            const entry = { peer, client, connection: id, owns: false };
            claims.set(fixture.claim(peer, client, id), entry);
          } else if (act === 'letGo' && fixture.kicks.length > 0) {
            answerKick(fixture.kicks.splice(pick % fixture.kicks.length, 1)[0]!);
          } else if (act === 'release') {
            const owners = [...claims.values()].filter(({ owns }) => owns);
            const owner = owners[pick % Math.max(1, owners.length)];
            if (owner !== undefined) {
              ended(owner);
              fixture.release(owner.peer, owner.client, owner.connection);
            }
          } else if (act === 'die') {
            for (const [callId, claim] of claims) if (claim.peer === peer) claims.delete(callId);
            for (let i = fixture.kicks.length - 1; i >= 0; i--)
              if (fixture.kicks[i]!.peer === peer) fixture.kicks.splice(i, 1);
            fixture.dict.peerLost(peer);
          }
          checkGrants();
        }
        while (fixture.kicks.length > 0) {
          answerKick(fixture.kicks.shift()!);
          checkGrants();
        }
        const left = [...claims.values()];
        expect(left.every(({ owns }) => owns)).toBe(true);
        expect(fixture.dict.size).toBe(left.length);
      }),
      { numRuns: cases(200) },
    );
  });
});
