import { expect, it } from 'vitest';
import { Deletions } from '../../../../../src/admin/ops/devices/deletions.js';
import { DeviceTable } from '../../../../../src/admin/ops/devices/table.js';
import { Activity } from '../../../../../src/broker/mqtt/connection/activity.js';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import {
  deviceKey,
  OUTCOME,
  readConnections,
  readSummary,
  STANDING,
  writeConnection,
  writeRow,
} from '../../../../../src/common/clients/device-record.js';
import { randomFor } from '../../../../support/seed.js';

const BYTES_MAX = 2 ** 17;
const FLOOD = 4_000;
const random = randomFor('device table');
const writer = new ByteWriter();
let atMs = 1_700_000_000_000;

interface Kind {
  readonly tenant?: string;
  readonly outcome?: number;
  readonly standing?: number;
  readonly address?: string;
}

/** Adds devices, which by default are established and lost, and returns a function that counts those that remain. */
function add(table: DeviceTable, count: number, kindOf: (at: number) => Kind = () => ({})): () => number {
  const keys = Array.from({ length: count }, (_, at) => {
    const {
      tenant = 'acme',
      outcome = OUTCOME.LOST,
      standing = STANDING.ESTABLISHED,
      address = '10.0.0.1',
    } = kindOf(at);
    const key = deviceKey({ tenant, clientId: `${random.u32().toString(36)}-${at}` });
    atMs += 100;
    writeRow(writer.reset(), key, { ...new Activity().summaryAt(atMs), outcome, standing });
    const end = { by: 'network', reasonCode: undefined, reason: '' } as const;
    writeConnection(writer, { ...end, connectedAtMs: atMs, atMs, user: '', address, port: 1 });
    table.add(writer.view().toString('latin1'));
    if (table.bytes > BYTES_MAX) throw new Error('the table exceeds its bound');
    return key;
  });
  return () => keys.filter(key => table.get(key) !== undefined).length;
}

it.each<[string, (at: number) => Kind]>([
  ['random ids that disconnect', () => ({ standing: STANDING.ONCE, outcome: OUTCOME.DISCONNECTED })],
  ['random ids that are lost', () => ({ standing: STANDING.ONCE })],
  [
    'random ids from many addresses',
    at => ({ standing: STANDING.ONCE, address: `10.1.${at >> 8}.${at & 255}` }),
  ],
  ['random ids of many tenants', at => ({ standing: STANDING.ONCE, tenant: `t${at}` })],
  ["another tenant's devices", () => ({ tenant: 'acme2' })],
  ['the devices that a stop sends away', () => ({ outcome: OUTCOME.SENT_AWAY })],
])('lost devices are not displaced by %s', (_, kindOf) => {
  const table = new DeviceTable(BYTES_MAX);
  const fleet = add(table, 300);
  expect(add(table, FLOOD, kindOf)()).toBeLessThan(FLOOD / 4);
  expect(fleet()).toBe(300);
  Array.from(table.removeUntil('', atMs));
  expect(table.bytes).toBe(0);
});

it("keeps a device's brief first visit through a flood from its own address", () => {
  const table = new DeviceTable(BYTES_MAX);
  const [first, , last] = [10, FLOOD, 50].map(count =>
    add(table, count, () => ({ standing: STANDING.ONCE })),
  );
  expect([first(), last(), table.evictedUntilMs]).toEqual([10, 50, 0]);
});

it('takes the ids of an address for random for as long as its flood lasts', () => {
  const table = new DeviceTable(BYTES_MAX);
  const admitted = [100, 100, 0, 1].map(count => {
    add(table, count, () => ({ standing: STANDING.ONCE }));
    table.forgetAddresses();
    return table.read('', '', FLOOD).filter(one => readSummary(one).standing === STANDING.ONCE).length;
  });
  expect(admitted).toEqual([32, 32, 32, 33]);
});

it('admits newcomers and another tenant to a full table, and notes the loss', () => {
  const table = new DeviceTable(BYTES_MAX);
  add(table, FLOOD);
  const newcomers = add(table, 50, () => ({ standing: STANDING.ONCE }));
  expect([add(table, 200, () => ({ tenant: 'small' }))(), newcomers()]).toEqual([200, 50]);
  expect(table.evictedUntilMs).toBeGreaterThan(0);
});

it('keeps the deletion of a tenant however many devices are forgotten', () => {
  const deletions = new Deletions();
  deletions.add([['acme\0', 1]]);
  deletions.add(Array.from({ length: FLOOD }, (_, at) => [`other\0${at}\0`, 2 + at]));
  expect(deletions.all.length).toBeLessThan(FLOOD / 2);
  expect([deletions.all[0], deletions.all.at(-1)[1]]).toEqual([['acme\0', 1], FLOOD + 1]);
});

it('keeps the most unusual end of a device behind its recent connections', () => {
  const table = new DeviceTable(BYTES_MAX);
  const key = deviceKey({ tenant: 'acme', clientId: 'tracker' });
  const ENDS = {
    normal: ['client', 'the client sent DISCONNECT'],
    cut: ['network', 'the client closed its socket without a DISCONNECT'],
    silent: ['server', 'no packet arrived within one and a half times the keep-alive'],
  } as const;
  const connectionsAfter = (name: keyof typeof ENDS, times = 1) => {
    const [by, reason] = ENDS[name];
    for (let left = times; left > 0; left--) {
      atMs += 60_000;
      const outcome = by === 'client' ? OUTCOME.DISCONNECTED : OUTCOME.LOST;
      writeRow(writer.reset(), key, { ...new Activity().summaryAt(atMs), outcome });
      const origin = { user: '', address: '10.0.0.1', port: 1 };
      writeConnection(writer, { by, reason, reasonCode: undefined, connectedAtMs: atMs, atMs, ...origin });
      table.add(writer.view().toString('latin1'));
    }
    return readConnections(table.get(key)!);
  };
  expect(connectionsAfter('cut', 18)).toHaveLength(5);
  const [timeOut] = connectionsAfter('silent');
  expect(connectionsAfter('normal', 18).slice(5)).toEqual([timeOut]);
  expect(connectionsAfter('cut', 18).slice(5)).toEqual([timeOut]);
  const [later] = connectionsAfter('silent');
  expect(connectionsAfter('normal', 18).slice(5)).toEqual([later]);
});
