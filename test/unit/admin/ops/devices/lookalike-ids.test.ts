/** Fixed ids that look like changing ones. Each has had one connection, and all share an address and a user. */
import { describe, expect, it } from 'vitest';
import { OUTCOME } from '../../../../../src/common/clients/device-record.js';
import { SLOW } from '../../../../support/e2e/tiers.js';
import { cases, randomFor } from '../../../../support/seed.js';
import { drawn, type Random, TAILS } from '../../../../support/unit/admin/ops/devices/id-tails.js';
import {
  DAY,
  Fleet,
  HOUR,
  MINUTE,
  SECOND,
  START_MS,
} from '../../../../support/unit/admin/ops/overdue/fleet.js';

/** Lets an id have one connection with some reports, and returns the id. */
function report(fleet: Fleet, id: string, fromMs: number, reports = 1, periodMs = SECOND): string {
  fleet.nowMs = Math.round(fromMs);
  const connection = fleet.connect(id);
  for (let count = 0; count < reports; count++) {
    if (count > 0) fleet.nowMs += periodMs;
    fleet.publish(connection);
  }
  fleet.nowMs += 300;
  fleet.end(connection, OUTCOME.DISCONNECTED);
  return id;
}

describe('generated fleets', () => {
  /** Plays a history, and returns its fixed ids. `draw` returns an id that looks like the changing ones. */
  type Scene = (fleet: Fleet, draw: () => string, random: Random) => string[];

  const times = <Item>(length: number, itemAt: (at: number) => Item) =>
    Array.from({ length }, (_, at) => itemAt(at));

  /** Lets a door send at random times for two days, and returns those times. */
  function swing(fleet: Fleet, draw: () => string, random: Random, count: number): number[] {
    let atMs = START_MS;
    return times(count, () => {
      atMs += 30 * SECOND - (Math.log(1 - random.fraction()) * 2 * DAY) / count;
      report(fleet, draw(), atMs);
      return atMs;
    });
  }

  const talkativeBesideDoor =
    (count: number): Scene =>
    (fleet, draw, random) => {
      const swings = swing(fleet, draw, random, count);
      return times(4, at => report(fleet, draw(), swings[10 * at + 5] + 5 * SECOND, 3 + random.below(3)));
    };

  const SCENES: Record<string, Scene> = {
    'a batch that is tried at an even pace': (fleet, draw, random) => {
      const reports = 1 + random.below(20);
      return times(8 + random.below(8), at => report(fleet, draw(), START_MS + at * MINUTE, reports));
    },
    'a large batch of MAC addresses at an even pace': (fleet, _, random) =>
      times(16 + random.below(50), at =>
        report(
          fleet,
          `plug-${drawn(random, 16, 1)}${2 * random.below(5)}${drawn(random, 16, 10)}`,
          START_MS + at * MINUTE,
        ),
      ),
    'visitors before, among and after the ids of a sleeper': (fleet, draw, random) => {
      times(80, at => (at < 40 || at >= 60) && report(fleet, draw(), START_MS + HOUR + at * MINUTE));
      const minutes = [-30, 5, 15, 25, 49, 120].map(minute => 60 + minute + random.fraction());
      return minutes.map(minute => report(fleet, draw(), START_MS + minute * MINUTE));
    },
    'visitors that are connected at the same time as a door': (fleet, draw, random) => {
      const swings = swing(fleet, draw, random, 100);
      return times(4, at => report(fleet, draw(), swings[10 * at + 5] - 200 + random.below(400)));
    },
    'visitors that say more than a door': talkativeBesideDoor(100),
    'visitors that say more than a door whose ids exceed the memory': talkativeBesideDoor(1_200),
    'a growing fleet, in which one is added just as another dies': (fleet, draw, random) => {
      const starts = times(6, at => START_MS + at * HOUR + random.below(20 * MINUTE));
      return [...starts, starts[3] + 30 * MINUTE].map(atMs => report(fleet, draw(), atMs, 30, MINUTE));
    },
    'a regular reporter that dies beside a sleeper': (fleet, draw) => {
      times(60, at => report(fleet, draw(), START_MS + at * MINUTE));
      return [report(fleet, draw(), START_MS + 30 * SECOND, 10, MINUTE)];
    },
    'a successor with another period': (fleet, draw) => [
      report(fleet, draw(), START_MS, 30, MINUTE),
      report(fleet, draw(), START_MS + 30 * MINUTE, 30, SECOND),
    ],
  };

  it.each(Object.keys(SCENES))('lose no dead device: %s', SLOW, async name => {
    for (let round = 0; round < cases(TAILS.length); round++) {
      const random = randomFor(`${name} ${round}`);
      const fleet = new Fleet(1, 2 ** 19);
      const fixed = SCENES[name](fleet, () => `plug-${TAILS[round % TAILS.length](random)}`, random);
      fleet.nowMs = START_MS + 4 * DAY;
      fleet.setRules({ '': HOUR });
      for (const view of ['gone', 'overdue'] as const) {
        const { items, counts } = await fleet.rank({ view, fold: true });
        const shown = items.flatMap(({ clientId, folded }) => (folded ? [] : clientId));
        expect(shown, `${view} in round ${round}`).toEqual(expect.arrayContaining(fixed));
        // Without a pace, a random number that lacks leading zeros is in doubt too.
        expect(items.length - fixed.length).toBeLessThanOrEqual(counts.changingIds / 4);
      }
    }
  });
});

describe('an id that begins just as a regular reporter ends', () => {
  it.each([
    ['plug-8f3a91c2', 'plug-04d7be65', 1],
    ['plug-3918273645', 'plug-48201937', 1],
    ['plug-kitchen2left', 'plug-bedroom2left', 2],
    ['plug-a4cf12', 'plug-07be93', 2],
    ['plug-a4cf128f3a91', 'plug-246f2804d7be', 2],
    ['plug-70312090', 'plug-70318457', 2],
  ])('makes %s and %s count as %i', async (first, second, devices) => {
    const fleet = new Fleet(1);
    report(fleet, first, START_MS, 30, MINUTE);
    report(fleet, second, START_MS + 30 * MINUTE, 30, MINUTE);
    fleet.nowMs += HOUR;
    expect((await fleet.rank()).total).toBe(devices);
  });

  it.each([true, false])('may come late only if the broker was down: %s', async wasDown => {
    const fleet = new Fleet(1);
    const { downtime } = fleet.nodes[0].records;
    report(fleet, 'plug-8f3a91c2', START_MS, 30, MINUTE);
    if (wasDown) downtime.add(fleet.nowMs, START_MS + HOUR);
    report(fleet, 'plug-04d7be65', START_MS + HOUR + MINUTE, 30, MINUTE);
    expect((await fleet.rank()).ids).toEqual(wasDown ? [] : ['plug-8f3a91c2']);
  });
});

it('counts and lists the ids that nothing tells from changing ones, and a rule keeps one apart', async () => {
  const fleet = new Fleet(1);
  const random = randomFor('a production line');
  const ids = Array.from({ length: 30 }, (_, at) =>
    report(fleet, `plug-${drawn(random, 16, 8)}`, START_MS + at * MINUTE),
  );
  fleet.nowMs += HOUR;
  for (const view of ['gone', 'overdue'] as const)
    expect(await fleet.rank({ view, fold: true })).toMatchObject({ total: 1, counts: { changingIds: 30 } });
  for (const fold of [true, false])
    expect((await fleet.rank({ view: 'changing-ids', fold })).ids).toEqual(ids.toReversed());
  fleet.setRules({ [ids[7]]: MINUTE });
  expect((await fleet.rank()).ids.sort()).toEqual([ids[7], ids[29]].sort());
});
