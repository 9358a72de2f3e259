import { describe, expect, it } from 'vitest';
import { TIMINGS } from '../../src/base/timings.js';
import { rpcFailure } from '../../src/rpc/failure.js';
import { defineService, opaque, pipeline } from '../../src/rpc/service.js';
import { dictService } from '../../src/session-dict/service.js';
import { BatchStreams, batchHandlers } from '../../src/session-dict/streams.js';
import { World } from '../rpc/world.js';
import { SEED } from '../seed.js';

/** The service as release 0.2.0 declares it. */
const pipelineService = defineService('session-dict', {
  notes: pipeline({ request: opaque, response: opaque, balance: 'direct', deadlineMs: 1_000 }),
});

const HOST = 2;
/** The server refuses a batch that consists of this byte, and answers any other byte with its double. */
const REFUSED = 0;

function setUp(serverKind: 'stream' | 'pipeline' = 'stream') {
  const world = new World(SEED);
  const caller = world.addNode();
  const callee = world.addNode();
  const received: number[] = [];
  const receive = ([byte]: Uint8Array) => {
    received.push(byte);
    return byte === REFUSED ? undefined : Uint8Array.of(2 * byte);
  };
  const request = (batch, reply) => {
    const response = receive(batch);
    if (response === undefined) reply.failed(rpcFailure('unavailable', 'refused'));
    else reply.done(response);
  };
  const id = String(HOST);
  const server =
    serverKind === 'stream'
      ? callee.rpc.serve(dictService, batchHandlers(receive), { id })
      : callee.rpc.serve(pipelineService, { notes: () => ({ request }) }, { id });
  const clock = { monotonicMs: () => world.nowMs, wallMs: () => world.nowMs };
  const streams = new BatchStreams(caller.rpc.client(dictService), clock);
  const responses: (number | undefined)[] = [];
  const send = (byte: number, host = HOST) =>
    streams.send(host, Uint8Array.of(byte), response => responses.push(response?.[0]));
  world.run(100);
  return { world, caller, callee, server, streams, received, responses, send };
}

describe.each(['stream', 'pipeline'] as const)('batches sent to a host that serves a %s', serverKind => {
  it('are answered in order, and a refusal affects only its own batch', () => {
    const { world, received, responses, send } = setUp(serverKind);
    for (const byte of [1, REFUSED, 3]) send(byte);
    world.run(100);
    expect(received).toEqual([1, REFUSED, 3]);
    expect(responses).toEqual([2, undefined, 6]);
  });

  it('fail when the connection breaks, and are not resent', () => {
    const { world, callee, received, responses, send } = setUp(serverKind);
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
    const { world, streams, responses, send } = setUp(serverKind);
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
    const { world, streams, responses, send } = setUp(serverKind);
    send(1);
    streams.keepOnly([]);
    world.run(100);
    expect(responses).toEqual([2]);
  });
});

describe('the streams of session-dict', () => {
  it('answer the pipeline of release 0.2.0, also with several batches in one frame', () => {
    const { world, caller } = setUp();
    const old = caller.rpc.client(pipelineService).notes.open({ key: String(HOST) });
    const results: unknown[] = [];
    for (const byte of [1, REFUSED, 3])
      old.send(Uint8Array.of(byte), result =>
        results.push(result.kind === 'ok' ? result.value[0] : result.kind),
      );
    world.run(100);
    expect(results).toEqual([2, 'unavailable', 6]);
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
