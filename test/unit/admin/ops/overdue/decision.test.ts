import { describe, expect, it } from 'vitest';
import { Rules } from '../../../../../src/admin/ops/devices/rules.js';
import { deviceKey } from '../../../../../src/common/clients/device-record.js';
import { rankingText } from '../../../../../src/program/cli/tables/devices.js';
import { cases, randomFor } from '../../../../support/seed.js';
import {
  DAY,
  Fleet,
  HOUR,
  MINUTE,
  SECOND,
  type SimulatedConnection,
} from '../../../../support/unit/admin/ops/overdue/fleet.js';

/** Lets connections publish each minute. */
function report(fleet: Fleet, minutes: number, ...connections: SimulatedConnection[]): void {
  for (let count = 0; count < minutes; count++) {
    fleet.nowMs += MINUTE;
    for (const connection of connections) fleet.publish(connection);
  }
}

describe('rules', () => {
  it('choose the longest prefix within the tenant', () => {
    const random = randomFor('prefixes');
    const text = (lengthMax: number) =>
      Array.from({ length: random.below(lengthMax + 1) }, () => 'abé'[random.below(3)]).join('');
    for (let round = 0; round < cases(200); round++) {
      const rules = new Rules(Array.from({ length: 12 }, () => ({ tenant: `t${text(1)}`, prefix: text(3) })));
      const client = { tenant: `t${text(1)}`, clientId: text(4) };
      const matching = rules.all.filter(
        one => one.tenant === client.tenant && client.clientId.startsWith(one.prefix),
      );
      expect(rules.of(deviceKey(client))).toBe(matching.sort((a, b) => b.prefix.length - a.prefix.length)[0]);
    }
  });

  it('apply to connected, absent and mute devices, the most overdue first, and not to exempt ones', async () => {
    const fleet = new Fleet(1);
    fleet.setRules({ '': HOUR, fast: MINUTE, 'fast-test': undefined });
    const exempt = fleet.connect('fast-test');
    fleet.connect('mute');
    report(fleet, 20, exempt);
    fleet.visit('absent');
    fleet.nowMs += HOUR;
    fleet.publish(fleet.connect('fast'));
    fleet.visit('punctual');
    fleet.nowMs += 5 * MINUTE;
    const ranking = await fleet.rank();
    expect(ranking).toMatchObject({
      ids: ['fast', 'mute', 'absent'],
      counts: { overdue: 3, overdueByEstimate: 0 },
    });
    expect(rankingText('overdue', ranking)).toMatch(/\nmute +connected .* never +60 min \(rule\)/);
    const history = await (await fleet.survey()).history({ tenant: 'default', clientId: 'fast-test' });
    expect(history).toMatchObject({ expected: undefined, exemptBy: 'fast-test' });
  });
});

describe('the estimate', () => {
  it('needs eight gaps, is labelled, and sends no event', async () => {
    const fleet = new Fleet(1);
    fleet.setRules({ other: MINUTE });
    const sensor = fleet.connect('sensor');
    report(fleet, 8, sensor);
    expect(await fleet.expected('sensor')).toBeUndefined();
    report(fleet, 1, sensor);
    fleet.end(sensor);
    fleet.nowMs += 151 * SECOND;
    expect(await fleet.expected('sensor')).toMatchObject({ source: 'estimate', periodSeconds: 150 });
    expect((await fleet.rank()).counts).toMatchObject({ overdue: 1, overdueByEstimate: 1 });
    expect(await fleet.check()).toEqual([]);
  });

  it.each<[string, (visit: number) => number]>([
    ['stays on one node', () => 0],
    ['visits the nodes in turn', visit => visit % 3],
    ['returns to its first node after a day', visit => (visit < 10 || visit > 155 ? 0 : 1)],
  ])('is the same for a device that %s', async (_, nodeOf) => {
    const fleet = new Fleet(3);
    for (let visit = 0; visit < 160; visit++, fleet.nowMs += 10 * MINUTE)
      fleet.visit('sleeper', nodeOf(visit));
    expect((await fleet.expected('sleeper')).periodSeconds).toBe(1_500);
  });

  it('forgets a long gap in the end', async () => {
    const fleet = new Fleet(1);
    const sensor = fleet.connect('sensor');
    report(fleet, 10, sensor);
    fleet.nowMs += HOUR;
    report(fleet, 60, sensor);
    expect((await fleet.expected('sensor')).periodSeconds).toBeGreaterThan(7_200);
    report(fleet, 3 * 24 * 60, sensor);
    expect((await fleet.expected('sensor')).periodSeconds).toBe(150);
  });
});

describe('downtime', () => {
  function stopFor(fleet: Fleet, ms: number): void {
    const { downtime } = fleet.nodes[0].records;
    downtime.noteDown(fleet.nowMs);
    downtime.noteUp((fleet.nowMs += ms));
  }

  it.each([
    ['a restart', 90 * SECOND, true],
    ['a day without a broker', DAY, true],
    ['a freeze that the connection survives', HOUR, false],
  ])('changes no estimate: %s', async (_, downMs, reconnects) => {
    const fleet = new Fleet(1);
    let sensor = fleet.connect('sensor');
    report(fleet, 20, sensor);
    if (reconnects) fleet.end(sensor);
    stopFor(fleet, downMs);
    if (reconnects) sensor = fleet.connect('sensor');
    report(fleet, 1, sensor);
    expect((await fleet.expected('sensor')).periodSeconds).toBe(150);
    // A later loss of records must not hide the outage.
    fleet.nodes[0].records.downtime.add(0, fleet.nowMs + 5 * SECOND);
    report(fleet, 2, sensor);
    expect((await fleet.expected('sensor')).periodSeconds).toBe(150);
  });

  it('lowers no estimate: a night with a restart, and the reports to another node during a long outage', async () => {
    const fleet = new Fleet(2);
    const printer = fleet.connect('printer', 1);
    report(fleet, 20, printer);
    fleet.nowMs += 6 * HOUR;
    stopFor(fleet, MINUTE);
    fleet.nowMs += 6 * HOUR;
    report(fleet, 1, printer);
    expect((await fleet.expected('printer')).periodSeconds).toBeGreaterThan(30 * 3_600);
    fleet.nodes[0].records.downtime.noteDown(fleet.nowMs);
    for (let visit = 0; visit < 12; visit++, fleet.nowMs += 4 * MINUTE) fleet.visit('sleeper', 1);
    expect((await fleet.expected('sleeper')).periodSeconds).toBe(600);
  });

  it('gives a device one period to return, unless it was overdue before', async () => {
    const fleet = new Fleet(2);
    fleet.setRules({ '': 10 * MINUTE });
    fleet.visit('long-dead');
    fleet.nowMs += HOUR;
    for (const id of ['healthy', 'dead']) fleet.visit(id);
    const { downtime } = fleet.nodes[1].records;
    downtime.noteDown(fleet.nowMs + MINUTE);
    downtime.noteUp((fleet.nowMs += HOUR));
    fleet.nowMs += 10 * MINUTE;
    expect(await fleet.rank()).toMatchObject({ ids: ['long-dead'], counts: { inGrace: 2 } });
    expect((await fleet.rank({ view: 'grace' })).ids).toEqual(['dead', 'healthy']);
    fleet.visit('healthy', 1);
    fleet.nowMs += SECOND;
    expect(await fleet.check()).toEqual(['dead overdue', 'long-dead overdue']);
  });

  it('includes a time in which the process stood still', async () => {
    const fleet = new Fleet(1);
    fleet.setRules({ '': MINUTE });
    const { downtime } = fleet.nodes[0].records;
    downtime.noteAlive(fleet.nowMs, SECOND);
    fleet.visit('sensor');
    downtime.noteAlive((fleet.nowMs += HOUR));
    expect(await fleet.expected('sensor')).toMatchObject({ status: 'grace', dueAtMs: fleet.nowMs + MINUTE });
    for (let count = 0; count < 61; count++) downtime.noteAlive((fleet.nowMs += SECOND));
    expect(await fleet.check()).toEqual(['sensor overdue']);
  });

  it('covers the records that a node has taken with it, also after a restart of the others', async () => {
    const fleet = new Fleet(1);
    fleet.setRules({ '': 2 * DAY });
    const { downtime } = fleet.nodes[0].records;
    fleet.visit('moved');
    downtime.noteMembers(new Set(['b']), (fleet.nowMs += 5 * DAY));
    downtime.restore(downtime.savedAt(fleet.nowMs), fleet.nowMs);
    downtime.noteUp(fleet.nowMs);
    for (const status of ['grace', 'grace', 'overdue']) {
      downtime.noteMembers(new Set(), (fleet.nowMs += 20 * HOUR));
      expect((await fleet.expected('moved')).status).toBe(status);
    }
  });

  it('makes a late device unknown while a node is silent, unless it has stayed on another node', async () => {
    const fleet = new Fleet(2);
    fleet.setRules({ '': MINUTE });
    for (const id of ['absent', 'arrived']) fleet.visit(id);
    fleet.publish(fleet.connect('hung'));
    fleet.nowMs += HOUR;
    fleet.visit('arrived', 1);
    fleet.connect('arrived');
    fleet.nodes[1].isSilent = true;
    expect(await fleet.rank()).toMatchObject({
      ids: ['hung', 'absent', 'arrived'],
      counts: { overdue: 1, possiblyOverdue: 2 },
    });
    expect(await fleet.check()).toEqual(['hung overdue']);
    fleet.nodes[1].isSilent = false;
    expect(await fleet.check()).toEqual(['absent overdue']);
  });
});

describe('events', () => {
  it('come once for each absence and return, and have the same id if they are repeated', async () => {
    const fleet = new Fleet(2);
    fleet.setRules({ '': MINUTE });
    const steps: [() => unknown, string[]][] = [
      [() => fleet.visit('lamp', 1), []],
      [() => (fleet.nowMs += HOUR), ['lamp overdue']],
      [() => (fleet.nodes[1].isSilent = true), []],
      [() => (fleet.nodes[1].isSilent = false), []],
      [() => fleet.end(fleet.connect('lamp')), []],
      [() => fleet.nodes[0].records.reported.clear(), ['lamp overdue']],
      [() => fleet.visit('lamp'), ['lamp returned']],
      [() => (fleet.nowMs += HOUR), ['lamp overdue']],
      [() => fleet.setRules({ '': DAY }), []],
    ];
    for (const [step, events] of steps) {
      step();
      expect(await fleet.check(), String(step)).toEqual(events);
    }
    const ids = fleet.events.map(({ id }) => id);
    expect(ids.map(id => ids.indexOf(id))).toEqual([0, 0, 2, 3]);
    expect(fleet.nodes[0].records.reported.sinceMs.size).toBe(0);
  });

  it('report the return of a device whose record was lost, until that record would have expired', async () => {
    const fleet = new Fleet(1);
    fleet.setRules({ '': MINUTE });
    const { open, records } = fleet.nodes[0];
    for (const id of ['repaired', 'retired']) fleet.publish(fleet.connect(id));
    fleet.nowMs += HOUR;
    expect(await fleet.check()).toHaveLength(2);
    open.clear();
    expect(await fleet.check()).toEqual([]);
    const repaired = fleet.connect('repaired');
    expect(await fleet.check()).toEqual([]);
    fleet.publish(repaired);
    expect(await fleet.check()).toEqual(['repaired returned']);
    fleet.nowMs += 14 * DAY;
    fleet.publish(repaired);
    expect([await fleet.check(), records.reported.sinceMs.size]).toEqual([[], 0]);
  });

  it('wait while the list of reported devices is full', async () => {
    const fleet = new Fleet(1, 1_000);
    fleet.setRules({ '': MINUTE });
    const connections = Array.from({ length: 20 }, (_, at) => fleet.connect(`lamp-${10 + at}`));
    fleet.nowMs += HOUR;
    expect(await fleet.check()).toHaveLength(13);
    for (const connection of connections.slice(0, 13)) fleet.publish(connection);
    expect(await fleet.check()).toHaveLength(13);
    expect(await fleet.check()).toHaveLength(7);
  });
});
