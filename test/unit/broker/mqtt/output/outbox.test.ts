import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { Outbox } from '../../../../../src/broker/mqtt/output/outbox.js';
import { cases } from '../../../../support/seed.js';
import { Sink } from '../../../../support/unit/broker/mqtt/output/sink.js';
import { heldBytes } from '../../../../support/unit/common/base/held-bytes.js';

const slab = Buffer.from('abcdefghijklmnopqrstuvwxyz');

describe('outbox', () => {
  it('asks for the end of the turn once, and writes each connection once', () => {
    let scheduled = 0;
    const outbox = new Outbox(() => scheduled++);
    const sinks = [new Sink(), new Sink()];
    for (const sink of sinks) {
      outbox.append(sink, slab, 0, 2);
      outbox.append(sink, slab, 10, 12);
    }
    expect(scheduled).toBe(1);
    outbox.flush();
    expect(sinks.map(({ given }) => given.length)).toEqual([1, 1]);
    expect(sinks.map(({ text }) => text)).toEqual(['abkl', 'abkl']);
    expect(outbox.writes).toBe(2);
    expect(outbox.bytes).toBe(8);
    outbox.append(sinks[0]!, slab, 3, 4);
    expect(scheduled).toBe(2);
  });

  it('writes small output for very many connections over several turns, and lets new output go first', {
    tags: ['long'],
  }, () => {
    const outbox = new Outbox(() => {});
    const fleet = Array.from({ length: 40_000 }, () => new Sink());
    const served = () => fleet.filter(({ given }) => given.length > 0).length;
    for (const sink of fleet) outbox.append(sink, slab, 0, 3);
    outbox.flush();
    expect(served()).toBe(16_384);
    // The waiting connections share one copy.
    expect(outbox.memory.keptBytes).toBe(3);
    const bystander = new Sink();
    for (const sink of [fleet.at(-1)!, bystander]) outbox.append(sink, slab, 3, 5);
    outbox.flush();
    expect(bystander.text).toBe('de');
    expect(served()).toBeLessThan(fleet.length);
    outbox.flush();
    outbox.flush();
    expect(fleet.filter(({ text }) => text !== 'abc').map(({ text }) => text)).toEqual(['abcde']);
  });

  it('joins the bytes of connections with equal output once', () => {
    const outbox = new Outbox(() => {});
    const sinks = Array.from({ length: 50 }, () => new Sink());
    const one = Buffer.from('one');
    const two = Buffer.from('two');
    for (const sink of sinks) outbox.append(sink, one, 0, 3);
    for (const sink of sinks) outbox.append(sink, two, 0, 3);
    outbox.flush();
    expect(new Set(sinks.map(({ given }) => given[0])).size).toBe(1);
    expect(sinks[49]!.text).toBe('onetwo');
  });

  it('sends long extents that touch each other without copying their bytes', () => {
    const slab = Buffer.from('abcdefghi'.repeat(2000));
    const outbox = new Outbox(() => {});
    const sink = new Sink();
    outbox.append(sink, slab, 0, 3);
    outbox.append(sink, slab, 3, 5);
    outbox.append(sink, slab, 5, slab.length);
    outbox.flush();
    expect(sink.text).toBe(slab.toString());
    expect(sink.given[0]!.buffer).toBe(slab.buffer);
    expect(sink.given[0]!.byteOffset).toBe(slab.byteOffset);
  });

  it('leaves the shorter queue alone when a longer one grows over it', () => {
    const outbox = new Outbox(() => {});
    const short = new Sink();
    const long = new Sink();
    outbox.append(short, slab, 0, 3);
    outbox.append(long, slab, 0, 3);
    outbox.append(long, slab, 3, 6);
    outbox.append(short, slab, 20, 21);
    outbox.flush();
    expect([short.text, long.text]).toEqual(['abcu', 'abcdef']);
  });

  it('writes one connection ahead of the turn, and what comes later in its place', () => {
    const outbox = new Outbox(() => {});
    const sink = new Sink();
    outbox.append(sink, slab, 0, 1);
    outbox.flushOne(sink);
    expect(sink.text).toBe('a');
    outbox.append(sink, slab, 1, 2);
    expect(sink.tail!.total).toBe(1);
    outbox.flush();
    outbox.flush();
    expect(sink.text).toBe('ab');
    expect(sink.given).toHaveLength(2);
  });

  it('writes nothing to a connection that closed', () => {
    const outbox = new Outbox(() => {});
    const sink = new Sink();
    outbox.append(sink, slab, 0, 1);
    sink.openSocket = null;
    outbox.flush();
    expect(sink.given).toEqual([]);
    expect(sink.tail).toBe(null);
  });

  it('writes small output from the same buffer in each turn, until a write keeps it', () => {
    const outbox = new Outbox(() => {});
    const sink = new Sink();
    for (const at of [0, 1, 2]) {
      sink.isStalled = at === 1;
      outbox.append(at === 2 ? new Sink() : sink, slab, at, at + 4);
      outbox.flush();
    }
    sink.drain(outbox);
    expect(sink.given[1]).toBe(sink.given[0]);
    expect(sink.text).toBe('abcdbcde');
  });

  it('gives a blocked socket nothing more, and calls onWritable once it has taken everything', () => {
    const outbox = new Outbox(() => {});
    const sink = new Sink();
    sink.isStalled = sink.starved = true;
    for (const at of [0, 1, 2]) {
      outbox.append(sink, slab, at, at + 1);
      outbox.flush();
    }
    expect(sink.given).toHaveLength(1);
    sink.drain(outbox, true);
    outbox.flush();
    expect(sink.rooms).toBe(0);
    sink.drain(outbox);
    outbox.flush();
    expect([sink.text, sink.rooms, sink.backlog]).toEqual(['abc', 1, null]);
  });

  it('keeps what is appended while it writes for the next turn', () => {
    let scheduled = 0;
    const outbox = new Outbox(() => scheduled++);
    const sink = new Sink();
    sink.starved = true;
    sink.onWritable = () => {
      sink.starved = false;
      outbox.append(sink, slab, 1, 2);
    };
    outbox.append(sink, slab, 0, 1);
    outbox.flush();
    expect(sink.text).toBe('a');
    expect(scheduled).toBe(2);
    outbox.flush();
    expect(sink.text).toBe('ab');
  });

  it.each([100, 3000, 40_000])('counts the memory that waiting messages of %i bytes keep alive', length => {
    const outbox = new Outbox(() => {});
    const sink = new Sink();
    sink.isStalled = true;
    for (let turn = 0; turn < 50; turn++) {
      outbox.append(sink, Buffer.allocUnsafeSlow(65_536), 0, turn === 0 ? 100 : length);
      outbox.flush();
    }
    const counted = sink.backlog!.heldBytes;
    expect(heldBytes(sink, outbox.memory)).toBeLessThan(counted + 8192);
    expect(counted).toBeLessThan(2 * 50 * length);
  });

  it('copies input once for all blocked sockets, also if their other output differs', () => {
    const outbox = new Outbox(() => {});
    const sinks = Array.from({ length: 20 }, () => new Sink('slices'));
    const start = outbox.received.reserve(200_000);
    for (const [at, sink] of sinks.entries()) {
      sink.isStalled = true;
      outbox.append(sink, slab, at, at + 1);
      outbox.append(sink, outbox.received.bytes, start, start + 200_000);
    }
    outbox.flush();
    expect(heldBytes(sinks, outbox.memory)).toBe(200_000 + 20 * 16_384);
  });

  it('spreads a large broadcast over turns, and lets small and hurried output pass it', () => {
    let isScheduled = false;
    const outbox = new Outbox(() => (isScheduled = true));
    const sinks = Array.from({ length: 30 }, () => new Sink());
    const payload = Buffer.alloc(400_000);
    for (const sink of sinks) outbox.append(sink, payload, 0, payload.length);
    outbox.flush();
    const quiet = new Sink();
    outbox.append(quiet, slab, 0, 1);
    expect(outbox.hurry(sinks[29]!)).toBe(true);
    outbox.flush();
    expect([quiet, sinks[28]!, sinks[29]!].map(({ given }) => given.length)).toEqual([1, 0, 1]);
    while (isScheduled) {
      isScheduled = false;
      outbox.flush();
    }
    expect(outbox.bytes).toBe(30 * payload.length + 1);
  });

  it('ends a closed connection after its backlog, or destroys it if that is not taken', () => {
    const outbox = new Outbox(() => {});
    const sinks = [new Sink('slices'), new Sink('slices'), new Sink('parts')];
    for (const sink of sinks) {
      const socket = sink.openSocket!;
      sink.isStalled = true;
      outbox.append(sink, slab, 0, 1);
      outbox.flush();
      outbox.append(sink, Buffer.alloc(50_000), 0, 50_000);
      outbox.flushOne(sink);
      sink.openSocket = null;
      outbox.end(sink, socket, false);
    }
    expect(sinks.map(({ state }) => state)).toEqual(['open', 'open', 'ended']);
    for (const sink of sinks.slice(1)) sink.drain(outbox);
    for (let tick = 0; tick <= 50; tick++) outbox.tick();
    expect(sinks.map(({ state, text }) => `${state} ${text.length}`)).toEqual([
      'destroyed 0',
      'ended 50001',
      'ended 50001',
    ]);
  });

  it.each([15_998, 15_999, 16_000])('writes a packet id at offset %i, where a slice ends', offset => {
    const outbox = new Outbox(() => {});
    const sink = new Sink('slices');
    outbox.append(sink, Buffer.alloc(40_000, '-'), 0, 40_000);
    outbox.patchId(sink, 40_000 - offset, 0x6162);
    outbox.flush();
    expect(sink.text.indexOf('-ab-')).toBe(offset - 1);
  });

  it('sends to each what was appended to it, in order and with its own ids, whatever they share (property)', async () => {
    const append = fc.record({
      to: fc.oneof(fc.constant([0, 1, 2, 3]), fc.subarray([0, 1, 2, 3])),
      source: fc.constantFrom('own', 'received', 'encoded'),
      length: fc.constantFrom(60, 60, 600, 5000, 90_000).chain(max => fc.integer({ min: 2, max })),
      isFragmented: fc.boolean(),
      idAt: fc.option(fc.nat()),
      next: fc.constantFrom('none', 'none', 'none', 'flush', 'flushOne', 'stall', 'drain'),
      sink: fc.nat(3),
    });
    const property = fc.property(fc.array(append, { maxLength: 40, size: 'max' }), appends => {
      const outbox = new Outbox(() => {});
      const { received, memory } = outbox;
      const sinks = [new Sink(), new Sink(), new Sink('whole'), new Sink('slices')];
      const expected = sinks.map((): Buffer[] => []);
      for (const [number, { to, source, length, isFragmented, idAt, next, sink }] of appends.entries()) {
        const start = source === 'own' ? 0 : (source === 'received' ? received : outbox).reserve(length);
        const end = start + length;
        const bytes = { own: Buffer.alloc(length), received: received.bytes, encoded: memory.encoded }[
          source
        ];
        bytes.fill(`${number} abcdefghij`, start, end);
        for (const at of to) {
          const own = Buffer.from(bytes.subarray(start, end));
          expected[at]!.push(own);
          outbox.append(sinks[at]!, bytes, start, end);
          if (idAt !== null) {
            own.writeUInt16BE(at * 257, idAt % (length - 1));
            outbox.patchId(sinks[at]!, length - (idAt % (length - 1)), at * 257);
          }
          for (let left = isFragmented ? 40 : 0; left > 0; left--) {
            outbox.append(sinks[at]!, slab, 0, slab.length);
            expected[at]!.push(slab);
          }
        }
        if (next === 'flush') outbox.flush();
        if (next === 'flushOne') outbox.flushOne(sinks[sink]!);
        if (next === 'stall' || next === 'drain') sinks[sink]!.drain(outbox, next === 'stall');
      }
      outbox.flush();
      for (const sink of sinks) sink.drain(outbox);
      while (sinks.some(({ backlog }) => backlog !== null)) outbox.flush();
      for (const [at, { taken }] of sinks.entries())
        expect(Buffer.concat(taken).equals(Buffer.concat(expected[at]!))).toBe(true);
      expect(sinks[3]!.given.every(({ length }) => length <= 16_000)).toBe(true);
    });
    await fc.assert(property, { numRuns: cases(30) });
  });
});
