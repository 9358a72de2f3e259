import { beforeEach, describe, expect, it } from 'vitest';
import { ClassTable } from '../../../../src/broker/routes/classes.js';
import { Interest } from '../../../../src/broker/routes/interest.js';
import { Origin } from '../../../../src/broker/routes/origin.js';
import { RouteIndex } from '../../../../src/broker/routes/route-index.js';
import { Routes } from '../../../../src/broker/routes/routes.js';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { CounterBlock } from '../../../../src/common/base/metrics.js';
import { HOST_PEER, type HostList, MODULE } from '../../../../src/common/contract/hosts.js';
import { WANTS } from '../../../../src/common/contract/interest.js';
import {
  type HostRoute,
  type Route,
  readMatched,
  writeMatch,
  writeRouteChange,
} from '../../../../src/common/contract/routes.js';
import { KEYS, shardRoute, TENANT } from '../../../support/unit/broker/routes/route-calls.js';

const NO_LOG = { debug() {}, info() {}, warn() {}, error() {} };
const { LIVE, QUEUED, ONLINE, STORED } = WANTS;
const SEEN_FOR_GOOD_MS = 10_000;

let nowMs = 0;

/** The match thread of one node, with its routes; its mqtt threads apply changes at once, or when `clean` is called. */
class Machine {
  readonly index = new RouteIndex({ keys: KEYS, groupMembersMax: 1000, storePeers: [] }, null);
  readonly id: number;
  readonly origin: Origin;
  readonly routes: Routes;
  readonly interest: Interest;
  readonly others = new Map<number, Machine>();
  frames: { peer: number; bytes: Buffer }[] = [];
  isFull = false;
  /** Null: at once. */
  unclean: (() => void)[] | null = null;

  constructor(id: number, isSynced = true) {
    this.id = id;
    this.origin = new Origin(id);
    this.routes = new Routes(new ClassTable(KEYS), 1000, this.origin);
    const clock = { wallMs: () => 0, monotonicMs: () => nowMs };
    this.interest = new Interest({
      env: { clock, random: { u32: () => 1 }, log: NO_LOG },
      counters: new CounterBlock(),
      origin: this.origin,
      wire: {
        send: (peer, bytes, start, end) => {
          this.frames.push({ peer, bytes: Buffer.from(bytes.subarray(start, end)) });
          return true;
        },
        congested: () => this.isFull,
      },
      caches: {
        whenApplied: done => {
          if (this.unclean === null) done();
          else this.unclean.push(done);
        },
        onCurrent: () => undefined,
      },
      index: this.index.hosts,
      rangeIndex: { needsRanges: true, takeRange: () => undefined, endRanges: () => undefined },
    });
    if (isSynced) this.interest.onRoutesSynced();
  }

  /** `others` are known by their ids as numbers. */
  meet(...others: Machine[]): void {
    for (const other of others) this.others.set(HOST_PEER + other.id, other);
    const hosts = [...this.others.values()].map(({ id }) => ({
      number: id,
      id,
      name: `n${id}`,
      address: '',
      matchPort: 1,
      mqttPorts: [1],
      storePort: 1,
      modules: MODULE.MQTT,
      frameVersion: 1,
    }));
    const list: HostList = { kind: 'hosts', self: { id: this.id, name: `n${this.id}` }, newest: 9, hosts };
    this.interest.hosts(list);
  }

  private change(isAdding: boolean, routes: readonly Route[]): void {
    const writer = new ByteWriter();
    writeRouteChange(writer, TENANT, routes);
    this.routes.change(isAdding, new ByteReader(writer.copy()), new ByteWriter());
    this.interest.flush();
  }

  add = (...routes: Route[]) => this.change(true, routes);
  remove = (...routes: Route[]) => this.change(false, routes);

  match(topic: string): HostRoute[] {
    const [request, reply] = [new ByteWriter(), new ByteWriter()];
    writeMatch(request, TENANT, topic);
    while (this.index.hasGarbage) this.index.sweep();
    this.index.match(new ByteReader(request.copy()), reply);
    return [...readMatched(new ByteReader(reply.copy())).hosts];
  }

  hosts = (topic: string) => this.match(topic).map(({ host, wants }) => [host, wants]);
}

/** Brings all frames to where they go, until there are none. */
function carry(...machines: Machine[]): void {
  for (let hasMore = true; hasMore;) {
    hasMore = false;
    for (const from of machines) {
      for (const { peer, bytes } of from.frames.splice(0)) {
        const to = from.others.get(peer)!;
        if (!machines.includes(to)) continue;
        to.interest.onFrame(HOST_PEER + from.id, bytes, 0, bytes.length);
        hasMore = true;
      }
    }
  }
}

function pass(ms: number, ...machines: Machine[]): void {
  for (let left = ms; left > 0; left -= 250) {
    nowMs += 250;
    for (const { interest } of machines) interest.tick();
  }
}

let a: Machine;
let b: Machine;
beforeEach(() => {
  nowMs = 1000;
  a = new Machine(1);
  b = new Machine(2);
});

function join(): void {
  a.meet(b);
  b.meet(a);
  carry(a, b);
}

describe('filters of other nodes', () => {
  it('are known whether they were added before or after the nodes met', () => {
    a.add(shardRoute('early/+', 0), shardRoute('early/#', 1, { wants: ONLINE | STORED }));
    join();
    a.add(shardRoute('late', 0, { wants: LIVE | QUEUED }));
    carry(a, b);
    expect(b.hosts('early/x')).toEqual([[1, LIVE | ONLINE | STORED]]);
    expect(b.hosts('late')).toEqual([[1, LIVE | QUEUED]]);
    expect(b.hosts('other')).toEqual([]);
    expect(a.hosts('late')).toEqual([]);
  });

  it('exclude reserved topics, which stay on their node', () => {
    a.add(shardRoute('$SYS/#', 0));
    join();
    expect(b.hosts('$SYS/version')).toEqual([]);
    expect(b.hosts('$SYS/brokers/b/clients/c/connected')).toHaveLength(1);
  });

  it('are announced once for any number of sessions, and withdrawn 30 s after the last one', () => {
    join();
    a.add(shardRoute('t', 0), shardRoute('t', 1), shardRoute('t', 3));
    carry(a, b);
    const changes = b.index.table.changes.writer.reset();
    a.add(shardRoute('t', 2), shardRoute('t', 4));
    a.remove(
      shardRoute('t', 0),
      shardRoute('t', 1),
      shardRoute('t', 2),
      shardRoute('t', 3),
      shardRoute('t', 4),
    );
    for (let second = 0; second < 29; second++) a.origin.second();
    a.interest.flush();
    carry(a, b);
    expect(changes.length).toBe(0);
    expect(b.hosts('t')).toHaveLength(1);
    a.origin.second();
    a.interest.flush();
    carry(a, b);
    expect(b.hosts('t')).toEqual([]);
    expect(changes.length).toBeGreaterThan(0);
    expect(a.routes.size).toBe(0);
  });

  it('of thousands come in parts, while they change', { tags: 'long' }, () => {
    const names = Array.from({ length: 30_000 }, (_, i) => `device/${i}/command`);
    for (let at = 0; at < names.length; at += 1000)
      a.add(...names.slice(at, at + 1000).map(name => shardRoute(name, 0)));
    a.meet(b);
    b.meet(a);
    a.add(shardRoute('meanwhile', 0));
    a.remove(shardRoute(names[29_999]!, 0));
    carry(a, b);
    expect(b.interest.isOpen).toBe(true);
    for (const topic of [names[0]!, names[15_000]!, names[29_998]!, 'meanwhile'])
      expect(b.hosts(topic)).toEqual([[1, 1]]);
  });

  it('are resent to a replaced match thread, whose old set stays in use until the new one is complete', () => {
    b.add(shardRoute('old', 0));
    join();
    const successor = new Machine(2);
    a.others.set(HOST_PEER + 2, successor);
    a.interest.reset(HOST_PEER + 2);
    expect(a.hosts('old')).toHaveLength(1);
    successor.add(shardRoute('new', 0));
    a.add(shardRoute('t', 0));
    successor.meet(a);
    expect(successor.interest.isOpen).toBe(false);
    carry(a, successor);
    expect(successor.interest.isOpen).toBe(true);
    expect(successor.hosts('t')).toHaveLength(1);
    expect([a.hosts('old').length, a.hosts('new').length]).toEqual([0, 1]);
  });

  it('go with their node', () => {
    join();
    a.add(shardRoute('t', 0));
    carry(a, b);
    b.others.clear();
    b.meet();
    expect(b.hosts('t')).toEqual([]);
  });

  it('are resent as a whole when a congested link drains', () => {
    join();
    a.isFull = true;
    a.add(shardRoute('t', 0));
    carry(a, b);
    expect(b.hosts('t')).toEqual([]);
    a.isFull = false;
    a.interest.drained(HOST_PEER + 2);
    carry(a, b);
    expect(b.hosts('t')).toHaveLength(1);
  });
});

describe('a subscription', () => {
  function subscribe(name: string): { isInEffect: boolean } {
    const asked = { isInEffect: false };
    a.add(shardRoute(name, 0));
    a.interest.whenSeen(() => {
      asked.isInEffect = true;
    });
    return asked;
  }

  it('is in effect when all caches of the other node are clean', () => {
    join();
    b.unclean = [];
    const asked = subscribe('t');
    carry(a, b);
    expect(asked.isInEffect).toBe(false);
    for (const done of b.unclean.splice(0)) done();
    carry(a, b);
    expect(asked.isInEffect).toBe(true);
  });

  it('does not wait for a node that is silent for 1.5 s, and reports that node as lagging', () => {
    join();
    const asked = subscribe('t');
    pass(1500, a);
    expect(a.interest.laggards()).toEqual([{ host: 'n2', forMs: 1500, isWaitedFor: true }]);
    expect(asked.isInEffect).toBe(false);
    pass(500, a);
    expect(asked.isInEffect).toBe(true);
    expect(a.interest.overdue).toBe(0);
  });

  it('waits only 1.5 s for a silent match thread whose greeting came between the two notices of its start', () => {
    join();
    const successor = new Machine(2);
    a.others.set(HOST_PEER + 2, successor);
    // Each of the two links between the nodes reports the replacement.
    a.interest.reset(HOST_PEER + 2);
    successor.meet(a);
    carry(a, successor);
    a.interest.reset(HOST_PEER + 2);
    carry(a, successor);
    const asked = subscribe('t');
    pass(1500, a);
    expect(asked.isInEffect).toBe(false);
    pass(500, a);
    expect(asked.isInEffect).toBe(true);
  });

  it.each([
    ['confirms it', 0],
    ['holds its messages', 20],
  ])('waits for the mqtt threads of a replaced match thread that %s', (_, longFilters) => {
    join();
    const successor = new Machine(2, false);
    a.others.set(HOST_PEER + 2, successor);
    // A full link delays the further parts of a large set, and the successor cannot open without them.
    a.isFull = longFilters > 0;
    for (let n = 0; n < longFilters; n++) a.add(shardRoute(`${'x'.repeat(4000)}${n}/${'+/'.repeat(30)}#`, 0));
    a.interest.reset(HOST_PEER + 2);
    successor.meet(a);
    const asked = subscribe('t');
    carry(a, successor);
    expect(asked.isInEffect).toBe(false);
    successor.interest.onRoutesSynced();
    carry(a, successor);
    expect([successor.interest.isOpen, asked.isInEffect]).toEqual([!a.isFull, true]);
  });

  it('waits for nobody longer than 5 s', () => {
    join();
    b.unclean = [];
    const asked = subscribe('t');
    for (let i = 0; i < 19; i++) {
      pass(250, a, b);
      carry(a, b);
    }
    expect(asked.isInEffect).toBe(false);
    pass(250, a, b);
    expect(asked.isInEffect).toBe(true);
    expect(a.interest.overdue).toBe(1);
  });
});

describe('a thread that was stalled', () => {
  it('answers queries once the other nodes have sent what it missed', () => {
    join();
    expect(b.interest.isCurrent).toBe(true);
    nowMs += SEEN_FOR_GOOD_MS;
    expect(b.interest.isCurrent).toBe(false);
    carry(a, b);
    expect(b.interest.isCurrent).toBe(true);
  });

  it('does not wait for silent nodes', () => {
    join();
    nowMs += SEEN_FOR_GOOD_MS;
    pass(1500, b);
    expect(b.interest.isCurrent).toBe(false);
    pass(500, b);
    expect(b.interest.isCurrent).toBe(true);
  });
});

describe('a host that was declared dead', () => {
  it('asks again for a filter set whose beginning it has discarded', () => {
    join();
    const others = new Map(a.others);
    a.others.clear();
    a.meet();
    a.others.clear();
    a.meet(...others.values());
    carry(a, b);
    // It learns only now that the other node has opened a new link, so it discards the frames that already came over
    // it.
    b.interest.reset(HOST_PEER + a.id);
    carry(a, b);
    a.add(shardRoute('late', 0));
    carry(a, b);
    expect(b.hosts('late')).toEqual([]);
    for (let second = 0; second < 3; second++) {
      pass(1000, a, b);
      carry(a, b);
    }
    expect(b.hosts('late')).toHaveLength(1);
    a.add(shardRoute('later', 0));
    carry(a, b);
    expect(b.hosts('later')).toHaveLength(1);
    pass(1000, a, b);
    carry(a, b);
    expect(a.interest.laggards()).toEqual([]);
  });
});

describe('shared groups', () => {
  const member = (shard: number, members: number) => shardRoute('t', shard, { group: 'g', members });

  it('are announced with their weight: the first member and the last at once, many soon, others once a second', () => {
    join();
    const weights = () => b.match('t').map(({ group, weight, wants }) => [group, weight, wants]);
    a.add(member(0, 1));
    carry(a, b);
    expect(weights()).toEqual([['g', 1, 3]]);
    const say = (when: () => void) => {
      when();
      a.interest.flush();
      carry(a, b);
    };
    a.add(member(0, 3), member(1, 37));
    carry(a, b);
    expect(weights()).toEqual([['g', 1, 3]]);
    say(() => a.interest.tick());
    expect(weights()).toEqual([['g', 40, 3]]);
    a.add(member(1, 38));
    say(() => a.interest.tick());
    expect(weights()).toEqual([['g', 40, 3]]);
    say(() => a.origin.second());
    expect(weights()).toEqual([['g', 41, 3]]);
    a.remove(member(0, 3), member(1, 38));
    carry(a, b);
    expect(weights()).toEqual([]);
  });
});
