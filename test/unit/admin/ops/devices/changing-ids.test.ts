/** A wrong fold hides a dead device, and a missing one blames a healthy device. All devices here share an address and a user. */
import { describe, expect, it } from 'vitest';
import { ChangingIds } from '../../../../../src/admin/ops/devices/changing-ids.js';
import { stemOf, widened } from '../../../../../src/admin/ops/devices/id-shapes.js';
import { Rules } from '../../../../../src/admin/ops/devices/rules.js';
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
  type SimulatedConnection,
  START_MS,
} from '../../../../support/unit/admin/ops/overdue/fleet.js';

const hashOf = (turn: number) => ((turn * 2_654_435_761) % 2 ** 24).toString(16).padStart(6, '0');

/** Lets a device wake each minute with a new id. */
function wake(fleet: Fleet, stem: string, from: number, until: number): void {
  for (let turn = from; turn < until; turn++, fleet.nowMs += MINUTE) fleet.visit(stem + hashOf(turn));
}

describe('fixed ids', () => {
  it('stay overdue when a new device connects', async () => {
    const fleet = new Fleet(1);
    const rooms = [1, 2, 3, 4, 5].map(number => fleet.connect(`room-${number}`));
    for (let turn = 0; turn < 200; turn++, fleet.nowMs += SECOND) {
      if (turn === 20) for (const room of rooms.splice(0, 2)) fleet.end(room);
      for (const room of rooms) fleet.publish(room);
    }
    fleet.visit('room-test');
    expect((await fleet.rank({ fold: true })).ids).toEqual(['room-1', 'room-2']);
  });

  it.each<[string, (turn: number) => string, (turn: number) => number]>([
    ['numbers that are tried one after the other', turn => `meter-${turn}`, () => MINUTE],
    ['serial numbers', turn => `meter-${70_312_090 + turn}`, () => MINUTE],
    ['words', turn => `meter-ro${'bcdfg'[turn % 5]}a${'klmnprst'[turn >> 3]}e${turn % 8}`, () => MINUTE],
    [
      'MAC addresses in their first round',
      turn => `meter-${hashOf(turn)}`,
      turn => 1.5 ** (turn % 11) * 5_000,
    ],
  ])('are not folded: %s', async (_, idOf, pauseMs) => {
    const fleet = new Fleet(1);
    for (let turn = 0; turn < 40; fleet.nowMs += pauseMs(turn++)) fleet.visit(idOf(turn));
    expect((await fleet.rank({ view: 'gone', fold: true })).total).toBe(40);
  });

  it.each([SECOND, 2 * HOUR])(
    'are not folded if they have published only when they connected, %i ms apart, and are lost together',
    async pauseMs => {
      const fleet = new Fleet(1);
      const lamps = Array.from({ length: 40 }, (_, at) => {
        const lamp = fleet.connect(`lamp-${hashOf(at)}`);
        fleet.publish(lamp);
        fleet.nowMs += pauseMs;
        return lamp;
      });
      for (const lamp of lamps) fleet.end(lamp);
      wake(fleet, 'lamp-', 40, 41);
      expect((await fleet.rank({ view: 'gone', fold: true })).total).toBe(41);
    },
  );

  it('are not folded if others of their kind have returned', async () => {
    const fleet = new Fleet(1);
    wake(fleet, 'meter-', 0, 40);
    wake(fleet, 'meter-', 0, 20);
    expect((await fleet.rank({ view: 'gone', fold: true })).total).toBe(40);
  });

  it('are told from the random ids that they resemble, by a long life or by coming between them', async () => {
    const fleet = new Fleet(1);
    const lasting = fleet.connect('plug-a4cf12');
    wake(fleet, 'plug-', 0, 20);
    fleet.nowMs -= 30 * SECOND;
    fleet.visit('plug-b4cf13');
    fleet.nowMs += 30 * SECOND;
    wake(fleet, 'plug-', 20, 40);
    fleet.end(lasting, OUTCOME.DISCONNECTED);
    wake(fleet, 'plug-', 40, 60);
    const { ids } = await fleet.rank({ view: 'gone', fold: true });
    expect(ids.sort()).toEqual(['plug-a4cf12', 'plug-b4cf13', `plug-${hashOf(59)}`].sort());
  });
});

describe('a device with changing ids', () => {
  it('is judged as one by estimate, in each list and search, and on the page of each id', async () => {
    const fleet = new Fleet(1);
    wake(fleet, 'plug-', 0, 40);
    expect((await fleet.rank()).ids).toEqual([]);
    fleet.nowMs += HOUR;
    const whole = {
      folded: { ids: 40, prefix: 'plug-' },
      expected: { periodSeconds: 150, status: 'overdue' },
    };
    for (const prefix of ['', 'plu', `plug-${hashOf(3)[0]}`])
      expect(await fleet.rank({ tenant: 'default', prefix })).toMatchObject({
        items: [{ clientId: `plug-${hashOf(39)}`, ...whole }],
        counts: { overdue: 1 },
      });
    const survey = await fleet.survey();
    expect(await survey.foldOf({ tenant: 'default', clientId: `plug-${hashOf(3)}` })).toMatchObject(whole);
    expect((await fleet.rank({ view: 'gone' })).total).toBe(40);
    expect(await fleet.rank({ view: 'gone', fold: true })).toMatchObject({
      total: 1,
      counts: { recorded: 40 },
    });
  });

  it('causes one event for each absence and return under a rule, also if it connects without publishing', async () => {
    const fleet = new Fleet(1);
    fleet.setRules({ 'plug-': 150 * SECOND });
    const early = `plug-${hashOf(0)}`;
    const last = `plug-${hashOf(119)}`;
    const steps: [() => unknown, string[]][] = [
      [() => wake(fleet, 'plug-', 0, 3), [`${early} overdue`]],
      [() => wake(fleet, 'plug-', 3, 120), [`${early} returned`]],
      [() => (fleet.nowMs += HOUR), [`${last} overdue`]],
      [() => fleet.end(fleet.connect(`plug-${hashOf(120)}`)), []],
      [() => (fleet.nowMs += MINUTE), []],
      [() => wake(fleet, 'plug-', 121, 122), [`${last} returned`]],
    ];
    for (const [step, events] of steps) {
      step();
      expect(await fleet.check(), String(step)).toEqual(events);
    }
    expect(fleet.nodes[0].records.reported.sinceMs.size).toBe(0);
  });

  it('is told from its twin if both stay connected, so that the dead one is overdue', async () => {
    const fleet = new Fleet(1);
    const lamps = [0, 1].map(at => fleet.connect(`lamp-${hashOf(at)}`));
    for (let turn = 2; turn < 400; turn++, fleet.nowMs += 10 * SECOND) {
      if (turn === 295) fleet.end(lamps.pop());
      if (turn % 10 < lamps.length) {
        fleet.end(lamps[turn % 10]);
        lamps[turn % 10] = fleet.connect(`lamp-${hashOf(turn)}`);
      }
      for (const lamp of lamps) fleet.publish(lamp);
    }
    expect((await fleet.rank()).items).toMatchObject([
      { clientId: `lamp-${hashOf(291)}`, folded: { ids: 30 } },
    ]);
  });

  it('has an id that reads like a name only between two others', async () => {
    const fleet = new Fleet(1);
    const tails = Array.from({ length: 20 }, (_, turn) => `x${hashOf(turn)}9z`);
    for (const tail of ['workshop1', ...tails.with(10, 'kagimoxet'), 'basement2']) {
      fleet.visit(`plug-${tail}`);
      fleet.nowMs += MINUTE;
    }
    const { ids } = await fleet.rank({ view: 'gone', fold: true });
    expect(ids).toEqual(['plug-basement2', `plug-${tails[19]}`, 'plug-workshop1']);
  });

  it('is folded although each of its dead connections lingers until its keep-alive expires', async () => {
    const fleet = new Fleet(1);
    const open: SimulatedConnection[] = [];
    for (let turn = 0; turn < 22; turn++, fleet.nowMs += MINUTE) {
      if (turn < 20) fleet.publish((open[turn] = fleet.connect(`plug-${hashOf(turn)}`)));
      if (turn >= 2) fleet.end(open[turn - 2]);
    }
    expect((await fleet.rank({ view: 'gone', fold: true })).items).toMatchObject([{ folded: { ids: 20 } }]);
  });

  it('is folded after a day if it has no steady pace', async () => {
    const fleet = new Fleet(1);
    for (let turn = 0; fleet.nowMs < START_MS + 2 * DAY; fleet.nowMs += 1.5 ** (turn++ % 11) * MINUTE)
      fleet.visit(`door-${hashOf(turn)}`);
    expect((await fleet.rank({ view: 'gone', fold: true })).total).toBe(1);
  });

  it('is one sender among the loudest, and stays apart from other addresses', async () => {
    const fleet = new Fleet(1);
    for (let turn = 0; turn < 50; turn++, fleet.nowMs += SECOND)
      fleet.visit(`mosq-${hashOf(turn)}`, 0, `10.0.0.${turn < 30 ? 1 : 2}`);
    expect((await fleet.rank({ view: 'messages-in', fold: true })).items).toMatchObject([
      { folded: { ids: 30 }, traffic: { messagesIn: 27 } },
      { folded: { ids: 20 } },
    ]);
  });

  it('hides no fixed id of its shape if its ids exceed the memory of a ranking', async () => {
    const fleet = new Fleet(1, 2 ** 19);
    const fixed = ['plug-00cf12', 'plug-a4cf12', 'plug-ffcf12'];
    for (const [at, id] of fixed.entries()) {
      wake(fleet, 'plug-', at * 800, (at + 1) * 800);
      fleet.nowMs -= 30 * SECOND;
      fleet.visit(id);
      fleet.nowMs += 30 * SECOND;
    }
    wake(fleet, 'plug-', 2_400, 2_500);
    const { ids } = await fleet.rank({ view: 'gone', fold: true });
    expect(ids.sort()).toEqual([...fixed, `plug-${hashOf(2_499)}`].sort());
  });

  it('stays one device if its ids are timestamps that exceed the memory of a ranking', async () => {
    const fleet = new Fleet(1, 2 ** 19);
    for (let turn = 0; turn < 1_200; turn++, fleet.nowMs += MINUTE) fleet.visit(`plug-${fleet.nowMs}`);
    expect((await fleet.rank({ view: 'gone', fold: true })).items).toMatchObject([
      { folded: { ids: 1_200 } },
    ]);
  });

  it('stays one device if its ids exceed the memory of a ranking', async () => {
    const fleet = new Fleet(1, 2 ** 19);
    wake(fleet, 'plug-', 0, 2_500);
    expect(await fleet.rank({ view: 'gone', fold: true })).toMatchObject({
      items: [{ clientId: `plug-${hashOf(2_499)}`, folded: { ids: 2_500 }, expected: { status: 'folded' } }],
    });
  });
});

it.each([
  ['connected devices', OUTCOME.CONNECTED, 2 ** 26, 512],
  ['a node with little memory', OUTCOME.LOST, 2 ** 21, 2_048],
])('holds few ids of %s', (_, outcome, bytesMax, heldMax) => {
  let held = 5_000;
  const ids = new ChangingIds(bytesMax, new Rules([]), { device: () => held--, changingId: () => held-- });
  const summary = { outcome, atMs: 2, origin: '10.0.0.1', timeline: { connectedAtMs: 1 } };
  for (let at = 0; at < 5_000; at++) ids.add(`default\0sensor-${at}\0`, summary as never);
  expect(held).toBeLessThan(heldMax);
});

it('counts each stem against its memory, because fixed ids may have one each', () => {
  const visited: string[] = [];
  const visit = (key: string) => visited.push(key);
  const ids = new ChangingIds(2 ** 21, new Rules([]), { device: visit, changingId: visit });
  const summary = { outcome: OUTCOME.LOST, atMs: 2, timeline: { connectedAtMs: 1 } };
  ids.add('default\0lamp-1\0', { ...summary, origin: '10.0.0.1' } as never);
  for (let at = 1_000; at < 5_000; at++) ids.add(`default\0site-${at}-meter\0`, summary as never);
  expect(visited.includes('default\0lamp-1\0')).toBe(true);
});

it('finds the stem of an id, and of the beginning of one', () => {
  const ids = ['mqttjs_1f', 'site-17-lamp-8f3a', 'auto-0a1b2c3d-0000-4000-8000-0123456789ab', 'paho123'];
  expect(ids.map(stemOf)).toEqual(['mqttjs_', 'site-17-lamp-', 'auto-', '']);
  expect(['plug-8f', 'auto-0a1b2c3d-00', 'paho12', 'meter'].map(widened)).toEqual([
    'plug-',
    'auto-',
    'paho',
    'meter',
  ]);
});

describe('generated fleets', () => {
  const NAMES = ['kitchen', 'garage', 'test', 'basement', 'workshop1', 'LivingRoom', 'bed2', 'hall'];
  const PERIOD_MS_MAX = MINUTE;
  const RULE_MS = 3 * PERIOD_MS_MAX;
  const END_MS = START_MS + HOUR;

  interface Plan {
    readonly stem: string;
    readonly isChanging: boolean;
    readonly nextId: () => string;
    readonly fromMs: number;
    readonly deathMs: number;
    readonly periodMs: number;
    /** The number of reports in each connection. */
    readonly reports: number;
  }

  function planFleet(random: Random): Plan[] {
    const stems = ['plug-', 'room_', 'site/3/'];
    const timesOf = (fromMs: number, durationMsMin: number) => ({
      fromMs,
      deathMs: random.chance(0.5)
        ? fromMs + durationMsMin + random.below(20 * MINUTE)
        : Number.POSITIVE_INFINITY,
      periodMs: 15 * SECOND + random.below(PERIOD_MS_MAX - 15 * SECOND),
    });
    const changing = stems.slice(0, 1 + random.below(3)).map((stem): Plan => {
      const tail = TAILS[random.below(TAILS.length)];
      const lifetime = timesOf(START_MS + random.below(5 * MINUTE), 40 * MINUTE);
      return {
        stem,
        isChanging: true,
        nextId: () => stem + tail(random),
        reports: 1 + random.below(2),
        ...lifetime,
      };
    });
    const fixedIds = [...stems, ''].flatMap(stem => [
      ...NAMES.filter(() => random.chance(0.4)).map(name => stem + name),
      ...Array.from({ length: random.below(12) }, (_, at) => `${stem}${at + 1}`),
      ...Array.from({ length: random.below(12) }, () => `${stem}${drawn(random, 16, 12).toUpperCase()}`),
    ]);
    const fixed = fixedIds.map((id): Plan => {
      const lifetime = timesOf(START_MS + random.below(50 * MINUTE), random.chance(0.3) ? -20 * MINUTE : 0);
      return {
        stem: id,
        isChanging: false,
        nextId: () => id,
        reports: [1, 5, 999][random.below(3)],
        ...lifetime,
      };
    });
    return [...changing, ...fixed];
  }

  /** Lives until `END_MS`, and returns the ledger of the device. It reports at least once. */
  function live(fleet: Fleet, plan: Plan, random: Random) {
    const ledger = { ...plan, ids: new Set<string>(), reported: 0, lastMs: 0, isConnected: false };
    let connection: SimulatedConnection | undefined;
    const leave = () => {
      fleet.nowMs += random.below(900);
      if (connection) fleet.end(connection, random.chance(0.5) ? OUTCOME.LOST : OUTCOME.DISCONNECTED);
      connection = undefined;
    };
    for (
      let atMs = plan.fromMs;
      atMs < END_MS - SECOND;
      atMs += plan.periodMs * (0.97 + 0.06 * random.fraction())
    ) {
      ledger.lastMs = fleet.nowMs = Math.round(atMs);
      if (connection === undefined) {
        const id = plan.nextId();
        ledger.ids.add(id);
        connection = fleet.connect(id, random.below(fleet.nodes.length));
      }
      fleet.publish(connection);
      if (++ledger.reported % plan.reports === 0 || atMs >= plan.deathMs) leave();
      if (atMs >= plan.deathMs) break;
    }
    return { ...ledger, isConnected: connection !== undefined };
  }

  it('lose no dead device with a fixed id, and count a device with changing ids once', SLOW, async () => {
    for (let round = 0; round < cases(40); round++) {
      const random = randomFor(`fleet ${round}`);
      const fleet = new Fleet(1 + 2 * (round % 2));
      const ledgers = planFleet(random).map(plan => live(fleet, plan, random));
      fleet.nowMs = END_MS;
      const hasRule = random.chance(0.5);
      if (hasRule) fleet.setRules({ '': RULE_MS });
      const gone = await fleet.rank({ view: 'gone', fold: true });
      const overdue = await fleet.rank({ fold: true });
      const events = (await fleet.check()).map(event => event.split(' ')[0]);
      expect(events.sort()).toEqual(hasRule ? overdue.ids.toSorted() : []);
      for (const { stem, ids, isChanging, isConnected, lastMs, reported } of ledgers) {
        const rowsIn = ({ items }: typeof gone) => items.filter(({ clientId }) => ids.has(clientId));
        const what = `${stem} in round ${round}`;
        const folded = isChanging ? { ids: ids.size } : undefined;
        expect(rowsIn(gone), what).toMatchObject(isConnected ? [] : [{ folded }]);
        if (END_MS - lastMs > RULE_MS && (hasRule || reported > 8))
          expect(rowsIn(overdue), what).toMatchObject([{ folded }]);
        if (END_MS - lastMs < PERIOD_MS_MAX) expect(rowsIn(overdue), what).toEqual([]);
      }
    }
  });
});

it('too few changing ids stay overdue, and name the id that may have replaced them', async () => {
  const fleet = new Fleet(1);
  fleet.setRules({ '': 60 });
  const beside = fleet.connect(`gateway-${hashOf(7)}`);
  fleet.publish(beside);
  fleet.visit('gateway-cellar');
  fleet.visit(`gateway-${hashOf(8)}`, 0, '10.0.0.2');
  wake(fleet, 'gateway-', 1, 3);
  fleet.nowMs += HOUR;
  fleet.publish(fleet.connect(`gateway-${hashOf(3)}`));
  const { items, counts } = await fleet.rank({ fold: true });
  expect(counts).toMatchObject({ overdue: 5, possiblyReplaced: 2, overduePossiblyReplaced: 2 });
  expect(Object.fromEntries(items.map(one => [one.clientId, one.possiblyReplacedBy]))).toStrictEqual({
    [`gateway-${hashOf(1)}`]: `gateway-${hashOf(3)}`,
    [`gateway-${hashOf(2)}`]: `gateway-${hashOf(3)}`,
    [`gateway-${hashOf(7)}`]: undefined,
    [`gateway-${hashOf(8)}`]: undefined,
    'gateway-cellar': undefined,
  });
});

it('doubts the overdue ids of three devices that take turns behind one address', async () => {
  const fleet = new Fleet(1);
  fleet.setRules({ '': 30 });
  for (let turn = 0; turn < 330; turn++, fleet.nowMs += 2_000)
    if (turn < 200 || turn % 3 > 0) fleet.visit(`probe-${hashOf(turn)}`);
  const { overdue, overduePossiblyReplaced } = (await fleet.rank({ fold: true })).counts;
  expect(overdue).toBeGreaterThan(0);
  expect(overdue - overduePossiblyReplaced).toBeLessThanOrEqual(3);
});
