import { describe, expect, it } from 'vitest';
import { ReadBarrier } from '../../../../../src/storage/kv/propose/read-barrier.js';
import { Cluster } from '../../../../support/unit/storage/kv/replicated/cluster.js';

const RANGE = 5;
const TICK_MS = 100;

/** Three stores with a read barrier each, and at first without a range. */
class Place {
  readonly cluster = new Cluster();
  private readonly all = this.cluster.hosts.map(
    ({ store }) =>
      new ReadBarrier(
        store,
        () => (store.replica(RANGE) ? [...store.replicas] : undefined),
        this.cluster.env.clock,
      ),
  );
  readonly served: string[] = [];

  read(name: string, index: number, waitMs?: number): void {
    this.all[index]!.after(() => this.served.push(name), waitMs);
  }

  pass(ms: number): void {
    for (let passed = 0; passed < ms; passed += TICK_MS) {
      for (const reads of this.all) reads.tick();
      for (const reads of this.all) reads.flush();
      this.cluster.run(TICK_MS);
      for (const [index, { readable, refusedReads }] of this.cluster.hosts.entries()) {
        for (const context of readable.splice(0)) this.all[index]!.readable(RANGE, context);
        for (const { context } of refusedReads.splice(0)) this.all[index]!.refused(context);
      }
    }
  }

  get follower(): number {
    const leader = this.cluster.hosts.indexOf(this.cluster.leaderOf(RANGE)!);
    return (leader + 1) % this.cluster.hosts.length;
  }
}

describe('a read barrier', () => {
  it('holds each reader until its own time-out while there is no range', () => {
    const place = new Place();
    place.read('soon', 0);
    place.read('later', 0, 5_000);
    place.read('never', 0, Number.POSITIVE_INFINITY);
    place.pass(900);
    expect(place.served).toEqual([]);
    place.pass(300);
    expect(place.served).toEqual(['soon']);
    place.pass(4_000);
    expect(place.served).toEqual(['soon', 'later']);
    place.pass(600_000);
    expect(place.served).toEqual(['soon', 'later']);
    place.cluster.found(RANGE);
    place.pass(TICK_MS);
    expect(place.served).toEqual(['soon', 'later', 'never']);
  });

  it('repeats its request until the range has a leader', () => {
    const place = new Place();
    place.cluster.found(RANGE);
    const { follower } = place;
    place.read('follower', follower);
    place.pass(TICK_MS);
    expect(place.served).toEqual(['follower']);
    place.cluster.cut(follower);
    place.read('cut off', follower);
    place.read('patient', follower, Number.POSITIVE_INFINITY);
    place.pass(1_200);
    expect(place.served).toEqual(['follower', 'cut off']);
    place.pass(30_000);
    expect(place.served).toEqual(['follower', 'cut off']);
    place.cluster.cuts.clear();
    place.pass(5_000);
    expect(place.served).toEqual(['follower', 'cut off', 'patient']);
  });
});
