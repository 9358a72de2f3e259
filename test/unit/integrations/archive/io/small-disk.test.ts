/** The archive on a small disk of its own, and on one that it shares with the stores. */
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import {
  MIB,
  SECOND_MS,
  SETTINGS,
  TENANT,
  TestNode,
} from '../../../../support/unit/integrations/archive/io/test-node.js';
import { lacksSmallDisk, SmallDisk } from '../../../../support/unit/integrations/archive/small-disk.js';

const BUSY = 'busy';
const PLANS = [TENANT, BUSY].map(tenant => ({ tenant, settings: SETTINGS }));

function open(megabytes: number, isShared: boolean) {
  const disk = new SmallDisk(megabytes);
  return { disk, node: new TestNode(PLANS, { dir: join(disk.path, 'archive'), isShared }) };
}

const textsOf = async (node: TestNode, tenant: string) => (await node.read({ tenant })).texts;

/** Floods the busy tenant for four more rounds after it has first had to give way. */
async function flood(node: TestNode): Promise<void> {
  for (let round = 0, left = 4; left > 0; round++) {
    for (let count = 0; count < 50; count++) node.publish({ tenant: BUSY, bytes: MIB / 8 });
    await node.threads[0]!.handOver();
    if (round % 2 === 1) await node.pass();
    if (node.archive.folderOf(BUSY)!.state.deletedUntilMs > 0) left--;
  }
  await node.pass();
}

describe.skipIf(lacksSmallDisk())('a small disk', () => {
  it('that is shared loses the oldest files of the largest tenant as other data grows', async () => {
    const { disk, node } = open(64, true);
    const small = await node.addFile();
    const large: string[] = [];
    for (let count = 0; count < 8; count++) large.push(await node.addFile({ tenant: BUSY, bytes: MIB }));
    expect(node.archive.status.reclaimableBytes).toBeGreaterThan(8 * MIB);
    disk.fill(12.5 * MIB);
    await node.pass();
    expect([await textsOf(node, TENANT), await textsOf(node, BUSY)]).toEqual([[small], large.slice(4)]);
    expect(await node.check(BUSY)).toEqual({ faults: [], reasons: ['deleted'] });
  });

  it.each([true, false])('that is full only stops the recording (shared: %s)', async isShared => {
    const { disk, node } = open(32, isShared);
    const before = await node.addFile();
    const filler = disk.fill(0);
    node.publish();
    await node.pass(5 * SECOND_MS);
    expect(node.archive.status.folders[0]).toMatchObject({
      droppedMessages: 1,
      problem: expect.stringContaining('its disk is full'),
    });
    await node.restart();
    expect((await node.check()).faults).toEqual([]);
    rmSync(filler);
    const after = await node.addFile();
    await node.restart();
    expect((await node.check()).faults).toEqual([]);
    expect(await textsOf(node, TENANT)).toEqual(isShared ? [after] : [before, after]);
  });

  it('that is full during a conversion keeps the log, and converts it later', async () => {
    const { disk, node } = open(32, false);
    const text = node.publish({ bytes: MIB });
    await node.pass();
    const filler = disk.fill(MIB / 2);
    await node.pass(3600 * SECOND_MS);
    expect(readdirSync(node.folderOf()).sort()).toEqual([expect.stringMatching(/log$/), '_state.json']);
    rmSync(filler);
    await node.pass(60 * SECOND_MS);
    expect([node.files('.log'), await textsOf(node, TENANT)]).toEqual([[], [text]]);
  });

  it.each([true, false])(
    'does not let a flood displace a tenant that has less than an equal share (shared: %s)',
    async isShared => {
      // The archive's share of either disk is 24 MiB.
      const { node } = open(isShared ? 64 : 32, isShared);
      const own: string[] = [];
      for (let count = 0; count < 20; count++) own.push(await node.addFile({ bytes: MIB / 2 }));
      const kept = await textsOf(node, TENANT);
      expect(kept).toEqual(own);
      await flood(node);
      const last = await node.addFile({ tenant: BUSY });
      expect(await textsOf(node, TENANT)).toEqual(kept);
      expect(await textsOf(node, BUSY)).toContain(last);
      expect(await node.check(BUSY)).toEqual({ faults: [], reasons: expect.arrayContaining(['deleted']) });
    },
  );

  it('leaves a tenant an equal share if it had more before a flood', { tags: 'long' }, async () => {
    // The archive's share of this disk is 12 MiB.
    const { node } = open(32, true);
    const own: string[] = [];
    for (let count = 0; count < 20; count++) own.push(await node.addFile({ bytes: MIB / 2 }));
    await flood(node);
    expect(await textsOf(node, TENANT)).toEqual(expect.arrayContaining(own.slice(-11)));
    expect(await node.check()).toEqual({ faults: [], reasons: ['deleted'] });
  });

  it.each([true, false])(
    'lets a later tenant grow to an equal share, and no further (shared: %s)',
    { tags: 'long' },
    async isShared => {
      const { node } = open(32, isShared);
      const fill = async (tenant: string, files: number) => {
        for (let count = 0; count < files; count++) await node.addFile({ tenant, bytes: MIB });
        await node.pass();
      };
      await fill(BUSY, 28);
      expect(node.warnings).toContainEqual(expect.stringContaining('deleted before keepDays'));
      const whole = (await textsOf(node, BUSY)).length;
      await fill(TENANT, 4);
      expect(await node.check()).toEqual({ faults: [], reasons: [] });
      await fill(TENANT, 16);
      for (const tenant of [TENANT, BUSY]) {
        expect(Math.abs((await textsOf(node, tenant)).length - whole / 2)).toBeLessThanOrEqual(1);
        expect(await node.check(tenant)).toEqual({ faults: [], reasons: ['deleted'] });
      }
    },
  );
});
