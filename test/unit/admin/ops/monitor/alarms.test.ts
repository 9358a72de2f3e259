import { expect, it } from 'vitest';
import { ALARM_NAMES, Alarms, type Readings } from '../../../../../src/admin/ops/monitor/alarms.js';
import { LOSS_REASONS } from '../../../../../src/admin/ops/monitor/drop-alarms.js';
import { alarmFields, alarmFindings } from '../../../../../src/admin/ops/monitor/merge.js';
import { ALARMS, METRICS } from '../../../../../src/common/base/metrics.js';

const MIB = 2 ** 20;
const GIB = 2 ** 30;
const DAY_MS = 86_400_000;
const WELL: Readings = {
  disk: undefined,
  memory: [],
  memoryPressure: 0,
  hasQuorum: true,
  queueDrops: 0,
  refusals: 0,
  nearlyFullLimits: [],
  drops: {},
  certificates: [],
  fileFaults: [],
};

function watch() {
  const time = { ms: 0 };
  const lines: string[] = [];
  const write = ({ alarm }, message) => lines.push(`${alarm}: ${message}`);
  const clock = { wallMs: () => time.ms, monotonicMs: () => time.ms };
  return { time, lines, alarms: new Alarms('a', { clock, log: { warn: write, info: write } } as never) };
}

const disk = (freeGib: number, totalGib: number, isFull = false) => ({
  disk: { dataDir: '/data', freeBytes: freeGib * GIB, totalBytes: totalGib * GIB, isFull },
});
const memory = (usedGib: number, thread?: string) => ({
  memory: [{ thread, usedBytes: usedGib * GIB, limitBytes: 10 * GIB }],
});
const certificate = (daysLeft: number, days: number, part = 'own') => ({
  certificates: [
    {
      key: 'k',
      file: 'f',
      part,
      name: 'CN=x',
      validFromMs: (daysLeft - days) * DAY_MS,
      validToMs: daysLeft * DAY_MS,
    },
  ],
});

const host = (state: object) => ({
  host: { stalledThreads: [], lacksDescriptors: false, droppedLogLines: 0, ...state },
});
const stalled = (isInDiskWait: boolean) =>
  host({ stalledThreads: [{ name: 'mqtt-1', seconds: 16, isInDiskWait }] });

it.each([
  [host({}), undefined],
  [stalled(false), 'The thread mqtt-1 has not responded for 16 s'],
  [stalled(true), 'a disk that does not respond'],
  [host({ lacksDescriptors: true }), 'run out of file descriptors'],
  [host({ droppedLogLines: 1 }), 'standard error is blocked'],
  [{ disk: { ...disk(6, 1_000).disk, isReadOnly: true } }, '/data has become read-only'],
  [disk(0.5, 10), 'The disk of /data has 512 MiB of 10240 MiB left.'],
  [disk(2, 10, true), 'so new messages are not stored'],
  [disk(2, 10), undefined],
  [{ disk: { ...disk(0.9, 10).disk, reservedBytes: 0.2 * GIB } }, undefined],
  [{ disk: { ...disk(0.7, 10).disk, reservedBytes: 0.2 * GIB } }, 'has 717 MiB of 10240 MiB left'],
  [disk(6, 1_000), undefined],
  [memory(9.5), 'The process uses 9728 MiB of at most 10240 MiB'],
  [memory(9.5, 'mqtt-0'), 'heap of thread mqtt-0'],
  [memory(8), undefined],
  [{ nearlyFullLimits: [{ name: 'limits.x', used: 85, max: 100 }] }, 'limits.x (85 % of 100)'],
  [{ drops: { retain_limit: 1 } }, 'Messages were not retained'],
  [{ hasQuorum: false }, 'has no majority'],
  [{ refusals: 738, connectionsFitting: 762 }, 'limit of open files allows 762'],
  [certificate(13, 90), 'expires in 13 days'],
  [certificate(-1, 90), 'has expired'],
  [certificate(13, 900, 'authority'), 'The certificate of the authority "CN=x" in f (k) expires in 13 days.'],
  [certificate(5, 30, 'list'), 'A revocation list in f (k) expires in 5 days.'],
  [certificate(Number.POSITIVE_INFINITY, 30, 'list'), undefined],
  [certificate(15, 365), undefined],
  [certificate(2, 6), undefined],
  [certificate(1, 6), 'expires within two days'],
])('the readings %j raise the alarm %j', (readings, what) => {
  const { alarms } = watch();
  alarms.update({ ...WELL, ...readings });
  expect(alarms.list.map(alarm => alarm.what)).toEqual(what ? [expect.stringContaining(what)] : []);
});

it('an alarm is logged once, keeps its first time, and ends a while after its cause', () => {
  const { alarms, time, lines } = watch();
  const at = (second: number, queueDrops: number) => {
    time.ms = second * 1_000;
    alarms.update({ ...WELL, queueDrops });
    return alarms.list.map(({ sinceMs }) => sinceMs);
  };
  expect([at(1, 0), at(2, 5), at(30, 6), at(89, 6), at(90, 6)]).toEqual([[], [2_000], [2_000], [2_000], []]);
  expect(lines).toEqual(['full-queues: an alarm is raised', 'full-queues: an alarm is cleared']);
});

it('the alarm of full queues names the latest sessions, and the settings that would help them', () => {
  const { alarms } = watch();
  for (const clientId of ['a', 'b', 'c', 'd', 'c'])
    alarms.noteFullQueue({ tenant: 't', clientId, remedy: 'raise x' });
  alarms.update({ ...WELL, queueDrops: 1 });
  const [{ what, remedy }] = alarms.list;
  expect(what.match(/"\w"/g)).toEqual(['"c"', '"d"', '"b"']);
  expect(remedy).toMatch(/read faster, or raise x\.$/);
});

it('the metric has a label for each alarm', () => {
  expect(METRICS.find(({ base }) => base === ALARMS)!.labels[0]!.values).toEqual(ALARM_NAMES);
});

it('names the measures against memory pressure, and logs each higher level once', () => {
  const { alarms, lines } = watch();
  for (const memoryPressure of [0, 1, 2, 3, 2, 3, 2]) alarms.update({ ...WELL, memoryPressure });
  expect(lines).toEqual(['memory: an alarm is raised', 'memory: an alarm has become more severe']);
  expect(alarms.list[0]!.what).toContain('reads no stored messages ahead and slows down publishers.');
});

it('names a crowded control group, its limit and the share of the node', () => {
  const whatAt = (usedGib: number, hardLimitGib: number, memoryPressure = 0) => {
    const { alarms } = watch();
    const sizes = { limitBytes: 10 * GIB, usedBytes: usedGib * GIB, socketBytes: 0 };
    const group = { ...sizes, directory: '/apps.slice', hardLimitBytes: hardLimitGib * GIB };
    alarms.update({ ...WELL, memoryPressure, sharedMemory: { ...sizes, usedBytes: GIB, group } });
    return alarms.list[0]?.what;
  };
  expect(whatAt(8, 10)).toBeUndefined();
  expect(whatAt(9.5, 10)).toBe(
    'The control group /apps.slice has a limit of 10240 MiB, at which the kernel kills a process. This node uses 1024 MiB of it, and other processes and shared memory use 8704 MiB.',
  );
  expect(whatAt(9.5, 20)).toContain('the kernel slows down its processes');
  expect(whatAt(8, 10, 2)).toMatch(/slows down publishers\. The control group/);
});

it('logs each further limit once, and clears the alarm of drops after a minute without one', () => {
  const { alarms, lines, time } = watch();
  const full = (names: string) => [...names].map(name => ({ name, used: 1, max: 1 }));
  for (const names of ['a', 'ab', 'a', 'ab']) alarms.update({ ...WELL, nearlyFullLimits: full(names) });
  expect(lines.splice(0)).toEqual(['limits: an alarm is raised', 'limits: an alarm has a further cause']);
  for (time.ms of [0, 59_000, 60_000]) alarms.update({ ...WELL, drops: { queue_quota: 3 } });
  expect(lines).toEqual([
    'limit-drops: an alarm is raised',
    'limits: an alarm is cleared',
    'limit-drops: an alarm is cleared',
  ]);
});

it('the alarm for memory names the full accounts beside the pressure', () => {
  const { alarms } = watch();
  alarms.update({ ...WELL, fullAccounts: ['sinks'] });
  expect(alarms.list).toMatchObject([
    { name: 'memory', what: expect.stringMatching(/^The memory for .* sinks is full/) },
  ]);
  alarms.update({ ...WELL, fullAccounts: ['conflation'], memoryPressure: 2 });
  expect(alarms.list[0]!.what).toMatch(/slows down publishers\. The memory for conflated messages/);
});

it('sockets that are closed for lack of memory are not blamed on a limit of connections', () => {
  const { alarms } = watch();
  const names = (refusals: number, memoryPressure: number) => {
    alarms.update({ ...WELL, refusals, memoryPressure, connectionsFitting: 762 });
    return alarms.list.map(({ name }) => name);
  };
  expect([names(5, 4), names(6, 0)]).toEqual([['memory'], ['memory']]);
  expect(names(7, 0)).toContain('connections');
});

it.each(LOSS_REASONS.filter(reason => reason !== 'store_behind'))(
  'a drop for %s is a note for a minute, with its client once that is known',
  reason => {
    const { time, alarms } = watch();
    const findings = () => {
      alarms.update({ ...WELL, drops: { [reason]: 1 } });
      return alarmFindings({ responses: [{ value: alarmFields(alarms.list) }], missing: [] } as never);
    };
    expect(findings()).toMatchObject([{ severity: 'note', remedy: expect.stringMatching(/\w/) }]);
    alarms.noteLoss({ reason, tenant: 'acme', clientId: 'lamp' });
    time.ms = 59_000;
    expect(findings()[0]!.what).toContain('"lamp" of the tenant acme');
    time.ms = 60_000;
    expect(findings()).toEqual([]);
  },
);

it.each([
  ['store_unavailable', 'store_behind'],
  ['store_behind', 'store_unavailable'],
] as const)('the alarm for %s does not blame %s, which has the same counter', (reason, other) => {
  const { alarms } = watch();
  alarms.noteLoss({ reason, tenant: 'acme', clientId: 'lamp' });
  alarms.update({ ...WELL, drops: { store_unavailable: 1, store_behind: 1 } });
  expect(alarms.list[0].what).toContain(reason);
  expect(alarms.list[0].what).not.toContain(other);
});

it('the alarm for drops is hidden from older nodes, which would take it for a fault', () => {
  const { alarms } = watch();
  alarms.update({ ...WELL, drops: { slow_consumer: 1 } });
  expect(alarmFields(alarms.list)).toMatchObject({
    alarms: [],
    mildAlarms: [{ name: 'drops' }],
  });
});

/** Returns a node with a limit of 512 MiB that takes 150 MiB when it is empty. */
function fleetNode() {
  const { time, alarms } = watch();
  const at = (second: number, connections: number, clientBytes: number, otherMib = 0) => {
    time.ms = second * 1_000;
    const usedBytes = (150 + otherMib) * MIB + connections * clientBytes;
    alarms.update({ ...WELL, fleet: { connections, usedBytes, limitBytes: 512 * MIB } });
    return alarms.list[0];
  };
  at(0, 0, 0);
  return { alarms, at };
}

it.each([
  [4_000, 55_000, 57_000, 40_000],
  [33_000, 10_500, 10_700, 7_600],
])('clients of %i bytes fit up to %i, and at %i the alarm names %i', (bytes, most, tooMany, fitting) => {
  const { at } = fleetNode();
  expect(at(1, most, bytes)).toBeUndefined();
  expect(at(2, tooMany, bytes)).toMatchObject({
    name: 'fleet',
    what: expect.stringMatching(new RegExp(`its ${tooMany} clients .* 5\\d\\d MiB .* limit is 512 MiB`)),
    remedy: expect.stringContaining(`limits.connectionsMax to ${fitting} `),
  });
  expect(at(62, fitting, bytes)).toBeUndefined();
});

it('a burst of messages is not taken for the cost of a fleet, but lasting growth is', () => {
  const { at } = fleetNode();
  const alarms = [at(1, 40_000, 4_000), at(2, 40_000, 4_000, 150), at(300, 40_000, 4_000, 150)];
  expect([...alarms, at(301, 40_000, 4_000, 150)?.name]).toEqual([undefined, undefined, undefined, 'fleet']);
});

it('a collection of garbage while the fleet was small does not hide its growth', () => {
  const { at } = fleetNode();
  expect([at(1, 4_000, 4_000, -15), at(60, 57_000, 4_000)?.name]).toEqual([undefined, 'fleet']);
});

it('clients are not blamed for memory that was full without them', () => {
  const { at } = fleetNode();
  expect([at(1, 100, 4_000, 370), at(2, 10_000, 4_000, 370)]).toEqual([undefined, undefined]);
});

it('the alarm for a fleet is a note, and is hidden from older nodes', () => {
  const { alarms, at } = fleetNode();
  at(1, 80_000, 4_000);
  const value = alarmFields(alarms.list);
  expect(value).toMatchObject({ alarms: [] });
  expect(alarmFindings({ responses: [{ value }], missing: [] } as never)).toMatchObject([
    { name: 'fleet', severity: 'note' },
  ]);
});
