import { describe, expect, it } from 'vitest';
import type { Finding } from '../../../../../src/admin/control/finding.js';
import { absentHolders } from '../../../../../src/admin/ops/storage/holes.js';
import { type KvDoctorInput, kvFindings } from '../../../../../src/admin/ops/storage/ranges-doctor.js';
import type { ClusterView } from '../../../../../src/storage/kv/balance/cluster-view.js';
import { DEFAULT_RULES } from '../../../../../src/storage/kv/balance/rules.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { NOW_MS, pictureOf, type RangeSpec } from '../../../../support/unit/admin/ops/storage/stores.js';

const WHOLE: RangeSpec = { id: 40, stores: [1, 2, 3] };
const LOST = { alive: false, sinceMs: NOW_MS - 120_000 };

function sessions(id: number, start: string, end: string): RangeSpec {
  return {
    ...WHOLE,
    id,
    more: { version: 6, boundary: { start: Buffer.from(start), end: Buffer.from(end) } },
  };
}

function examine(picture: ClusterView, more: Partial<KvDoctorInput> = {}): readonly Finding[] {
  return kvFindings({
    view: picture,
    rules: DEFAULT_RULES,
    stopped: [],
    bootstrapped: new Set<number>(),
    nowMs: NOW_MS,
    probes: [],
    ...more,
  });
}

/** The only one. */
function finding(picture: ClusterView, more?: Partial<KvDoctorInput>): Finding {
  const found = examine(picture, more);
  expect(found).toHaveLength(1);
  return found[0]!;
}

describe('the findings about the replicated storage', () => {
  it('are empty for a healthy cluster', () => {
    expect(examine(pictureOf(3, [WHOLE]))).toEqual([]);
  });

  it('mention a drained node', () => {
    const { severity, what, remedy } = finding(pictureOf(3, [WHOLE], { 2: { draining: true } }));
    expect(severity).toBe('note');
    expect(what).toMatch(/^b is drained/);
    expect(remedy).toContain('"shoalmq node undrain b"');
  });

  it('name the stores that must return when a majority is lost, and the cost of recovery', () => {
    const picture = pictureOf(3, [WHOLE], { 2: LOST, 3: LOST });
    const { severity, what, remedy } = finding(picture);
    expect(severity).toBe('wrong');
    expect(what).toBe(
      'Range 14 (all of map) can be neither read nor written: of its 3 voters only apply-0@a is alive; lost: apply-0@b, apply-0@c.',
    );
    expect(remedy).toMatch(/^Start the nodes of apply-0@b, apply-0@c again.* nothing is lost\./);
    expect(remedy).toContain(
      '"shoalmq kv recover 14 apply-0@a", which LOSES everything that apply-0@a does not have',
    );
  });

  it('offer a learner for recovery if no voter is left, and in place of one lost voter', () => {
    const range = { ...WHOLE, learners: [4] };
    const [stopped] = examine(pictureOf(4, [range], { 1: LOST, 2: LOST, 3: LOST }));
    expect(stopped!.remedy).toContain('"shoalmq kv recover 14 apply-0@d"');
    expect(finding(pictureOf(4, [range], { 3: LOST })).remedy).toContain('"shoalmq kv forget apply-0@c"');
  });

  it('offer a recovery if most voters run without a replica', () => {
    const empty = { replicas: [] };
    const { remedy } = finding(pictureOf(3, [{ ...WHOLE, leader: 0 }], { 1: empty, 2: empty }));
    expect(remedy).toContain('"shoalmq kv recover 14 apply-0@c"');
  });

  it('offer no lost store for recovery', () => {
    const { what, remedy } = finding(pictureOf(3, [WHOLE], { 1: LOST, 2: LOST, 3: LOST }));
    expect(what).toMatch(/^No running store has the keys of the map/);
    expect(remedy).toMatch(/^Start the nodes of apply-0@a, apply-0@b, apply-0@c again/);
    expect(remedy).not.toMatch(/recover|recreate/);
  });

  it('name the keys whose stores are all lost or forgotten, and the command that replaces them', () => {
    const lower = { ...sessions(40, 's', 'sacme\0zm'), stores: [4] };
    const taking = { 4: { services: [SERVICE.SESSIONS] } };
    const lost = pictureOf(
      4,
      [lower, sessions(41, 'sacme\0zm', 'sbig\0zf'), { ...sessions(42, 'sbig\0zf', 't'), stores: [4] }],
      { 1: LOST, 2: LOST, 3: LOST, ...taking },
    );
    const forgotten = { stores: lost.stores.filter(({ alive }) => alive) };
    for (const picture of [lost, forgotten]) {
      const [hole, ...others] = examine(picture).filter(({ severity }) => severity === 'wrong');
      expect(hole!.what).toContain(
        'the sessions of the tenant acme from m on, and of all tenants after acme and before big, and of the tenant big before f',
      );
      expect(hole!.remedy).toContain('"shoalmq kv recreate sessions apply-0@d"');
      expect(others).toEqual([]);
    }
  });

  it('say that a range of sessions without a majority stops only its own', () => {
    const ranges = [sessions(40, 's', 'sacme\0zm'), { ...sessions(41, 'sacme\0zm', 't'), stores: [3, 4, 5] }];
    const [{ what }] = examine(pictureOf(5, ranges, { 4: LOST, 5: LOST }));
    expect(what).toMatch(
      /^Range 15 \(sessions, from acme\/m to the last\) can be neither.* Only the sessions in it/,
    );
  });

  it('name the tenants that were split by hand, which hold the conversion back', () => {
    const ranges = [sessions(40, 's', 'sacme\0zm'), sessions(41, 'sacme\0zm', 'sb'), sessions(42, 'sb', 't')];
    const upgraded = { version: 7, services: [SERVICE.SESSIONS] };
    expect(finding(pictureOf(3, ranges, { 1: upgraded, 2: upgraded, 3: upgraded })).what).toMatch(
      /are not served .* merged: acme\.$/,
    );
  });

  it('report zones that do not protect a range', () => {
    const inZones = (...zones: string[]) =>
      pictureOf(zones.length, [WHOLE], Object.fromEntries(zones.map((zone, at) => [at + 1, { zone }])));
    expect(examine(inZones('x', 'y', 'z', 'x'))).toEqual([]);
    expect(finding(inZones('x', 'x', 'y', 'z')).what).toMatch(
      /^Zone x holds the majority of the voters of range 14/,
    );
    expect(finding(inZones('x', 'x', 'y')).what).toMatch(/^The nodes are in only two zones, x, y/);
    expect(finding(inZones('x', 'y', 'z', '')).what).toMatch(/name no zone.*: d\.$/);
  });

  it('count the stores of one node as one place for a voter', () => {
    const picture = pictureOf(3, [{ id: 40, stores: [1] }], { 2: { node: 1 }, 3: { node: 1 } });
    expect(finding(picture).what).toContain('as only one node takes them');
  });

  it('combine the ranges that have the same stores', () => {
    const ranges = [
      { ...WHOLE, to: 'k' },
      { ...WHOLE, id: 41, from: 'k' },
    ];
    expect(finding(pictureOf(3, ranges, { 2: LOST, 3: LOST })).what).toMatch(
      /^2 ranges of map \(14, 15\) can be/,
    );
    const one = { ...ranges[1]!, stores: [1] };
    const some = examine(pictureOf(3, [ranges[0]!, one], { 2: LOST, 3: LOST }), {
      rules: { ...DEFAULT_RULES, voters: 1 },
    });
    expect(some.map(({ what }) => what.split(' can')[0])).toEqual([
      'Range 14 (map, from the first key to k)',
    ]);
  });

  it('report a range that has a majority but no leader', () => {
    const { severity, what } = finding(pictureOf(3, [{ ...WHOLE, leader: 0 }]));
    expect([severity, what]).toEqual([
      'wrong',
      expect.stringMatching(
        /has no leader now, although a majority of the voters is alive: apply-0@a, apply-0@b, apply-0@c/,
      ),
    ]);
  });

  it('report two key spaces that both hold data, but not while one is empty', () => {
    const twin = { id: 41, stores: [3], more: { keySpaceId: 9 } };
    const first = { ...WHOLE, stores: [1, 2] };
    const rules = { ...DEFAULT_RULES, voters: 1 };
    const { severity, what, remedy } = finding(pictureOf(3, [first, twin]), { rules });
    expect(severity).toBe('wrong');
    expect(what).toMatch(
      /^map exists twice, and both hold data: one on apply-0@a, apply-0@b \(genesis 7\), one on apply-0@c \(genesis 9\)/,
    );
    expect(remedy).toMatch(/^Neither copy is deleted automatically/);
    const empty = { ...twin, more: { keySpaceId: 9, isEmpty: true } };
    expect(examine(pictureOf(3, [first, empty]), { rules })).toEqual([]);
    // Of parts that do not lie across each other.
    const parts = [
      { ...first, to: 'k' },
      { ...twin, from: 'k' },
    ];
    expect(examine(pictureOf(3, parts), { rules })).toEqual([]);
  });

  it('explain what happens to a lost store that is a member of ranges', () => {
    const alone = finding(pictureOf(3, [WHOLE], { 3: LOST }));
    expect(alone.what).toMatch(
      /^The store apply-0@c has been lost for 2 min, and one range counts it as a member/,
    );
    expect(alone.remedy).toMatch(/No other store is there to take its place: start another node/);
    const { remedy } = finding(pictureOf(4, [WHOLE], { 3: LOST }));
    expect(remedy).toMatch(
      /Another store takes its place 5 min after .* "shoalmq kv forget apply-0@c" does so now/,
    );
  });

  it('offer to forget a lost store that no range needs, and skip stores that take no ranges', () => {
    const { severity, remedy } = finding(pictureOf(4, [WHOLE], { 4: LOST }));
    expect([severity, remedy]).toEqual(['note', expect.stringContaining('"shoalmq kv forget apply-0@d"')]);
    // Stores that take no ranges come and go with their node.
    expect(examine(pictureOf(4, [WHOLE], { 4: { ...LOST, services: [] } }))).toEqual([]);
  });

  it('raise no alarm for a lost learner, unless it had the only second copy', () => {
    const ranges = [{ ...WHOLE, learners: [4] }];
    expect(finding(pictureOf(4, ranges, { 4: LOST })).severity).toBe('note');
    expect(examine(pictureOf(4, ranges, { 4: { ...LOST, draining: true, services: [] } }))).toEqual([]);
    const pair = examine(pictureOf(2, [{ id: 40, stores: [1], learners: [2] }], { 2: LOST }));
    expect(pair.map(({ severity }) => severity)).toContain('wrong');
  });

  it('say that a lost store of an older release holds the version back', () => {
    expect(finding(pictureOf(4, [WHOLE], { 4: { ...LOST, version: 1 } })).what).toContain(
      'the format upgrade waits',
    );
  });

  it('report members whose stores were forgotten', () => {
    const picture = pictureOf(3, [WHOLE]);
    const { what } = finding({ stores: picture.stores.slice(0, 2) });
    expect(what).toBe('One range counts unknown or forgotten stores as members: 3.');
  });

  it('explain the risk of too few stores', () => {
    const two = finding(pictureOf(2, [{ id: 40, stores: [1] }]));
    expect(two.severity).toBe('note');
    expect(two.what).toMatch(
      /^Ranges of map have one voter instead of 3, as only 2 nodes take them\. The data is on a single disk/,
    );
    expect(two.remedy).toMatch(/^Start one more node: .* "shoalmq kv rules set voters=1"/);
    const rules = { ...DEFAULT_RULES, voters: 5 };
    expect(finding(pictureOf(3, [WHOLE]), { rules }).what).toContain('They survive the loss of 1 of them');
    // On their way.
    expect(examine(pictureOf(3, [{ id: 40, stores: [1] }]))).toEqual([]);
  });

  it('report a service without ranges, and stopped balancers', () => {
    expect(finding(pictureOf(3, [])).what).toContain('No store has any range of map yet');
    const gone = finding(pictureOf(3, []), { bootstrapped: new Set([0x6d]) });
    expect(gone).toMatchObject({ severity: 'wrong', what: expect.stringContaining('No running store has') });
    expect(gone.remedy).toContain('"shoalmq kv recreate map apply-0@a"');
    const { what, remedy } = finding(pictureOf(3, [WHOLE]), { stopped: ['merge'] });
    expect([what, remedy]).toEqual([
      'The balancer merge was stopped by an operator.',
      expect.stringContaining('kv balancers start merge'),
    ]);
  });

  it('report a failed test write once', () => {
    const failed = { range: '14', why: 'a test write got no answer within 4 s', tookMs: 4000 };
    const { what, remedy } = finding(pictureOf(3, [WHOLE]), { probes: [failed] });
    expect(what).toBe('Range 14 (all of map) accepts no writes: a test write got no answer within 4 s.');
    expect(remedy).toContain('apply-0@a, which leads it');
    expect(finding(pictureOf(3, [{ ...WHOLE, leader: 0 }]), { probes: [failed] }).what).toContain(
      'no leader',
    );
    const slow = { range: '14', why: undefined, tookMs: 1500 };
    expect(finding(pictureOf(3, [WHOLE]), { probes: [slow] })).toMatchObject({
      severity: 'note',
      what: expect.stringContaining('took 1500 ms'),
    });
    expect(examine(pictureOf(3, [WHOLE]), { probes: [{ ...slow, tookMs: 20 }] })).toEqual([]);
  });
});

it('the nodes that are down count as holders of the sessions that no running node has', () => {
  const [lower, upper] = [sessions(40, 's', 'sm'), { ...sessions(41, 'sm', 't'), stores: [4] }];
  const holders = (view: ClusterView) => absentHolders(view, new Set([SERVICE.SESSIONS]));
  expect(holders(pictureOf(4, [lower, upper], { 3: LOST }))).toEqual([]);
  expect(holders(pictureOf(4, [lower, upper], { 4: LOST }))).toEqual(['d']);
  expect(holders(pictureOf(3, [lower]))).toEqual(['(unknown)']);
});
