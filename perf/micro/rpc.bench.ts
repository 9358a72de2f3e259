/**
 * Calls within the process, and what stands between a call and its server. The goal for the in-process binding is a
 * million calls a second on one core; a run of "64 calls" is 64 of them.
 */
import Benchmark from 'benchmark';
import type { Agent, AgentMember, SharedMap } from '../../src/cluster/overlay/agent.js';
import { Rpc } from '../../src/cluster/rpc/rpc.js';
import { defineService, opaque, unary } from '../../src/cluster/rpc/service.js';
import { WeightedRoundRobin } from '../../src/cluster/rpc/weighted-round-robin.js';
import { mix32 } from '../../src/common/base/hash.js';

const BURST = 64;
const PAYLOAD = Buffer.alloc(100, 'x');

const echo = defineService('echo', {
  say: unary({ request: opaque, response: opaque, idempotent: true, balance: 'weighted-round-robin' }),
});

const clock = { monotonicMs: () => performance.now(), wallMs: () => Date.now() };
let state = 1;
const random = { u32: () => (state = mix32(state + 0x9e3779b9)) >>> 0 };
const silent = () => {};

/** A lone node, which sees only the services that it registers itself. */
class LonelyAgent implements Agent {
  readonly name = 'rpc.echo';
  rpc: Rpc | undefined = undefined;
  private readonly map_: SharedMap = {
    name: 'traffic',
    get: () => undefined,
    set: () => true,
    delete: silent,
    keys: () => new Map<string, never>().keys(),
    ownerOf: () => undefined,
  };

  register(name: string, metadata: Uint8Array): void {
    const member: AgentMember = { host: 1, name, metadata, hlc: 1 };
    this.rpc!.onAgentOutputs([{ kind: 'member-joined', agent: this.name, member }]);
  }

  deregister(): void {}
  members = () => [];
  hosts = () => [];
  unicast = () => 'no-such-member' as const;
  multicast = () => [];
  map = () => this.map_;
}

function lonelyRpc(soon: (run: () => void) => void): Rpc {
  const agent = new LonelyAgent();
  const rpc = new Rpc({
    self: 1,
    address: 'here:1',
    version: '1',
    env: { clock, random, log: { debug: silent, info: silent, warn: silent, error: silent } },
    transport: {
      open: () => {
        throw new Error('the benchmark stays within the process');
      },
    },
    overlay: { host: () => agent, unhost: silent },
    soon,
  });
  agent.rpc = rpc;
  rpc.serve(
    echo,
    {
      say: (request, reply) => reply.done(request),
    },
    { id: 's1' },
  );
  return rpc;
}

/** The turn ends when the benchmark says so. */
function addCalls(benchmarks: Benchmark.Suite): void {
  const turns: (() => void)[] = [];
  const client = lonelyRpc(run => turns.push(run)).client(echo);
  const endTurn = () => {
    for (let run = turns.pop(); run !== undefined; run = turns.pop()) run();
  };
  endTurn();
  let answers = 0;
  const count = () => {
    answers++;
  };
  const options = { tenant: 'acme' };
  benchmarks.add('in process: one call, one turn', () => {
    client.say.call(PAYLOAD, options, count);
    endTurn();
  });
  benchmarks.add(`in process: ${BURST} calls in a turn`, () => {
    for (let i = 0; i < BURST; i++) client.say.call(PAYLOAD, options, count);
    endTurn();
  });
  benchmarks.on('complete', () => {
    if (answers === 0) throw new Error('nothing was answered');
  });
}

function addPromises(benchmarks: Benchmark.Suite): void {
  const client = lonelyRpc(queueMicrotask).client(echo);
  benchmarks.add(`in process: ${BURST} calls by promise`, {
    defer: true,
    fn: async (deferred: { resolve(): void }) => {
      // Many bursts, since a deferred run costs the benchmark itself some microseconds.
      for (let burst = 0; burst < 16; burst++) {
        const asked: Promise<unknown>[] = [];
        for (let i = 0; i < BURST; i++) asked.push(client.say.request(PAYLOAD));
        await Promise.all(asked);
      }
      deferred.resolve();
    },
  });
}

function addBalance(benchmarks: Benchmark.Suite): void {
  for (const count of [3, 30, 300]) {
    const weights = Array.from({ length: count }, (_, at) => 1 + (at % 3));
    const roundRobin = new WeightedRoundRobin(weights, 0);
    benchmarks.add(`pick of ${count}: round robin`, () => roundRobin.pick());
  }
}

export function suite(): Benchmark.Suite {
  const benchmarks = new Benchmark.Suite('rpc');
  addCalls(benchmarks);
  addPromises(benchmarks);
  addBalance(benchmarks);
  return benchmarks;
}
