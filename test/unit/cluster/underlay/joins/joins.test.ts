import { describe, expect, it } from 'vitest';
import { meshNeighbours } from '../../../../../src/cluster/crdt/mesh.js';
import { Seeds } from '../../../../../src/cluster/underlay/joins/seeds.js';
import type { GoneReason, Message } from '../../../../../src/cluster/underlay/message.js';
import { DEFAULT_TIMING } from '../../../../../src/cluster/underlay/timing.js';
import { environmentHash } from '../../../../../src/cluster/underlay/wire/environment.js';
import { cases } from '../../../../support/seed.js';
import { SeededRandom } from '../../../../support/sim/random.js';
import { Harness, record } from '../../../../support/unit/cluster/underlay/harness.js';

const B = record('b').id;

const join = (name: string, changes: Partial<Extract<Message, { kind: 'join' }>> = {}): Message => ({
  kind: 'join',
  record: record(name),
  expected: 0,
  reply: true,
  environment: 'test',
  ...changes,
});
const gone = (reason: GoneReason): Message => ({ kind: 'gone', id: B, incarnation: 0, reason, by: 3 });
const seeds = (harness: Harness, ...addresses: readonly string[]) => {
  harness.machine.setSeeds(addresses);
  harness.run(0);
};

describe('joins', () => {
  it('are answered with a join, and with a few hosts to begin with', () => {
    const harness = new Harness().know('b', 'c');
    harness.hear('d', join('d'));
    expect(harness.takeEvents()).toEqual(['joined d@0']);
    const said = harness.take();
    expect(said).toContain('d -> join a@0 to d');
    expect(said).toEqual(expect.arrayContaining(['d -> alive b@0', 'd -> alive c@0']));
    harness.hear('d', join('d', { reply: false, expected: 1 }));
    expect(harness.take().filter(line => line.includes('join'))).toEqual([]);
  });

  it('make both compare their maps at once, neighbours in the mesh or not', () => {
    const harness = new Harness().know('b');
    const others = Array.from({ length: 100 }, (_, at) =>
      record('c', { id: 1_000 + at, name: `x${at}`, address: `x${at}:1` }),
    );
    for (const other of others) harness.hear('b', { kind: 'alive', record: other });
    const neighbours = meshNeighbours([1, B, ...others.map(({ id }) => id)], 1);
    const stranger = others.find(({ id }) => !neighbours.includes(id))!;
    const renewed = { ...stranger, incarnation: 1 };
    harness.run(60_000);
    expect(harness.compared.has(stranger.address)).toBe(false);
    harness
      .packet(renewed, [{ ...(join('c') as Extract<Message, { kind: 'join' }>), record: renewed }])
      .run(1_000);
    expect(harness.compared.has(stranger.address)).toBe(true);
  });

  it('by stream are answered by stream, to the advertised address', () => {
    const harness = new Harness();
    harness.packet(record('d'), [join('d')], 'stream', 'test', 'd:51234');
    expect(harness.take()).toContain('d => join a@0 to d');
  });

  it('that look for somebody else hear that another one lives here, and are taken in', () => {
    const harness = new Harness();
    harness.hear('d', join('d', { expected: B }));
    expect(harness.take()).toEqual(expect.arrayContaining(['d -> mistaken b', 'd -> join a@0 to d']));
    expect(harness.takeEvents()).toEqual(['joined d@0']);
  });

  it('of a host that is held as gone bring a notice until it comes with a higher incarnation', () => {
    const harness = new Harness().know('b', 'c');
    harness.hear('c', gone('failed')).take();
    harness.takeEvents();
    harness.hear('b', join('b', { expected: 1 }));
    expect(harness.take()).toEqual(expect.arrayContaining(['b -> notice b@0 failed', 'b -> join a@0 to b']));
    expect(harness.takeEvents()).toEqual([]);
    harness.hear('b', join('b', { record: record('b', { incarnation: 1 }) }));
    expect(harness.takeEvents()).toEqual(['joined b@1']);
  });
});

describe('a notice', () => {
  it('makes this host renew itself and show that', () => {
    const harness = new Harness().know('b');
    harness.hear('b', { kind: 'notice', id: 1, incarnation: 0, reason: 'failed' });
    expect(harness.take()).toContain('b -> join a@1 to b, reply');
    harness.hear('b', { kind: 'notice', id: 1, incarnation: 0, reason: 'failed' });
    expect(harness.machine.self.incarnation).toBe(1);
    expect(harness.machine.counters.refutations).toBe(1);
  });

  it('about others is ignored', () => {
    const harness = new Harness().know('b', 'c');
    harness.hear('c', { kind: 'notice', id: B, incarnation: 0, reason: 'evicted' });
    expect(harness.view()).toBe('b@0 c@0');
    expect(harness.machine.self.incarnation).toBe(0);
  });
});

describe('seeds', () => {
  it('are asked at once, and for ever, with growing pauses, by both paths', { tags: 'long' }, () => {
    const harness = new Harness();
    seeds(harness, 's:4800', 'a:4800');
    expect(harness.take()).toEqual(['s -> join a@0 to anybody, reply']);
    harness.run(60_000);
    const inFirstMinute = harness.take();
    expect(inFirstMinute.length).toBeGreaterThan(25);
    expect(inFirstMinute.length).toBeLessThan(35);
    expect(inFirstMinute).toContain('s => join a@0 to anybody, reply');
    harness.run(24 * 3_600_000).take();
    harness.run(60_000);
    expect(harness.take().length).toBeGreaterThanOrEqual(1);
    expect(harness.machine.seedStates()).toMatchObject([{ address: 's:4800', answeredMs: 0 }]);
  });

  it.each([
    [1, 25, 35],
    [100, 1, 4],
  ])(
    'that have long been away are asked the less often the more hosts ask (%i others)',
    (others, least, most) => {
      const away = new Seeds(new SeededRandom(1), DEFAULT_TIMING);
      away.set(['seed:1'], 'a:1', 0);
      let inLastMinute = 0;
      while (away.nextMs < 600_000) {
        if (away.nextMs > 540_000) inLastMinute++;
        expect(away.due(away.nextMs, 1 + others, () => false)).toHaveLength(1);
      }
      expect(inLastMinute).toBeGreaterThanOrEqual(least);
      expect(inLastMinute).toBeLessThanOrEqual(most);
    },
  );

  it('are left in peace while they are in the view, also under another name, and asked again when they are not', () => {
    const harness = new Harness();
    seeds(harness, '10.0.0.7:4800');
    harness.take();
    harness.packet(
      record('b'),
      [join('b', { reply: false, expected: 1 })],
      'datagram',
      'test',
      '10.0.0.7:4800',
    );
    expect(harness.machine.seedStates()[0]!.answeredMs).toBeGreaterThan(0);
    for (let seconds = 0; seconds < 60; seconds++) {
      harness.run(1_000);
      harness.hear('b', { kind: 'ack', sequence: harness.sequence, target: B });
    }
    expect(harness.take().filter(line => line.includes('join'))).toEqual([]);
    harness.hear('b', gone('left')).run(2_000);
    expect(harness.take()).toContain('10.0.0.7 -> join a@0 to anybody, reply');
  });

  it('that turn out to be this host itself are left in peace', () => {
    const harness = new Harness();
    seeds(harness, 'localhost:4800');
    expect(harness.take()).toEqual(['localhost -> join a@0 to anybody, reply']);
    const own: Message = { ...join('a'), kind: 'join', record: harness.machine.self } as Message;
    harness.packet(harness.machine.self, [own], 'datagram', 'test', 'localhost:4800');
    harness.run(600_000);
    expect(harness.take()).toEqual([]);
  });

  it('may change at run time', () => {
    const harness = new Harness();
    seeds(harness, 's:4800');
    harness.take();
    seeds(harness, 't:4800');
    expect(harness.take()).toEqual(['t -> join a@0 to anybody, reply']);
    harness.run(120_000);
    expect(harness.take().filter(line => line.startsWith('s '))).toEqual([]);
  });
});

describe('healing', () => {
  it('looks for a lost host for ever, by directed joins', { tags: 'long' }, () => {
    const harness = new Harness().know('b', 'c');
    harness.hear('c', gone('failed')).take();
    harness.run(10_000);
    expect(harness.take()).toContain('b -> join a@0 to b, reply');
    harness.run(cases(25) * 3_600_000);
    harness.take();
    harness.run(10_000);
    expect(harness.take()).toContain('b -> join a@0 to b, reply');
  });

  it('ends when another identity answers there: the lost one was restarted', () => {
    const harness = new Harness().know('b', 'c');
    harness.hear('c', gone('failed'));
    expect(harness.machine.lostHosts()).toHaveLength(1);
    harness.packet(record('e', { address: 'b:4800' }), [{ kind: 'mistaken', sequence: 0, target: B }]);
    expect(harness.machine.lostHosts()).toHaveLength(0);
  });

  it('goes on, but is not reported, when the node has returned at another address', () => {
    const returned = record('e', { name: 'b', startedMs: record('b').startedMs + 1 });
    const namesake = record('e', { name: 'b', startedMs: record('b').startedMs - 1 });
    const lostAfter = (...messages: Message[]) => new Harness().know('b', 'c').hear('c', ...messages);
    const harness = lostAfter(gone('failed'), { kind: 'alive', record: returned });
    expect(harness.machine.lostHosts()).toEqual([]);
    expect(harness.run(10_000).take()).toContain('b -> join a@0 to b, reply');
    expect(lostAfter({ kind: 'alive', record: returned }, gone('failed')).machine.lostHosts()).toEqual([]);
    expect(lostAfter(gone('failed'), { kind: 'alive', record: namesake }).machine.lostHosts()).toHaveLength(
      1,
    );
  });

  it('costs a cluster about the same number of joins a second whatever its size', () => {
    const joinsIn = (hosts: number) => {
      const harness = new Harness(7).know('c');
      for (let at = 0; at < hosts; at++) {
        const other = record('c', { id: 1_000 + at, name: `x${at}`, address: `x${at}:4800` });
        harness.hear('c', { kind: 'alive', record: other });
      }
      harness.hear('c', { kind: 'alive', record: record('b') }, gone('failed')).take();
      let joins = 0;
      for (let seconds = 0; seconds < 300; seconds++) {
        harness.run(1_000);
        // All answer, so that nobody else is lost.
        for (let at = 0; at < hosts; at++)
          harness.packet(record('c', { id: 1_000 + at }), [
            { kind: 'ack', sequence: harness.sequence, target: 1_000 + at },
          ]);
        harness.hear('c', { kind: 'ack', sequence: harness.sequence, target: 3 });
        joins += harness.take().filter(line => line.startsWith('b -> join')).length;
      }
      return joins / 300;
    };
    expect(joinsIn(0)).toBeGreaterThan(0.8);
    const inHundred = joinsIn(98) * 100;
    expect(inHundred).toBeGreaterThan(1);
    expect(inHundred).toBeLessThan(6);
  });
});

describe('hosts of another environment', () => {
  it('are refused in words, once a minute, and are never in the view', () => {
    const harness = new Harness();
    const knock = () => harness.packet(record('b'), [join('b', { environment: 'prod' })], 'datagram', 'prod');
    knock();
    expect(harness.take()).toEqual(['b -> refused: cluster.env is "test" here, not "prod"']);
    expect(harness.warnings).toHaveLength(1);
    for (let seconds = 0; seconds < 59; seconds++) {
      harness.run(1_000);
      knock();
    }
    expect(harness.take()).toEqual([]);
    expect(harness.warnings).toHaveLength(1);
    harness.run(1_000);
    knock();
    expect(harness.take()).toHaveLength(1);
    expect(harness.warnings).toHaveLength(2);
    expect(harness.view()).toBe('');
    expect(harness.machine.refusals()).toMatchObject([
      { address: 'b:4800', why: 'environment', detail: 'prod', count: 61 },
    ]);
  });

  it('that refuse this one are known by their words', () => {
    const harness = new Harness();
    harness.packet(record('b'), [{ kind: 'refused', why: 'cluster.env is "prod" here' }], 'datagram', 'prod');
    expect(harness.machine.refusals()[0]).toMatchObject({
      why: 'environment',
      detail: 'cluster.env is "prod" here',
    });
    expect(harness.take()).toEqual([]);
  });

  it('behind ports that change with each connection fill neither the list nor the log', () => {
    const harness = new Harness();
    for (let port = 50_000; port < 50_100; port++) harness.machine.receiveSealed(`10.0.0.9:${port}`, 'key');
    harness.machine.receiveSealed('[fd00::9]:50000', 'key');
    expect(harness.machine.refusals().map(({ address, count }) => [address, count])).toEqual([
      ['10.0.0.9:50000', 1],
      ['10.0.0.9:50001', 1],
      ['10.0.0.9:50002', 1],
      ['10.0.0.9:50003', 97],
      ['[fd00::9]:50000', 1],
    ]);
    expect(harness.warnings).toHaveLength(5);
  });

  it('and packets that could not be opened are counted by sender and reason', () => {
    const harness = new Harness();
    for (let packets = 0; packets < 5; packets++) harness.machine.receiveSealed('x:1', 'key');
    harness.machine.receiveSealed('x:1', 'replay');
    expect(harness.machine.refusals().map(({ why, count }) => [why, count])).toEqual([
      ['key', 5],
      ['replay', 1],
    ]);
    expect(harness.warnings).toHaveLength(2);
  });
});

describe('eviction by hand', () => {
  it('takes the host out, tells it and all others, and beats every incarnation', () => {
    const harness = new Harness().know('b', 'c');
    expect(harness.machine.evict(99)).toBe(false);
    expect(harness.machine.evict(B)).toBe(true);
    harness.collect();
    expect(harness.takeEvents()).toEqual(['gone b@0 evicted']);
    expect(harness.take()).toContain('b => notice b@0 evicted');
    harness.run(200);
    expect(harness.take()).toContain('c -> gone b@0 evicted by a');
    harness.hear('c', { kind: 'alive', record: record('b', { incarnation: 50 }) });
    harness.packet(record('b', { incarnation: 50 }), [
      join('b', { record: record('b', { incarnation: 50 }) }),
    ]);
    expect(harness.takeEvents()).toEqual([]);
    expect(harness.machine.lostHosts()).toEqual([]);
    expect(harness.machine.refusals()).toMatchObject([{ why: 'evicted', address: 'b:4800' }]);
  });

  it('of this host: silence from then on', () => {
    const harness = new Harness().know('b');
    harness.hear('b', { kind: 'notice', id: 1, incarnation: 0, reason: 'evicted' });
    expect(harness.takeEvents()).toEqual(['self-evicted by b']);
    expect(harness.machine.nextDeadlineMs()).toBe(Number.POSITIVE_INFINITY);
    harness.hear('b', { kind: 'ping', sequence: 1, target: 1, suspected: -1 }, join('c'));
    harness.machine.tick();
    harness.machine.setAgents(['x']);
    harness.machine.leave();
    harness.collect();
    expect(harness.take()).toEqual([]);
    expect(harness.takeEvents()).toEqual([]);
    expect(
      harness.machine.send(B, 'stream', { kind: 'payload', channel: 'x', bytes: new Uint8Array(1) }),
    ).toBe(false);
  });

  it('by its own operator is told to others first', () => {
    const harness = new Harness().know('b');
    expect(harness.machine.evict(1)).toBe(true);
    harness.collect();
    expect(harness.take()).toContain('b => gone a@0 evicted by a');
    expect(harness.takeEvents()).toEqual(['self-evicted by a']);
  });
});

describe('leaving', () => {
  it('is told by both paths, and over when it was told often enough', () => {
    const harness = new Harness().know('b', 'c');
    harness.machine.leave();
    harness.collect();
    expect(harness.machine.left()).toBe(false);
    expect(harness.take()).toEqual(
      expect.arrayContaining(['b => gone a@0 left by a', 'c => gone a@0 left by a']),
    );
    harness.run(1_000);
    expect(harness.take()).toContain('b -> gone a@0 left by a');
    expect(harness.machine.left()).toBe(true);
    expect(harness.machine.nextDeadlineMs()).toBe(Number.POSITIVE_INFINITY);
  });

  it('contradicts nobody, takes nobody in, and still answers pings', () => {
    const harness = new Harness().know('b', 'c');
    harness.machine.leave();
    harness.collect();
    harness.take();
    harness.hear('b', { kind: 'gone', id: 1, incarnation: 0, reason: 'left', by: 1 }, join('d'));
    harness.hear('b', { kind: 'suspect', id: 1, incarnation: 0, by: 2 });
    expect(harness.machine.self.incarnation).toBe(0);
    harness.hear('b', { kind: 'ping', sequence: 3, target: 1, suspected: -1 });
    expect(harness.take().filter(line => line.includes('ack'))).toEqual(['b -> ack a']);
    expect(harness.view()).toBe('b@0 c@0');
  });

  it('is over at once when the last other host leaves as well', () => {
    const harness = new Harness().know('b');
    harness.machine.leave();
    harness.collect();
    harness.hear('b', { kind: 'gone', id: B, incarnation: 0, reason: 'left', by: B });
    harness.run(1);
    expect(harness.machine.left()).toBe(true);
  });

  it('is over at once when there is nobody to tell', () => {
    const harness = new Harness();
    harness.machine.leave();
    expect(harness.machine.left()).toBe(true);
  });
});

describe('messages of the layers above', () => {
  const payload = { kind: 'payload', channel: 'agents', bytes: Uint8Array.of(1, 2) } as const;

  it('go to hosts of the view and come from them only', () => {
    const harness = new Harness().know('b');
    expect(harness.machine.send(B, 'datagram', payload)).toBe(true);
    expect(harness.machine.send(9, 'datagram', payload)).toBe(false);
    harness.collect();
    expect(harness.take()).toEqual(['b -> payload']);
    const packet = { environment: 0, from: B, incarnation: 0, hlc: 0, wallMs: 0, messages: [payload] };
    harness.machine.receive({ ...packet, environment: environmentHash('test') }, 'b:4800', 'stream');
    harness.machine.receive({ ...packet, from: 9, environment: environmentHash('test') }, 'x:1', 'stream');
    expect(harness.machine.ready().payloads).toEqual([{ from: B, channel: 'agents', bytes: payload.bytes }]);
    expect(harness.machine.ready().payloads).toEqual([]);
  });

  it('that no datagram can carry go by stream', () => {
    const harness = new Harness().know('b');
    harness.machine.send(B, 'datagram', { ...payload, bytes: new Uint8Array(2_000) });
    harness.collect();
    expect(harness.take()).toEqual(['b => payload']);
  });
});
