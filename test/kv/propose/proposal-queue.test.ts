import { describe, expect, it } from 'vitest';
import { ProposalQueue } from '../../../src/kv/propose/proposal-queue.js';
import { Cluster, put } from '../replicated/cluster.js';

const RANGE = 5;
const WITHHELD_MS = 10_000;
const ROUNDS = 400;

/** One store's lane, and what its owner was told. */
class Caller {
  constructor(cluster, index, session) {
    const { store, hear } = cluster.hosts[index];
    this.name = `s${session}`;
    this.given = 0;
    this.applied = [];
    this.outputs = [];
    this.late = [];
    this.isOwed = false;
    this.cluster = cluster;
    const owner = {
      applied: (asker, callId, _command, output) => {
        this.applied.push(asker < 0 ? -callId : callId);
        if (output !== undefined) this.outputs.push(Buffer.from(output.raw(output.remaining)).toString());
      },
      late: (_asker, callId) => {
        this.late.push(callId);
        return this.isOwed;
      },
    };
    this.lane = new ProposalQueue(session, store, () => store.replica(RANGE), owner, cluster.env.clock);
    hear.push(this.lane);
  }

  /** `count` commands, as those of one turn. */
  add(count = 1, canWait = false) {
    for (let i = 0; i < count; i++) {
      this.lane.begin(1, ++this.given).raw(put('log', `+${this.name}:${this.given} `));
      this.lane.end(canWait);
    }
    this.lane.flush();
  }
}

function hear(host) {
  host.hear = [];
  host.onChanged = () => {
    for (const lane of host.hear) lane.changed();
  };
  host.onOutcome = told => {
    const lane = host.hear.find(({ session }) => session === told.session);
    lane?.outcome(told.sequence, told.outcome, told.bytes, 0, told.bytes.length);
    return lane !== undefined;
  };
}

function begin(stores = 3) {
  const cluster = new Cluster({ stores });
  for (const host of cluster.hosts) hear(host);
  cluster.found(RANGE);
  return cluster;
}

function run(cluster, ms) {
  for (let passed = 0; passed < ms; passed += 50) {
    cluster.run(50);
    for (const { hear: lanes } of cluster.hosts)
      for (const lane of lanes) {
        lane.tick();
        lane.flush();
      }
    cluster.settle();
  }
}

function logOf(cluster, index = 0) {
  const held = cluster.held(cluster.hosts[index]).find(entry => entry.startsWith('log='));
  return (held ?? 'log=').slice(4).trim().split(' ').filter(Boolean);
}

describe('a lane', () => {
  it('has the commands of a turn done in one entry, also from a store that does not lead', () => {
    const cluster = begin();
    for (const index of [0, 1, 2]) {
      const caller = new Caller(cluster, index, 10 + index);
      const { appliedIndex } = cluster.hosts[index].store.replica(RANGE);
      caller.add(100);
      cluster.settle();
      expect(caller.applied).toEqual(Array.from({ length: 100 }, (_, i) => i + 1));
      expect(caller.outputs).toHaveLength(100);
      expect(caller.outputs[1]).toMatch(new RegExp(`s${10 + index}:1 $`));
      expect(cluster.hosts[index].store.replica(RANGE).appliedIndex).toBe(appliedIndex + 1);
    }
    expect(logOf(cluster, 0)).toEqual(logOf(cluster, 2));
  });

  it('lets what can wait be for the next tick, unless it is much', () => {
    const cluster = begin();
    const caller = new Caller(cluster, 1, 10);
    caller.add(1, true);
    cluster.settle();
    expect(caller.applied).toEqual([]);
    run(cluster, 50);
    expect(caller.applied).toEqual([1]);
    caller.add(100, true);
    cluster.settle();
    expect(caller.applied).toHaveLength(101);
  });

  it('proposes at once again what came before its predecessor', () => {
    const cluster = begin();
    const index = cluster.hosts.findIndex(({ store }) => !store.replica(RANGE).isLeader);
    const caller = new Caller(cluster, index, 10);
    let held;
    cluster.filter = (from, to, frame) => {
      if (from !== index || held === null) return true;
      if (held === undefined) held = { from, to, frame };
      else {
        cluster.queue.push({ from, to, frame }, held);
        held = null;
      }
      return false;
    };
    for (const _ of [1, 2]) {
      caller.add();
      cluster.settle();
    }
    expect(caller.applied).toEqual([1]);
    run(cluster, 100);
    expect(caller.applied).toEqual([1, 2]);
  });

  it('says after ten seconds that nobody takes them, and then does nothing of that any more', () => {
    const cluster = begin();
    const caller = new Caller(cluster, 0, 10);
    caller.add(1);
    cluster.settle();
    cluster.cut(0);
    caller.add(2);
    run(cluster, WITHHELD_MS - 2_000);
    expect(caller.late).toEqual([]);
    run(cluster, 3_000);
    expect(caller.late).toEqual([2, 3]);
    cluster.cuts.clear();
    run(cluster, 8_000);
    expect(caller.applied).toEqual([1]);
    caller.add(1);
    run(cluster, 1_000);
    expect(caller.applied).toEqual([1, 4]);
    expect(logOf(cluster)).toEqual(['s10:1', 's10:4']);
  });

  it('does what has to be done though it was refused', () => {
    const cluster = begin();
    const caller = new Caller(cluster, 0, 10);
    caller.isOwed = true;
    cluster.cut(0);
    caller.add(2);
    run(cluster, WITHHELD_MS + 1_000);
    expect(caller.late).toEqual([1, 2]);
    cluster.cuts.clear();
    run(cluster, 8_000);
    expect(caller.applied).toEqual([-1, -2]);
    expect(logOf(cluster)).toEqual(['s10:1', 's10:2']);
  });

  it('keeps order and does each once, whatever is lost, doubled, cut off or killed', () => {
    for (let seed = 1; seed <= 20; seed++) {
      const cluster = begin();
      let random = seed * 7919;
      const draw = max => {
        random = (Math.imul(random, 1664525) + 1013904223) >>> 0;
        return Math.floor((random / 2 ** 32) * max);
      };
      let loss = 0;
      cluster.filter = (from, to, frame) => {
        if (draw(100) < loss) return false;
        if (loss > 0 && draw(20) === 0) cluster.queue.push({ from, to, frame });
        return true;
      };
      let session = 10;
      const callers = [0, 1, 2].map(index => new Caller(cluster, index, ++session));
      const all = [...callers];
      for (let round = 0; round < ROUNDS; round++) {
        callers[draw(3)].add(1 + draw(3));
        if (draw(40) === 0) loss = draw(2) * 10;
        if (draw(60) === 0) cluster.cut(draw(3));
        if (draw(40) === 0) cluster.cuts.clear();
        if (draw(80) === 0) {
          const index = draw(3);
          cluster.restart(index);
          hear(cluster.hosts[index]);
          all.push((callers[index] = new Caller(cluster, index, ++session)));
        }
        if (draw(2) === 0) cluster.settle();
        else run(cluster, draw(8) * 50);
      }
      loss = 0;
      cluster.cuts.clear();
      run(cluster, 20_000);
      const log = logOf(cluster);
      expect(logOf(cluster, 1)).toEqual(log);
      for (const { name, applied, given, late } of all) {
        const own = log
          .filter(entry => entry.startsWith(`${name}:`))
          .map(entry => Number(entry.split(':')[1]));
        expect(own, `seed ${seed}, ${name}`).toEqual([...own].sort((a, b) => a - b));
        expect(new Set(own).size).toBe(own.length);
        const told = applied.map(Math.abs);
        expect(own).toEqual(expect.arrayContaining(told));
        // Who lives to the end hears of each.
        if (callers.some(caller => caller.name === name))
          expect(new Set([...told, ...late]).size, `seed ${seed}, ${name}`).toBe(given);
      }
    }
  });
});
