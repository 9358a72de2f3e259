import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { storeHandlers } from '../../../../../perf/kv-handlers.js';
import { VarintReader, VarintWriter } from '../../../../../src/common/base/varint.js';
import { ORDER_BYTES_MAX } from '../../../../../src/storage/kv/balance/order-codec.js';
import {
  type AttemptResponse,
  readAttempt,
  readResponse,
  writeAttempt,
  writeResponse,
} from '../../../../../src/storage/kv/client/attempt-codec.js';
import { type Attempt, CALL_KIND } from '../../../../../src/storage/kv/client/client.js';
import { kvService, serverIdOf } from '../../../../../src/storage/kv/client/service.js';
import { OPEN_MAX, StoreCalls } from '../../../../../src/storage/kv/client/store-calls.js';
import { StoreLinks } from '../../../../../src/storage/kv/client/store-links.js';
import { type AttemptCaller, SERVED_OPEN_MAX } from '../../../../../src/storage/kv/client/store-server.js';
import { OUTCOME } from '../../../../../src/storage/kv/replicated/commands.js';
import { cases } from '../../../../support/seed.js';
import { type Node, World } from '../../../../support/unit/cluster/rpc/world.js';

const id = fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER });
const bytes = fc.uint8Array({ maxLength: 50 });
const attempt: fc.Arbitrary<Attempt> = fc
  .record({
    range: id,
    epoch: id,
    callKind: fc.constantFrom(CALL_KIND.MUTATE, CALL_KIND.QUERY),
    session: fc.constant(77),
    sequence: id,
    lowest: id,
    body: bytes,
  })
  .map(one => ({ ...one, lowest: Math.min(one.lowest, one.sequence) }));
const location = fc.record({
  range: id,
  epoch: id,
  boundary: fc
    .tuple(bytes, fc.uint8Array({ minLength: 1, maxLength: 9 }))
    .map(([start, more]) => ({ start, end: new Uint8Array([...start, ...more]) })),
  keySpaceId: id,
  isEmpty: fc.boolean(),
  term: id,
  leader: id,
  stores: fc.array(id, { maxLength: 5 }),
});
const answer: fc.Arbitrary<AttemptResponse> = fc.record({
  sequence: id,
  outcome: fc.integer({ min: 0, max: OUTCOME.FORGOTTEN }),
  output: bytes,
  locations: fc.array(location, { maxLength: 3 }),
});

describe('attempts and answers', () => {
  it('are read as they were written', async () => {
    await fc.assert(
      fc.property(fc.array(attempt), fc.array(answer), (attempts, answers) => {
        const writer = new VarintWriter(16);
        for (const one of attempts) writeAttempt(writer, one);
        const reader = new VarintReader(writer.copy());
        expect(attempts.map(() => readAttempt(reader, 77))).toEqual(attempts);
        expect(reader.isDone).toBe(true);
        writer.reset();
        for (const one of answers) writeResponse(writer, one);
        const other = new VarintReader(writer.copy());
        expect(answers.map(() => readResponse(other))).toEqual(answers);
        expect(other.isDone).toBe(true);
      }),
    );
  });

  it('are refused or well-formed after damage to a batch of attempts', async () => {
    await checkDamaged(
      attempt,
      writeAttempt,
      reader => readAttempt(reader, 77),
      ({ range, epoch, callKind, sequence, lowest }) => {
        expect(Math.min(range, epoch, lowest)).toBeGreaterThan(0);
        expect(lowest).toBeLessThanOrEqual(sequence);
        expect(Object.values(CALL_KIND)).toContain(callKind);
      },
    );
  });

  it('are refused or well-formed after damage to a batch of answers', async () => {
    await checkDamaged(answer, writeResponse, readResponse, ({ outcome, locations }) => {
      expect(outcome).toBeLessThanOrEqual(OUTCOME.FORGOTTEN);
      for (const { boundary } of locations) expect(Buffer.compare(boundary.start, boundary.end)).toBe(-1);
    });
  });
});

/**
 * Cuts or changes batches of values, and reads them. Each read must either mark the reader as broken, or return a
 * well-formed value that is no larger than the bytes from which it was read.
 */
async function checkDamaged<T>(
  value: fc.Arbitrary<T>,
  write: (writer: VarintWriter, value: T) => void,
  read: (reader: VarintReader) => T | undefined,
  expectWellFormed: (value: T) => void,
): Promise<void> {
  const changes = fc.array(fc.tuple(fc.nat(2000), fc.nat(255)), { maxLength: 4 });
  await fc.assert(
    fc.property(fc.array(value, { minLength: 1 }), changes, fc.nat(2000), (values, changed, length) => {
      const writer = new VarintWriter(16);
      for (const one of values) write(writer, one);
      const damaged = writer.copy();
      for (const [at, byte] of changed) damaged[at % damaged.length] = byte;
      const reader = new VarintReader(damaged, 0, Math.min(length, damaged.length));
      while (reader.remaining > 0) {
        const remaining = reader.remaining;
        const one = read(reader);
        expect(reader.broken).toBe(one === undefined);
        if (one === undefined) return;
        expectWellFormed(one);
        writer.reset();
        write(writer, one);
        expect(writer.length).toBeLessThanOrEqual(remaining - reader.remaining);
      }
    }),
    // A smaller batch moves the damage elsewhere, so shrinking a failure would take minutes.
    { numRuns: cases(500), endOnFailure: true },
  );
}

/** A store that holds what it is asked until the test answers. */
class HeldStore {
  readonly frames: string[] = [];
  readonly held: { readonly attempt: Attempt; readonly caller: AttemptCaller }[] = [];
  readonly store: number;

  constructor(world: World, node: Node, store: number) {
    this.store = store;
    const handler = {
      frame: (frame: Uint8Array) => void this.frames.push(Buffer.from(frame).toString()),
      attempt: (one: Attempt, caller: AttemptCaller) => void this.held.push({ attempt: one, caller }),
      steer: (order: Uint8Array, answered: (answer: Uint8Array) => void) =>
        answered(Buffer.concat([Buffer.from('heard '), order])),
    };
    node.rpc.serve(
      kvService,
      storeHandlers(handler, run => world.after(0, run)),
      { id: serverIdOf(store) },
    );
  }

  answer(at: number, outcome: number = OUTCOME.DONE): void {
    const { attempt: one, caller } = this.held[at]!;
    caller.respond({ sequence: one.sequence, outcome, output: one.body, locations: [] });
  }
}

function attemptOf(sequence: number, body = ''): Attempt {
  return {
    range: 1,
    epoch: 1,
    callKind: CALL_KIND.MUTATE,
    session: 9,
    sequence,
    lowest: 1,
    body: Buffer.from(body),
  };
}

class Caller {
  readonly calls: StoreCalls;
  readonly heard: string[] = [];
  readonly begun: boolean[] = [];

  constructor(world: World, node: Node, watched: number) {
    this.calls = new StoreCalls(node.rpc.client(kvService), 9, run => world.after(0, run));
    this.calls.sink = {
      onResponse: (store, sequence, outcome, output) =>
        void this.heard.push(`${store} ${sequence} ${outcome} ${Buffer.from(output).toString()}`),
      lost: (store, hasBegun) => {
        this.heard.push(`lost ${store}`);
        this.begun.push(hasBegun(watched));
      },
    };
  }
}

function start(seed = 1) {
  const world = new World(seed);
  const [asking, serving] = [world.addNode(), world.addNode()];
  const store = new HeldStore(world, serving, 22);
  world.run(100);
  return { world, asking, serving, store };
}

describe('StoreCalls', () => {
  it('brings attempts of a turn in one message, in order, and answers in any', () => {
    const { world, asking, store } = start();
    const client = new Caller(world, asking, 1);
    for (const sequence of [1, 2, 3])
      expect(client.calls.send(22, attemptOf(sequence, `b${sequence}`))).toBe(true);
    world.run(50);
    expect(store.held.map(one => one.attempt)).toMatchObject([
      { sequence: 1 },
      { sequence: 2 },
      { sequence: 3 },
    ]);
    expect(store.held[0]!.attempt.session).toBe(9);
    store.answer(2);
    world.run(50);
    store.answer(0, OUTCOME.NOT_LEADER);
    world.run(50);
    expect(client.heard).toEqual(['22 3 0 b3', '22 1 5 b1']);
  });

  it('reports that nothing reached an unknown store', () => {
    const { world, asking } = start();
    const client = new Caller(world, asking, 1);
    client.calls.send(99, attemptOf(1));
    world.run(50);
    expect(client.heard).toEqual(['lost 99']);
    expect(client.begun).toEqual([false]);
  });

  it('reports that attempts may have reached a store that died, and reaches its successor', () => {
    const { world, asking, serving, store } = start();
    const client = new Caller(world, asking, 1);
    client.calls.send(22, attemptOf(1));
    world.run(50);
    expect(store.held.length).toBe(1);
    world.kill(serving);
    world.run(10_000);
    expect(client.heard).toEqual(['lost 22']);
    expect(client.begun).toEqual([true]);
    const successor = new HeldStore(world, world.addNode(), 22);
    world.run(100);
    client.calls.send(22, attemptOf(1, 'again'));
    world.run(100);
    successor.answer(0);
    world.run(50);
    expect(client.heard).toEqual(['lost 22', '22 1 0 again']);
  });

  it('bounds the attempts to a store that does not answer, which also stops reading', () => {
    const { world, asking, store } = start();
    const client = new Caller(world, asking, 1);
    let sequence = 0;
    while (client.calls.send(22, attemptOf(++sequence))) if (sequence % 100 === 0) world.run(1);
    expect(sequence - 1).toBe(OPEN_MAX);
    world.run(1000);
    expect(store.held.length).toBe(SERVED_OPEN_MAX);
    store.answer(0);
    world.run(50);
    expect(client.calls.send(22, attemptOf(sequence))).toBe(true);
    world.run(50);
    expect(store.held.length).toBe(SERVED_OPEN_MAX + 1);
  });

  it('queues a bounded number of batches in order for a full stream, and reports unsent ones as not arrived', () => {
    const { world, asking, serving, store } = start();
    const client = new Caller(world, asking, 60);
    const body = 'x'.repeat(50_000);
    const one = (sequence: number) => client.calls.send(22, attemptOf(sequence, body));
    for (let sequence = 1; sequence <= 60; sequence++) expect(one(sequence)).toBe(true);
    world.run(1000);
    const numbers = store.held.map(({ attempt: { sequence } }) => sequence);
    expect(numbers).toEqual(Array.from({ length: 60 }, (_, at) => at + 1));
    serving.isFrozen = true;
    let last = 60;
    while (one(last + 1)) last++;
    expect(last).toBeGreaterThan(100);
    expect(last).toBeLessThan(250);
    world.kill(serving);
    world.run(20_000);
    expect(client.heard).toEqual(['lost 22']);
    expect(client.begun).toEqual([true]);
    const late = new Caller(world, asking, 60);
    for (let sequence = 1; sequence <= 60; sequence++) late.calls.send(22, attemptOf(sequence, body));
    late.calls.close();
    expect(late.begun).toEqual([false]);
  });

  it('drops the stream on a malformed answer', () => {
    const world = new World(3);
    const [asking, serving] = [world.addNode(), world.addNode()];
    serving.rpc.serve(
      kvService,
      {
        frames: () => ({ message: () => undefined }),
        steer: () => undefined,
        calls: writer => ({ message: () => void writer.send(Uint8Array.of(255, 255, 255)) }),
      },
      { id: serverIdOf(22) },
    );
    world.run(100);
    const client = new Caller(world, asking, 1);
    client.calls.send(22, attemptOf(1));
    world.run(100);
    expect(client.heard).toEqual(['lost 22']);
  });
});

describe('CallsHandler', () => {
  it('ends the stream of a caller that speaks nonsense, and serves the others', () => {
    const { world, asking, store } = start();
    const over: string[] = [];
    const stream = asking.rpc.client(kvService).calls.open(
      { key: serverIdOf(22) },
      {
        message: () => over.push('message'),
        ended: () => over.push('ended'),
        failed: ({ kind }) => over.push(kind),
      },
    );
    stream.send(Uint8Array.of(0));
    world.run(100);
    expect(over).toEqual(['ended']);
    const client = new Caller(world, asking, 1);
    client.calls.send(22, attemptOf(1));
    world.run(100);
    expect(store.held.length).toBe(1);
  });
});

describe('steer', () => {
  it('brings an order to the store that is named, and its answer back', () => {
    const { world, asking } = start();
    const { steer } = asking.rpc.client(kvService);
    const answers: string[] = [];
    const ask = (store: number, order: Uint8Array) =>
      steer.call({ store, order }, {}, result =>
        answers.push(result.kind === 'ok' ? Buffer.from(result.value).toString() : result.kind),
      );
    ask(22, Buffer.from('split'));
    world.run(100);
    ask(23, Buffer.from('split'));
    ask(22, new Uint8Array(ORDER_BYTES_MAX + 1));
    world.run(100);
    expect(answers).toEqual(['heard split', 'server-not-found', 'aborted']);
  });

  it('reads no order out of noise', async () => {
    const { request } = kvService.methods.steer;
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 40 }), bytes => {
        const read = request.decode(bytes);
        if (read === undefined) return;
        expect(Buffer.from(request.encode(read))).toEqual(Buffer.from(bytes));
        expect(read.store > 0 && Number.isSafeInteger(read.store)).toBe(true);
      }),
    );
    expect(request.decode(request.encode({ store: 7, order: Uint8Array.of(1) }))).toEqual({
      store: 7,
      order: Buffer.of(1),
    });
  });
});

describe('StoreLinks', () => {
  it('brings frames in order, and says who cannot be reached', () => {
    const { world, asking, serving, store } = start();
    const unreachable: number[] = [];
    const links = new StoreLinks(asking.rpc.client(kvService), gone => unreachable.push(gone));
    for (const text of ['a', 'b', 'c']) links.send(22, Buffer.from(text));
    world.run(50);
    expect(store.frames).toEqual(['a', 'b', 'c']);
    links.send(23, Buffer.from('x'));
    expect(unreachable).toEqual([]);
    world.run(50);
    expect(unreachable).toEqual([23]);
    world.kill(serving);
    world.run(10_000);
    expect(unreachable).toEqual([23, 22]);
    links.close();
  });

  it('queues frames for a full stream, so that the chunks of a snapshot arrive in order', () => {
    const { world, asking, store } = start();
    const links = new StoreLinks(asking.rpc.client(kvService), () => undefined);
    for (const text of 'abcdefgh') links.send(22, Buffer.alloc(500 * 1024, text));
    world.run(1000);
    expect(store.frames.map(frame => frame[0]).join('')).toBe('abcdefgh');
    expect(links.dropped).toBe(0);
    links.close();
  });

  it('drops and counts frames beyond the queue’s limit', () => {
    const { world, asking, serving, store } = start();
    const links = new StoreLinks(asking.rpc.client(kvService), () => undefined);
    serving.isFrozen = true;
    for (let i = 0; i < 200; i++) {
      links.send(22, new Uint8Array(64 * 1024));
      world.run(1);
    }
    expect(links.dropped).toBeGreaterThan(0);
    serving.isFrozen = false;
    world.run(1000);
    expect(store.frames.length).toBeLessThan(200);
    const before = store.frames.length;
    links.send(22, Buffer.from('fresh'));
    world.run(100);
    expect(store.frames.slice(before)).toEqual(['fresh']);
  });
});
