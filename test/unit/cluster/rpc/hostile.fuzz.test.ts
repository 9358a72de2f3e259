import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { RpcEndpoint, StreamSink } from '../../../../src/cluster/rpc/transport.js';
import { cases } from '../../../support/seed.js';
import { bank, handlers } from '../../../support/unit/cluster/rpc/bank.js';
import { World } from '../../../support/unit/cluster/rpc/world.js';

const CONTEXT = { deadlineMs: 1_000, tenant: '', server: 's1' };

function serving() {
  const world = new World(1);
  const node = world.addNode();
  const all = handlers({
    get: (_request, reply) => reply.done(1),
    pay: (_request, reply) => reply.done(null),
    talk: writer => ({ message: value => void writer.send(value) }),
    blob: writer => ({ message: value => void writer.send(value) }),
  });
  node.rpc.serve(bank, all, { id: 's1' });
  return { world, node };
}

const body = fc.oneof(
  fc.uint8Array({ maxLength: 40 }),
  fc.json({ maxDepth: 1 }).map(text => Buffer.from(text)),
);

const methods = ['get', 'pay', 'talk', 'blob', 'none', '__proto__'];

describe('whatever comes in', () => {
  it('a stream goes on or ends once, and the server serves on', async () => {
    const { world, node } = serving();
    await fc.assert(
      fc.property(fc.constantFrom(...methods), fc.array(body, { maxLength: 8 }), (method, bodies) => {
        let ends = 0;
        const sink: StreamSink<unknown> = {
          message: () => expect(ends).toBe(0),
          writable: () => expect(ends).toBe(0),
          ended: () => ends++,
          failed: () => ends++,
        };
        const stream = (node.rpc.endpoint as RpcEndpoint<unknown>).stream(`bank/${method}`, CONTEXT, sink);
        for (const each of bodies) stream.write(each);
        stream.end();
        world.run(1);
        stream.cancel();
        world.run(1);
        expect(ends).toBeLessThanOrEqual(1);
      }),
      { numRuns: cases(100) },
    );
    const answers: unknown[] = [];
    node.rpc.endpoint.unary('bank/get', Buffer.from('"x"'), CONTEXT, {
      done: answer => answers.push(String(answer)),
      failed: failure => answers.push(failure),
    });
    expect(answers).toEqual(['1']);
    // Nothing of all that is left: a drain has nobody to wait for.
    expect(node.rpc.entries().agenda).toBe(0);
  });

  it('a unary call is answered', async () => {
    const { world, node } = serving();
    await fc.assert(
      fc.property(fc.constantFrom(...methods), body, (method, bytes) => {
        const ends: string[] = [];
        node.rpc.endpoint.unary(`bank/${method}`, bytes, CONTEXT, {
          done: () => ends.push('done'),
          failed: ({ kind }) => ends.push(kind),
        });
        world.run(1);
        expect(ends).toHaveLength(1);
      }),
    );
  });
});
