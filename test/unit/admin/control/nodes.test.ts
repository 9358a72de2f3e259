import { setImmediate as nextTurn } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { z } from 'zod';
import type { ClusterContext } from '../../../../src/admin/control/cluster.js';
import { NOTHING, Nodes, nodeRequest, type ServiceOptions } from '../../../../src/admin/control/nodes.js';
import { AssertionError } from '../../../../src/common/base/assert.js';
import { SEED } from '../../../support/seed.js';
import { Cluster, type Host } from '../../../support/unit/cluster/overlay/cluster.js';
import { World } from '../../../support/unit/cluster/rpc/world.js';
import { NO_LOG } from '../../../support/unit/storage/kv/store-harness.js';

const greeting = (handle: (name: string) => string | undefined | Promise<string>) => ({
  greet: nodeRequest({
    request: z.object({ name: z.string() }),
    response: z.string(),
    handle: ({ name }) => handle(name),
  }),
});

/** Nodes with real RPC, in virtual time. */
class RpcCluster {
  readonly world = new World(SEED);
  readonly all: Nodes[] = [];
  readonly lost: string[] = [];
  readonly errors: string[] = [];

  /** Adds a node. `declare` serves its questions before it joins. */
  add<T>(name: string, declare: (nodes: Nodes) => T): T {
    const { id, rpc } = this.world.addNode();
    const log = { ...NO_LOG, error: (_: object, message: string) => this.errors.push(`${name}: ${message}`) };
    const nodes = new Nodes({ id, name }, log);
    const declared = declare(nodes);
    this.all.push(nodes);
    nodes.join({
      self: nodes.self,
      rpc,
      hosts: () => this.all.map(({ self }) => self),
      lost: () => this.lost.map(name => ({ name })),
      own: () => undefined,
    } as unknown as ClusterContext);
    this.world.run(200);
    return declared;
  }

  greeter(
    name: string,
    handle: Parameters<typeof greeting>[0] = of => `${name} greets ${of}`,
    options?: ServiceOptions,
  ) {
    return this.add(name, nodes => nodes.serve('hello', greeting(handle), options).greet);
  }

  /** Lets virtual time pass until the promise has settled. */
  async until<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false;
    const settled = promise.finally(() => (isSettled = true));
    while (!isSettled) {
      this.world.run(20);
      await nextTurn();
    }
    return settled;
  }
}

const namesOf = (nodes: readonly { name: string }[]) => nodes.map(({ name }) => name);

describe('a question to all nodes', () => {
  it('is answered by a lone node as by a cluster of one', async () => {
    const nodes = new Nodes({ id: 7, name: 'a' }, NO_LOG);
    const { greet } = nodes.serve(
      'hello',
      greeting(name => `hello ${name}`),
    );
    expect(await greet.requestAll({ name: 'x' })).toEqual({
      responses: [{ id: 7, name: 'a', isSelf: true, value: 'hello x' }],
      silent: [],
      lost: [],
      missing: [],
    });
    expect(await greet.request(8, { name: 'x' })).toMatchObject({ kind: 'server-not-found' });
  });

  it('gets the answers in the order of the names, from the selected nodes only', async () => {
    const cluster = new RpcCluster();
    const [greet] = ['c', 'a', 'b'].map(name => cluster.greeter(name));
    const { responses } = await cluster.until(greet!.requestAll({ name: 'x' }));
    expect(responses.map(({ value, isSelf }) => [value, isSelf])).toEqual([
      ['a greets x', false],
      ['b greets x', false],
      ['c greets x', true],
    ]);
    const some = await cluster.until(greet!.requestAll({ name: 'x' }, { among: ({ name }) => name === 'b' }));
    expect([namesOf(some.responses), some.missing]).toEqual([['b'], []]);
  });

  it('calls every node silent that gives no usable answer', async () => {
    const cluster = new RpcCluster();
    const greet = cluster.greeter('asks');
    cluster.greeter('declines', () => undefined);
    cluster.greeter('fails', () => Promise.reject(new Error('a bug')));
    cluster.greeter('garbles', () => 7 as never);
    cluster.greeter('hangs', () => new Promise(() => undefined));
    cluster.add('lacks the question', nodes =>
      nodes.serve('hello', {
        other: nodeRequest({ request: NOTHING, response: z.number(), handle: () => 1 }),
      }),
    );
    cluster.add('lacks the service', () => undefined);
    const { responses, silent, missing } = await cluster.until(greet.requestAll({ name: 'x' }));
    expect(namesOf(responses)).toEqual(['asks']);
    expect(missing).toEqual([
      'declines',
      'fails',
      'garbles',
      'hangs',
      'lacks the question',
      'lacks the service',
    ]);
    expect(namesOf(silent)).toEqual(missing);
    expect(new Set(cluster.errors)).toEqual(new Set(['fails: a question could not be answered']));
  });

  it('names a lost node once, unless it has returned under its name', async () => {
    const cluster = new RpcCluster();
    const greet = cluster.greeter('b');
    cluster.greeter('c', () => undefined);
    cluster.lost.push('d', 'a', 'b', 'd');
    const { lost, missing } = await cluster.until(greet.requestAll({ name: 'x' }));
    expect({ lost, missing }).toEqual({ lost: ['a', 'd'], missing: ['a', 'c', 'd'] });
  });

  it('concerns only this node once it has left its cluster', async () => {
    const cluster = new RpcCluster();
    const [greet] = ['a', 'b'].map(name => cluster.greeter(name));
    cluster.lost.push('c');
    cluster.all[0]!.leftCluster();
    const { responses, missing } = await greet!.requestAll({ name: 'x' });
    expect([namesOf(responses), missing]).toEqual([['a'], []]);
  });
});

describe('a question to one node', () => {
  it('may have fields that the other release does not know, but none of a wrong type', async () => {
    const cluster = new RpcCluster();
    const greet = cluster.greeter('a');
    cluster.greeter('b');
    const ask = (request: object) => cluster.until(greet.request(2, request as never));
    expect(await ask({ name: 'x', language: 'en' })).toEqual({ kind: 'ok', value: 'b greets x' });
    expect((await ask({ name: 7 })).kind).not.toBe('ok');
  });

  it('goes to any node that answers, and never to one that only asks', async () => {
    const cluster = new RpcCluster();
    const greet = cluster.greeter('a', undefined, { isResponding: false });
    for (const name of ['b', 'c']) cluster.greeter(name);
    const results = await cluster.until(Promise.all([1, 2, 3, 4].map(() => greet.requestAny({ name: 'x' }))));
    const values = results.map(result => (result.kind === 'ok' ? result.value : result.kind));
    expect(new Set(values)).toEqual(new Set(['b greets x', 'c greets x']));
  });

  it('does not hide a violated invariant', async () => {
    const nodes = new Nodes({ id: 1, name: 'a' }, NO_LOG);
    const { greet } = nodes.serve(
      'hello',
      greeting(() => Promise.reject(new AssertionError('broken'))),
    );
    await expect(greet.request(1, { name: 'x' })).rejects.toThrow(AssertionError);
  });
});

describe('a channel', () => {
  /** Opens a channel of numbers on a host with a real overlay. `take` returns what it has heard since the last call. */
  function open(cluster: Cluster, host: Host) {
    const heard: unknown[] = [];
    const nodes = new Nodes(host, { ...NO_LOG, warn: (_: object, message: string) => heard.push(message) });
    const channel = nodes.channel({
      agent: 'numbers',
      member: 'counter',
      message: z.number(),
      onMessage: (from, number) => heard.push([from, number]),
      onJoined: other => heard.push(['joined', other]),
      onLeft: other => heard.push(['left', other]),
    });
    nodes.join({
      overlay: host.overlay,
      overlayUsed: () => cluster.flush(host),
    } as unknown as ClusterContext);
    cluster.flush(host);
    const take = () => {
      for (const output of host.outputs.splice(0)) nodes.onAgentOutput(output);
      return heard.splice(0);
    };
    return { id: host.id, host, nodes, channel, take };
  }

  function pair() {
    const cluster = new Cluster(SEED);
    const [a, b] = ['a', 'b'].map(name => open(cluster, cluster.start(name)));
    cluster.runFor(10_000);
    expect([a!.take(), b!.take()]).toEqual([[['joined', b!.id]], [['joined', a!.id]]]);
    return { cluster, a: a!, b: b! };
  }

  it('carries messages in order, and skips one that it cannot read', () => {
    const { cluster, a, b } = pair();
    for (const message of [1, 'two', 3]) expect(a.channel.tell(b.id, message as number)).toBe(true);
    expect(a.channel.tell(a.id + b.id, 4)).toBe(false);
    cluster.runFor(1_000);
    expect(b.take()).toEqual([[a.id, 1], "another node's message cannot be read", [a.id, 3]]);
  });

  it('tells both sides once that a node has left, and then sends nothing', () => {
    const { cluster, a, b } = pair();
    a.nodes.leftCluster();
    cluster.flush(a.host);
    cluster.runFor(10_000);
    expect([a.take(), b.take()]).toEqual([[['left', b.id]], [['left', a.id]]]);
    expect(a.channel.tell(b.id, 1)).toBe(false);
  });
});
