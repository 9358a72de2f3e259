import { expect, it } from 'vitest';
import { TraceHub } from '../../../../../src/admin/ops/traces/trace-hub.js';
import type { TraceEvent, TraceFilter } from '../../../../../src/common/contract/trace.js';

const ALL = { seesAllTenants: true, packets: 'all' } as TraceFilter;

/** Three hubs with one thread each. Messages to a node in `deaf` are lost, and those from a node in `full` refused. */
class Nodes {
  nowMs = 0;
  hosts = ['a', 'b', 'c'].map((name, id) => ({ id, name }));
  readonly deaf = new Set<number>();
  readonly full = new Set<number>();
  readonly hubs = this.hosts.map(
    self =>
      new TraceHub({
        mayRead: () => true,
        clock: { clusterMs: () => this.nowMs, monotonicMs: () => this.nowMs },
        self,
        hosts: () => this.hosts,
        send: (to, message) => {
          if (!this.deaf.has(to) && !this.full.has(self.id)) this.hubs[to].onMessage(self.id, message);
          return !this.full.has(self.id);
        },
        threadCount: () => 1,
        setThreadTraces: traces => {
          for (const { id } of traces) this.hubs[self.id].onBatch({ id, events: [] });
        },
      }),
  );

  get running(): number[] {
    return this.hubs.map(hub => hub.threadTraces.length);
  }

  emit(at: number, count: number): void {
    const events = Array.from({ length: count }, () => ({ atMs: 0, kind: 'in', detail: 'event' }) as const);
    this.hubs[at].onBatch({ id: this.hubs[at].threadTraces[0].id, events });
  }

  advance(ms: number): void {
    this.nowMs += ms;
    for (const hub of this.hubs) hub.tick();
  }

  open(seconds = 10, filter = ALL, { signal } = new AbortController()) {
    return this.hubs[0].open(filter, seconds, signal);
  }
}

async function linesOf(events: AsyncIterable<TraceEvent> | string): Promise<string[]> {
  const lines: string[] = [];
  for await (const { node, detail } of events as AsyncIterable<TraceEvent>) lines.push(`${node}: ${detail}`);
  return lines;
}

it('names the nodes that take part, join and leave, and ends on time everywhere', async () => {
  const nodes = new Nodes();
  const late = nodes.hosts.pop()!;
  nodes.deaf.add(1);
  const events = nodes.open();
  nodes.advance(2_000);
  nodes.hosts = [nodes.hosts[0], late];
  nodes.advance(250);
  nodes.emit(2, 1);
  nodes.deaf.add(2);
  nodes.advance(8_000);
  expect(nodes.running).toEqual([0, 0, 0]);
  expect(await linesOf(events)).toEqual([
    'a: the trace runs on a',
    'a: node b does not take part: it did not answer, or runs an older release',
    'a: node b has left the cluster, and the trace with it',
    'a: the trace runs on c too',
    'c: event',
    'a: the trace has ended',
  ]);
});

it('stops on all nodes when the caller leaves, or the asked node does', () => {
  const nodes = new Nodes();
  const caller = new AbortController();
  nodes.open(10, ALL, caller);
  expect(nodes.running).toEqual([1, 1, 1]);
  caller.abort();
  expect(nodes.running).toEqual([0, 0, 0]);
  nodes.open();
  nodes.hosts.shift();
  nodes.advance(250);
  expect(nodes.running.slice(1)).toEqual([0, 0]);
});

it('counts the events that a congested link or a slow caller loses', async () => {
  const nodes = new Nodes();
  const events = nodes.open();
  nodes.full.add(1);
  nodes.emit(1, 40);
  nodes.full.clear();
  nodes.emit(1, 5_000);
  nodes.advance(10_000);
  const lines = await linesOf(events);
  expect(lines.filter(line => line !== 'b: event').sort()).toEqual([
    'a: 906 events were skipped, because the caller reads too slowly',
    'a: the trace has ended',
    'a: the trace runs on a, b, c',
    'b: 40 events were lost on a congested link',
  ]);
});

it("limits the number of traces, and lets no tenant take the operators' share", () => {
  const nodes = new Nodes();
  const opened = (count: number, filter: TraceFilter) =>
    Array.from({ length: count }, () => nodes.open(10, filter)).filter(one => typeof one !== 'string').length;
  const tenants = ['p', 'q', 'r', 's'].map(tenant => opened(9, { ...ALL, tenant, seesAllTenants: false }));
  expect([...tenants, opened(9, ALL)]).toEqual([4, 4, 4, 0, 4]);
});
