import { describe, expect, it } from 'vitest';
import { dictService } from '../../../../src/broker/session-dict/service.js';
import { BatchStreams, batchHandlers } from '../../../../src/broker/session-dict/streams.js';
import { TIMINGS } from '../../../../src/common/base/timings.js';
import { SEED } from '../../../support/seed.js';
import { World } from '../../../support/unit/cluster/rpc/world.js';

const HOST = 2;
/** The server refuses a batch that consists of this byte, and answers any other byte with its double. */
const REFUSED = 0;

function setUp() {
  const world = new World(SEED);
  const caller = world.addNode();
  const callee = world.addNode();
  const received: number[] = [];
  const receive = ([byte]: Uint8Array) => {
    received.push(byte);
    return byte === REFUSED ? undefined : Uint8Array.of(2 * byte);
  };
  const id = String(HOST);
  const server = callee.rpc.serve(dictService, batchHandlers(receive), { id });
  const clock = { monotonicMs: () => world.nowMs, clusterMs: () => world.nowMs };
  const streams = new BatchStreams(caller.rpc.client(dictService), clock);
  const responses: (number | undefined)[] = [];
  const send = (byte: number, host = HOST) =>
    streams.send(host, Uint8Array.of(byte), response => responses.push(response?.[0]));
  world.run(100);
  return { world, caller, callee, server, streams, received, responses, send };
}

describe('batches sent to a host', () => {
  it('are answered in order, and a refusal affects only its own batch', () => {
    const { world, received, responses, send } = setUp();
    for (const byte of [1, REFUSED, 3]) send(byte);
    world.run(100);
    expect(received).toEqual([1, REFUSED, 3]);
    expect(responses).toEqual([2, undefined, 6]);
  });

  it('fail when the connection breaks, and are not resent', () => {
    const { world, callee, received, responses, send } = setUp();
    send(1);
    world.run(100);
    send(2);
    world.network.breakAll(callee, 'now');
    world.run(3_000);
    send(3);
    world.run(100);
    expect(responses).toEqual([2, undefined, 6]);
    expect(received.filter(byte => byte === 2).length).toBeLessThanOrEqual(1);
  });

  it('fail at their deadline, and a late response is not taken for that of the next batch', () => {
    const { world, streams, responses, send } = setUp();
    send(1);
    streams.tick();
    expect(responses).toEqual([]);
    world.nowMs += TIMINGS.claimWaitMs;
    streams.tick();
    expect(responses).toEqual([undefined]);
    send(2);
    world.run(100);
    expect(responses).toEqual([undefined, 4]);
  });

  it('are still delivered when the host is dropped from the view', () => {
    const { world, streams, responses, send } = setUp();
    send(1);
    streams.keepOnly([]);
    world.run(100);
    expect(responses).toEqual([2]);
  });
});

describe('the streams of session-dict', () => {
  it('keep the frames of the pipeline of release 0.2.0, and refuse others', () => {
    const { request, response } = dictService.methods.notes;
    const bytes = (hex: string) => Buffer.from(hex.replaceAll(' ', ''), 'hex');
    const batches = bytes('01000000 07 02000000 0809');
    expect(request.decode(batches)).toEqual([bytes('07'), bytes('0809')]);
    expect(Buffer.from(request.encode([bytes('07'), bytes('0809')]))).toEqual(batches);
    expect(Buffer.from(response.encode([bytes('0e'), undefined]))).toEqual(
      bytes('00 01000000 0e 02 00000000'),
    );
    expect(response.decode(bytes('00 01000000 0e 02 02000000 6e6f ff 00000000'))).toEqual([
      bytes('0e'),
      undefined,
      undefined,
    ]);
    for (const cut of [1, 4, 6, 10]) expect(request.decode(batches.subarray(0, cut))).toBeUndefined();
    expect(request.decode(Buffer.alloc(4 * 4_097))).toBeUndefined();
  });

  it('fail a batch for an unknown host, but not within the call', () => {
    const { world, responses, send } = setUp();
    send(1, 99);
    expect(responses).toEqual([]);
    world.run(100);
    expect(responses).toEqual([undefined]);
  });

  it('do not delay the shutdown of their server', () => {
    const { world, server, send } = setUp();
    send(1);
    world.run(100);
    const outcomes: boolean[] = [];
    server.drain({ graceMs: 10, timeoutMs: 1_000 }, isFinished => outcomes.push(isFinished));
    world.run(100);
    expect(outcomes).toEqual([true]);
  });
});
