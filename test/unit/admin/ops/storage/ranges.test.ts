import { describe, expect, it } from 'vitest';
import {
  keyOf,
  keyWords,
  namedRange,
  namedStore,
  rangesReport,
  storesReport,
} from '../../../../../src/admin/ops/storage/ranges.js';
import {
  balancersText,
  listedText,
  rangesText,
  rulesText,
  storesText,
} from '../../../../../src/program/cli/tables/kv.js';
import { NOW_MS, pictureOf, type RangeSpec } from '../../../../support/unit/admin/ops/storage/stores.js';

const WHOLE: RangeSpec = { id: 40, stores: [1, 2, 3] };
const LOST = { alive: false };

function stateOf(range: RangeSpec, ...lost: number[]): unknown {
  const { ranges } = rangesReport(pictureOf(4, [range], Object.fromEntries(lost.map(id => [id, LOST]))));
  const [row] = ranges;
  return [row!.state, row!.leader?.name ?? null];
}

describe('ranges', () => {
  it('leave out those that only a lost store names, once newer ones hold all their keys', () => {
    const old = { id: 41, from: 'k', stores: [4], more: { epoch: 2 } };
    const viewOf = (...ranges: RangeSpec[]) => pictureOf(4, [...ranges, old], { 4: LOST });
    const idsWith = (...ranges: RangeSpec[]) => rangesReport(viewOf(...ranges)).ranges.map(({ id }) => id);
    const at = (epoch: number, spec: Partial<RangeSpec> = {}) => ({ ...WHOLE, ...spec, more: { epoch } });
    expect(idsWith(at(3))).toEqual(['14']);
    expect(namedRange(viewOf(at(3)), '15').kind).toBe('unknown');
    expect(idsWith(at(4, { to: 'p' }), at(4, { id: 42, from: 'p' }))).toEqual(['14', '16']);
    // The lost store may still have the only copy of some keys.
    expect(idsWith(at(2, { to: 'k' }))).toEqual(['14', '15']);
    expect(idsWith(at(4, { to: 'p' }))).toEqual(['14', '15']);
    expect(idsWith({ ...WHOLE, more: { epoch: 3, keySpaceId: 8 } })).toEqual(['14', '15']);
  });

  it('take their state from the state of their voters', () => {
    expect(stateOf(WHOLE)).toEqual(['well', 'apply-0@a']);
    expect(stateOf({ ...WHOLE, more: { changing: true } })).toEqual(['changing', 'apply-0@a']);
    expect(stateOf(WHOLE, 2)).toEqual(['degraded', 'apply-0@a']);
    expect(stateOf({ ...WHOLE, leader: 0 })).toEqual(['no-leader', null]);
    // Its leader has not heard yet that it is none.
    expect(stateOf(WHOLE, 2, 3)).toEqual(['no-quorum', 'apply-0@a']);
    expect(stateOf(WHOLE, 1, 2, 3)).toEqual(['no-quorum', null]);
    expect(stateOf({ ...WHOLE, learners: [4] }, 4)).toEqual(['well', 'apply-0@a']);
  });

  it('are listed once, in key order, with the status from their leader', () => {
    const ranges = rangesReport(
      pictureOf(3, [
        { id: 41, from: 'k', stores: [1, 2, 3], leader: 2 },
        { id: 40, to: 'k', stores: [1, 2, 3], leader: 3 },
      ]),
    ).ranges;
    expect(ranges.map(({ id, from, to, leader, service }) => [id, from, to, leader?.name, service])).toEqual([
      ['14', '', 'k', 'apply-0@c', 'map'],
      ['15', 'k', '', 'apply-0@b', 'map'],
    ]);
    expect(ranges[0]!.members.map(({ name, role }) => `${name} ${role}`)).toEqual([
      'apply-0@a voter',
      'apply-0@b voter',
      'apply-0@c voter',
    ]);
  });

  it('without a leader are listed with the newest status, preferably from a live store', () => {
    const picture = pictureOf(3, [{ ...WHOLE, leader: 0 }], { 3: LOST });
    const epochs = [2, 5, 9];
    const stores = picture.stores.map((account, at) => ({
      ...account,
      replicas: account.replicas.map(replica => ({ ...replica, epoch: epochs[at]! })),
    }));
    expect(rangesReport({ stores }).ranges.map(({ epoch }) => epoch)).toEqual([5]);
  });

  it('are shown in an aligned table', () => {
    const more = { 3: LOST, 1: {} };
    const picture = pictureOf(
      4,
      [
        { id: 40, to: 'orders/\u001b[31m', stores: [1, 2, 3], learners: [4] },
        { id: 41, from: 'orders/', stores: [3], more: { load: pictureLoad } },
      ],
      more,
    );
    const lines = rangesText(rangesReport(picture)).split('\n');
    expect(lines.slice(3)).toEqual([
      '2 ranges.',
      '1 cannot be read or written: "shoalmq cluster doctor" says why.',
    ]);
    const [columns] = lines;
    for (const [word, value] of Object.entries({ SERVICE: 'map', STATE: 'degraded', VOTERS: 'apply-0@a' }))
      expect(lines[1]!.slice(columns!.indexOf(word))).toMatch(new RegExp(`^${value}`));
    expect(lines[1]).toContain('apply-0@a apply-0@b apply-0@c(lost) +apply-0@d');
    expect(lines[2]).toMatch(/no quorum +- +apply-0@c\(lost\) +1 +3\.0 GiB +12\/s +1\.5\/s +- +-$/);
    // What a key holds must not steer a terminal.
    expect(lines.join('')).not.toContain('\u001b');
  });
});

const pictureLoad = {
  bytes: 3 * 1024 ** 3,
  writesPerSecond: 12,
  queriesPerSecond: 1.5,
  queryMicros: 0,
  fanOut: 0,
  sessions: 0,
  applyMicros: 0,
  splitKey: new Uint8Array(),
  epochSinceMs: 0,
};

describe('keys', () => {
  it('are shown as text if they are printable, and can be parsed back', () => {
    expect(keyWords(Buffer.from('m'))).toBe('');
    expect(keyWords(Buffer.from('morders/äß'))).toBe('orders/äß');
    expect(keyWords(Buffer.from('iacme\0\u0001ab'))).toBe('acme/0x016162');
    expect(keyWords(Uint8Array.of(0x6d, 0xff, 1))).toBe('0xff01');
    expect(keyWords(Buffer.from('m\u0007'))).toBe('0x07');
    expect(Buffer.from(keyOf(0x6d, 'orders/'))).toEqual(Buffer.from('morders/'));
    expect([...keyOf(0x6d, '0xff01')]).toEqual([0x6d, 0xff, 1]);
    expect(Buffer.from(keyOf(0x6d, '0xf'))).toEqual(Buffer.from('m0xf'));
  });
});

describe('stores', () => {
  const picture = pictureOf(3, [WHOLE, { id: 41, stores: [2] }], {
    2: { draining: true },
    3: { alive: false, sinceMs: NOW_MS - 7_200_000 },
  });

  it('report their replicas and leaders', () => {
    const { stores } = storesReport(picture, [1], NOW_MS);
    expect(
      stores.map(({ name, state, leads, replicas, isOwn }) => [name, state, leads, replicas, isOwn]),
    ).toEqual([
      ['apply-0@a', 'alive', 1, 1, true],
      ['apply-0@b', 'draining', 1, 2, false],
      ['apply-0@c', 'lost', 0, 1, false],
    ]);
    const text = storesText({ stores });
    expect(text).toMatch(/^\* {2}apply-0@a +1 +alive +60 s +map +1 +1 +2\.0 KiB +2 +- +-$/m);
    expect(text).toMatch(/3 stores, 1 lost; \* are those of the asked node\.$/);
  });

  it('and ranges are found by name or id', () => {
    expect(namedStore(picture, 'apply-0@b')).toMatchObject({ kind: 'found', value: { store: 2 } });
    expect(namedStore(picture, '3')).toMatchObject({ kind: 'found', value: { store: 3 } });
    expect(namedStore(picture, 'b')).toMatchObject({
      kind: 'unknown',
      why: expect.stringContaining('no store is called b'),
    });
    const twice = pictureOf(2, [], { 2: { name: 'apply-0@a', alive: false } });
    const ids = expect.stringContaining(
      '2 stores are called apply-0@a: name one by its id, 1 (alive), 2 (lost)',
    );
    expect(namedStore(twice, 'apply-0@a')).toMatchObject({ kind: 'unknown', why: ids });
    expect(namedRange(picture, '14')).toMatchObject({ kind: 'found', value: { range: 40, leads: true } });
    expect(namedRange(picture, 'zz')).toMatchObject({
      kind: 'unknown',
      why: expect.stringContaining('there is no range zz'),
    });
  });

  it('that have not reported yet get a message instead of a table', () => {
    expect(storesText({ stores: [] })).toContain('No store has reported yet');
    expect(rangesText({ ranges: [] })).toContain('No store has reported');
  });
});

describe('tables', () => {
  it('of balancers show which are stopped or backing off', () => {
    const row = { commands: 0, failures: 0, last: [], resting: [] };
    const text = balancersText({
      balancers: [
        { ...row, name: 'merge', running: false },
        {
          name: 'split',
          running: true,
          commands: 3,
          failures: 1,
          resting: ['apply-0@a'],
          last: [{ store: 'apply-0@a', command: '14: split', agoMs: 5000 }],
        },
      ],
      silent: ['apply-0@c'],
    });
    expect(text.split('\n').slice(1)).toEqual([
      'merge     stopped                                   0       0  -',
      'split     running, backing off at apply-0@a         3       1  14: split (apply-0@a, 5 s ago)',
      'Did not answer, and are not counted: apply-0@c.',
    ]);
  });

  it('of rules mark what was changed', () => {
    const text = rulesText({
      rules: [
        { name: 'voters', value: 5, initial: 3 },
        { name: 'learners', value: 0, initial: 0 },
      ],
    });
    expect(text).toMatch(/^\* {2}voters +5 +instead of 3 +voters of a range/m);
    expect(text).toMatch(/^ {3}learners +0 +learners of a range/m);
  });

  it('of keys show how to get the next page', () => {
    expect(listedText({ outcome: 'listed', entries: [], more: false })).toBe('No keys.');
    const entries = [{ key: 'a'.repeat(100), revision: 7, modifiedAtMs: 0, bytes: 3 }];
    const text = listedText({ outcome: 'listed', entries, more: true });
    expect(text).toContain(`${'a'.repeat(100)}      3         7  1970-01-01T00:00:00.000Z`);
    expect(text).toContain('There are more: --after "aaa');
  });
});
