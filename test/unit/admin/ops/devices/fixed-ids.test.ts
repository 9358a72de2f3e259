import { expect, it, vi } from 'vitest';
import { FixedIds } from '../../../../../src/admin/ops/devices/fixed-ids.js';
import { Fleet, HOUR, MINUTE, SECOND } from '../../../../support/unit/admin/ops/overdue/fleet.js';

function pages() {
  const fleet = new Fleet(1);
  const fixed = new FixedIds();
  const scan = vi.spyOn(fleet.nodes[0]!.records, 'scan');
  const open = async (clientId: string) => {
    scan.mockClear();
    const fold = await (await fleet.survey()).foldOf({ tenant: 'default', clientId }, fixed);
    return { fold, hasScanned: scan.mock.calls.length > 0 };
  };
  return { fleet, open };
}

it('does not read a large tenant for each refresh of the page of a fixed id', async () => {
  const { fleet, open } = pages();
  for (let number = 0; number < 6000; number++) fleet.visit(`sensor${number}`);
  expect(await open('sensor123')).toEqual({ fold: undefined, hasScanned: true });
  fleet.nowMs += 5 * SECOND;
  expect(await open('sensor123')).toEqual({ fold: undefined, hasScanned: false });
  fleet.nowMs += 2 * SECOND;
  expect(await open('sensor123')).toEqual({ fold: undefined, hasScanned: true });
});

it('folds an id once its chain is long enough, and always judges its device anew', async () => {
  const { fleet, open } = pages();
  const idOf = (turn: number) => `plug-${((turn * 2_654_435_761) % 2 ** 24).toString(16).padStart(6, '0')}`;
  for (let turn = 0; turn < 40; turn++, fleet.nowMs += MINUTE) {
    fleet.visit(idOf(turn));
    if (turn === 5) expect((await open(idOf(3))).fold).toEqual({ possiblyReplacedBy: idOf(5) });
  }
  expect((await open(idOf(3))).fold).toMatchObject({ expected: { status: 'folded' } });
  expect((await open(idOf(3))).hasScanned).toBe(true);
  fleet.nowMs += HOUR;
  expect((await open(idOf(3))).fold).toMatchObject({ expected: { status: 'overdue' } });
});
