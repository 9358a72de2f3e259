import { describe, expect, it } from 'vitest';
import type { BidiWriter } from '../../../../src/cluster/rpc/handler.js';
import { bank, handlers } from '../../../support/unit/cluster/rpc/bank.js';
import { World } from '../../../support/unit/cluster/rpc/world.js';

describe.each(['own process', 'other node'])('a stream both ways with the %s', where => {
  const setUp = (seed: number, isEcho = true) => {
    const world = new World(seed);
    const caller = world.addNode();
    const callee = where === 'own process' ? caller : world.addNode();
    const writers: BidiWriter<number>[] = [];
    const heard: string[] = [];
    const handler = (writer: BidiWriter<number>) => {
      writers.push(writer);
      return {
        message: (value: number) => {
          heard.push(`message ${value}`);
          if (isEcho) writer.send(value * 2);
        },
        ended: () => {
          heard.push('ended');
          writer.end();
        },
        draining: () => void heard.push('draining'),
        closed: () => void heard.push('closed'),
      };
    };
    const server = callee.rpc.serve(bank, handlers({ talk: handler }), { id: 's1' });
    world.run(100);
    const got: number[] = [];
    const events: string[] = [];
    const stream = caller.rpc.client(bank).talk.open(
      {},
      {
        message: value => got.push(value),
        writable: () => events.push('room'),
        ended: () => events.push('ended'),
        failed: ({ kind }) => events.push(kind),
      },
    );
    return { world, server, writers, heard, got, events, stream, callee };
  };

  it('carries both and ends when both have ended', () => {
    const { world, heard, got, events, stream } = setUp(5);
    stream.send(1);
    stream.send(2);
    stream.end();
    world.run(100);
    expect([heard, got, events]).toEqual([['message 1', 'message 2', 'ended', 'closed'], [2, 4], ['ended']]);
  });

  it('tells a writer that the other side does not read', () => {
    const { world, writers, heard, events, stream } = setUp(6);
    world.run(50);
    writers[0]!.pause();
    let sent = 0;
    while (stream.send(sent++)) world.run(1);
    expect(sent).toBeLessThan(100);
    world.run(50);
    expect(heard.length).toBeLessThan(sent);
    expect(events).toEqual([]);
    writers[0]!.resume();
    world.run(100);
    expect([heard.length, events]).toEqual([sent, ['room']]);
  });

  it('holds back what a paused caller does not read', () => {
    const { world, writers, got, stream } = setUp(7);
    world.run(50);
    stream.pause();
    let sent = 0;
    while (writers[0]!.send(sent++) && sent < 1_000) world.run(1);
    expect(sent).toBeLessThan(100);
    expect(got.length).toBeLessThan(3);
    stream.resume();
    world.run(100);
    expect(got).toHaveLength(sent);
  });

  it('is waited for by a server that drains', () => {
    const { world, server, heard, events, stream } = setUp(8);
    world.run(50);
    const ends: boolean[] = [];
    server.drain({ graceMs: 10, timeoutMs: 5_000 }, isFinished => ends.push(isFinished));
    world.run(1_000);
    expect([heard, ends]).toEqual([['draining'], []]);
    stream.end();
    world.run(100);
    expect([events, ends]).toEqual([['ended'], [true]]);
  });

  it('ends with its server', () => {
    const { world, server, events } = setUp(9);
    world.run(50);
    server.close();
    world.run(100);
    expect(events).toEqual(['unknown-outcome']);
  });
});
