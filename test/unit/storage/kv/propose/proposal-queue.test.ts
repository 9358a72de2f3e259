import { describe, expect, it, vi } from 'vitest';
import { BUFFERS } from '../../../../../src/common/base/buffer-pool.js';
import { ProposalQueue } from '../../../../../src/storage/kv/propose/proposal-queue.js';
import { OUTCOME } from '../../../../../src/storage/kv/replicated/commands.js';
import { EntryMemory } from '../../../../../src/storage/kv/replicated/entry-memory.js';
import { cases, SEED } from '../../../../support/seed.js';
import { localTarget } from '../../../../support/unit/storage/kv/propose/local-target.js';
import { Cluster, put } from '../../../../support/unit/storage/kv/replicated/cluster.js';

const RANGE = 5;
const REFUSE_AFTER_MS = 10_000;
const ROUNDS = 400;

/** One store's proposal queue, with a record of the results that it has reported. */
class Caller {
  constructor(cluster, index, session) {
    const { store, queues } = cluster.hosts[index];
    this.name = `s${session}`;
    this.given = 0;
    this.applied = [];
    this.outputs = [];
    this.timedOut = [];
    this.mustApply = false;
    this.cluster = cluster;
    const owner = {
      applied: (caller, callId, _command, output) => {
        this.applied.push(caller < 0 ? -callId : callId);
        if (output !== undefined) this.outputs.push(Buffer.from(output.raw(output.remaining)).toString());
      },
      timedOut: (_caller, callId) => {
        this.timedOut.push(callId);
        this.onTimedOut?.();
        return this.mustApply;
      },
    };
    this.queue = new ProposalQueue(
      session,
      localTarget(store, () => store.replica(RANGE)),
      owner,
      cluster.env.clock,
    );
    queues.push(this.queue);
    store.memory.holders.push(this.queue);
  }

  /** Submits `count` commands in one turn. */
  add(count = 1, canWait = false) {
    for (let i = 0; i < count; i++) {
      this.queue.begin(1, ++this.given).raw(put('log', `+${this.name}:${this.given} `));
      this.queue.end(canWait);
    }
    this.queue.flush();
  }
}

function connectQueues(host) {
  host.queues = [];
  host.onChanged = () => {
    for (const queue of host.queues) queue.changed();
  };
  host.onOutcome = reported => {
    const queue = host.queues.find(({ session }) => session === reported.session);
    queue?.outcome(reported.sequence, reported.outcome, reported.bytes, 0, reported.bytes.length);
    return queue !== undefined;
  };
}

function begin(stores = 3) {
  const cluster = new Cluster({ stores });
  for (const host of cluster.hosts) connectQueues(host);
  cluster.found(RANGE);
  return cluster;
}

function run(cluster, ms) {
  for (let passed = 0; passed < ms; passed += 50) {
    cluster.run(50);
    for (const { queues } of cluster.hosts)
      for (const queue of queues) {
        queue.tick();
        queue.flush();
      }
    cluster.settle();
  }
}

function logOf(cluster, index = 0) {
  const held = cluster.held(cluster.hosts[index]).find(entry => entry.startsWith('log='));
  return (held ?? 'log=').slice(4).trim().split(' ').filter(Boolean);
}

describe('the memory of an applied entry', () => {
  it.each([1, 3])('is reused in a range with %i replicas', stores => {
    const cluster = begin(stores);
    const caller = new Caller(cluster, 0, 1);
    run(cluster, 5000);
    BUFFERS.clear();
    const take = vi.spyOn(BUFFERS, 'take');
    for (let round = 0; round < 30; round++) {
      caller.add();
      run(cluster, 50);
    }
    expect(logOf(cluster, stores - 1)).toEqual(Array.from({ length: 30 }, (_, at) => `s1:${at + 1}`));
    const buffers = take.mock.results.map(({ value }) => value);
    take.mockRestore();
    expect(buffers.length).toBeGreaterThanOrEqual(30 * stores);
    expect(new Set(buffers).size).toBeLessThan(buffers.length / 4);
  });

  it('stays intact until its queue has the outcome', () => {
    const [send, memory] = [vi.fn(), new EntryMemory()];
    const target = { route: 'a', gathers: false, isCurrent: true, memory, send, probe() {} };
    const owner = { applied() {}, timedOut: () => false };
    const queue = new ProposalQueue(1, target, owner, { monotonicMs: () => 0 });
    memory.holders.push(queue);
    queue.begin(1, 1).text('command');
    queue.end();
    const isIntact = () => {
      memory.sweep([]);
      return send.mock.lastCall[0].commands.includes('command');
    };
    queue.cut();
    memory.sweep([]);
    queue.flush();
    expect(isIntact()).toBe(true);
    queue.outcome(1, OUTCOME.DONE_BEFORE, Buffer.of(), 0, 0);
    expect(isIntact()).toBe(false);
  });
});

describe('a proposal queue', () => {
  it.each(['before', 'after'])('makes a reader from %s a time-out wait for the resent command', when => {
    let nowMs = 0;
    const target = {
      route: '',
      gathers: false,
      isCurrent: true,
      memory: new EntryMemory(),
      send() {},
      probe() {},
    };
    const owner = { applied() {}, timedOut: () => false };
    const queue = new ProposalQueue(1, target, owner, { monotonicMs: () => nowMs });
    const read = vi.fn();
    const submit = () => {
      queue.begin(1, 1).u8(1);
      queue.end();
      queue.flush();
    };
    submit();
    nowMs = REFUSE_AFTER_MS;
    if (when === 'before') queue.whenDone(read, 1000);
    queue.tick();
    if (when === 'after') queue.whenDone(read, 1000);
    target.route = 'a';
    submit();
    nowMs += 500;
    queue.tick();
    expect(read).not.toHaveBeenCalled();
    queue.outcome(1, OUTCOME.DONE_BEFORE, Buffer.alloc(0), 0, 0);
    expect(read).toHaveBeenCalledOnce();
  });

  it('neither repeats nor refuses a batch while committed entries wait for a saturated disk', () => {
    let nowMs = 0;
    const target = {
      route: 'a',
      gathers: false,
      isCurrent: true,
      memory: new EntryMemory(),
      isThrottled: true,
      send: vi.fn(),
      probe: vi.fn(),
    };
    const owner = { applied: vi.fn(), timedOut: vi.fn() };
    const queue = new ProposalQueue(1, target, owner, { monotonicMs: () => nowMs });
    queue.begin(1, 1).u8(1);
    queue.end(false);
    queue.flush();
    for (; nowMs < 2 * REFUSE_AFTER_MS; nowMs += 100) queue.tick();
    expect([target.send.mock.calls.length, owner.timedOut.mock.calls.length]).toEqual([1, 0]);
    target.isThrottled = false;
    for (; nowMs < 3 * REFUSE_AFTER_MS; nowMs += 100) queue.tick();
    expect(target.send.mock.calls.length).toBeGreaterThan(1);
    expect(owner.timedOut).toHaveBeenCalled();
  });

  it('applies the commands of a turn in one entry, also from a follower', () => {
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

  it('defers deferrable commands to the next tick, unless there are many', () => {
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

  it('promptly proposes a batch again that arrived before its predecessor', () => {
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

  it('times commands out after ten seconds, and then stops proposing them', () => {
    const cluster = begin();
    const caller = new Caller(cluster, 0, 10);
    caller.add(1);
    cluster.settle();
    cluster.cut(0);
    caller.add(2);
    run(cluster, REFUSE_AFTER_MS - 2_000);
    expect(caller.timedOut).toEqual([]);
    run(cluster, 3_000);
    expect(caller.timedOut).toEqual([2, 3]);
    cluster.cuts.clear();
    run(cluster, 8_000);
    expect(caller.applied).toEqual([1]);
    caller.add(1);
    run(cluster, 1_000);
    expect(caller.applied).toEqual([1, 4]);
    expect(logOf(cluster)).toEqual(['s10:1', 's10:4']);
  });

  it('still applies a timed-out command if its owner requires that', () => {
    const cluster = begin();
    const caller = new Caller(cluster, 0, 10);
    caller.mustApply = true;
    cluster.cut(0);
    caller.add(2);
    run(cluster, REFUSE_AFTER_MS + 1_000);
    expect(caller.timedOut).toEqual([1, 2]);
    cluster.cuts.clear();
    run(cluster, 8_000);
    expect(caller.applied).toEqual([-1, -2]);
    expect(logOf(cluster)).toEqual(['s10:1', 's10:2']);
  });

  it('keeps timed-out commands ahead of those that their owner submits meanwhile', () => {
    const cluster = begin();
    const caller = new Caller(cluster, 0, 10);
    const submit = () => {
      caller.add();
      caller.queue.cut();
    };
    caller.mustApply = true;
    caller.onTimedOut = submit;
    cluster.cut(0);
    run(cluster, 5_000);
    for (let left = 3; left > 0; left--) submit();
    run(cluster, REFUSE_AFTER_MS + 1_000);
    expect(caller.timedOut).toEqual([1, 2, 3]);
    cluster.cuts.clear();
    run(cluster, 8_000);
    expect(logOf(cluster)).toEqual([1, 2, 3, 4, 5, 6].map(number => `s10:${number}`));
  });

  it('applies commands once and in order despite loss, duplication, partitions and crashes', {
    tags: 'long',
  }, () => {
    for (let seed = SEED; seed < SEED + cases(2); seed++) {
      const cluster = begin();
      let random = Math.imul(seed, 7919) >>> 0;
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
          connectQueues(cluster.hosts[index]);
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
      for (const { name, applied, given, timedOut } of all) {
        const own = log
          .filter(entry => entry.startsWith(`${name}:`))
          .map(entry => Number(entry.split(':')[1]));
        expect(own, `seed ${seed}, ${name}`).toEqual([...own].sort((a, b) => a - b));
        expect(new Set(own).size).toBe(own.length);
        const reported = applied.map(Math.abs);
        expect(own).toEqual(expect.arrayContaining(reported));
        // A caller that was never restarted gets a result or a time-out for every command.
        if (callers.some(caller => caller.name === name))
          expect(new Set([...reported, ...timedOut]).size, `seed ${seed}, ${name}`).toBe(given);
      }
    }
  });
});

it('a backlog times out only when its range stops working', () => {
  let nowMs = 0;
  const timedOut: number[] = [];
  const target = {
    route: 'leader',
    gathers: false,
    isCurrent: true,
    memory: new EntryMemory(),
    send: () => undefined,
    probe: () => undefined,
  };
  const owner = { applied: () => undefined, timedOut: (_, callId) => timedOut.push(callId) < 0 };
  const queue = new ProposalQueue(1, target, owner, { monotonicMs: () => nowMs });
  for (let callId = 1; callId <= 30; callId++) {
    queue.begin(1, callId).u8(0);
    queue.end();
    queue.flush();
  }
  for (let sequence = 1; sequence <= 28; sequence++) {
    nowMs += 500;
    queue.tick();
    queue.outcome(sequence, OUTCOME.FORGOTTEN, new Uint8Array(), 0, 0);
  }
  expect([nowMs > REFUSE_AFTER_MS, timedOut]).toEqual([true, []]);
  nowMs += REFUSE_AFTER_MS / 2;
  queue.tick();
  expect(timedOut).toEqual([29, 30]);
});

describe('a proposal queue with a slow range', () => {
  const BATCH_BYTES = 130 * 1024;

  /** The range applies one batch in each `tookMs` that the test grants it. */
  function slowRange() {
    let nowMs = 0;
    const sent: number[] = [];
    const send = ({ sequence }: { sequence: number }) => void sent.push(sequence);
    const target = {
      route: 'a',
      gathers: false,
      isCurrent: true,
      memory: new EntryMemory(),
      send,
      probe() {},
    };
    const queue = new ProposalQueue(
      1,
      target,
      { applied() {}, timedOut: () => false },
      { monotonicMs: () => nowMs },
    );
    let applied = 0;
    return {
      sent,
      queue,
      inFlight: () => Math.max(...sent) - applied,
      submit(batches: number) {
        for (let left = batches; left > 0; left--) {
          queue.begin(1, 1).raw(Buffer.alloc(BATCH_BYTES));
          queue.end();
        }
        queue.flush();
      },
      apply(batches: number, tookMs: number) {
        for (let left = batches; left > 0; left--) {
          nowMs += tookMs;
          queue.outcome(++applied, OUTCOME.DONE_BEFORE, new Uint8Array(), 0, 0);
          queue.flush();
        }
      },
      wait(ms: number) {
        nowMs += ms;
        queue.tick();
      },
    };
  }

  it('keeps only a moment of its work in flight, and all of it again once the range is fast', () => {
    const range = slowRange();
    range.submit(300);
    expect(range.inFlight()).toBe(3);
    range.apply(40, 1);
    expect(range.inFlight()).toBe(32);
    range.apply(80, 100);
    expect(range.inFlight()).toBeLessThanOrEqual(4);
    range.apply(80, 1);
    expect(range.inFlight()).toBe(32);
  });

  it('does not take the distance of a leader for overload', () => {
    const range = slowRange();
    range.submit(200);
    for (let round = 0; round < 5; round++) {
      const batches = range.inFlight();
      range.apply(1, 400);
      range.apply(batches - 1, 0);
    }
    expect(range.inFlight()).toBe(32);
  });

  it('keeps repeating the batches before one that is known to be applied', () => {
    const range = slowRange();
    range.submit(3);
    range.queue.outcome(3, OUTCOME.DONE_BEFORE, new Uint8Array(), 0, 0);
    range.wait(100);
    range.wait(2000);
    expect(range.sent).toEqual([1, 2, 3, 1, 2, 1, 2]);
  });

  it('repeats only its last batch after a silence, and all of them as soon as the answer shows a gap', () => {
    const range = slowRange();
    range.submit(3);
    range.wait(1000);
    expect(range.sent.splice(0)).toEqual([1, 2, 3, 3]);
    range.queue.outcome(3, OUTCOME.EARLY, new Uint8Array(), 0, 0);
    range.wait(0);
    expect(range.sent).toEqual([1, 2, 3]);
  });
});

it('a follower keeps the memory of its newest entries, which it may have to pass on as a leader', () => {
  const cluster = begin();
  const leader = cluster.hosts.indexOf(cluster.leaderOf(RANGE));
  const lagging = (leader + 1) % 3;
  const { queue } = new Caller(cluster, leader, 1);
  cluster.cut(lagging);
  queue.begin(1, 1).raw(put('log', 'x'.repeat(5000)));
  queue.end();
  run(cluster, 500);
  for (const { store } of cluster.hosts) store.sweep();
  cluster.cuts.clear();
  cluster.cut(leader);
  run(cluster, 5000);
  expect(logOf(cluster, lagging)).toEqual(['x'.repeat(5000)]);
});
