/** A file of which the archive thread dies costs only its own messages. test/long/archive/archive-neighbours lets a real thread die. */
import { existsSync } from 'node:fs';
import { basename } from 'node:path';
import { describe, expect, it } from 'vitest';
import { FileGuard } from '../../../../../src/integrations/archive/file-guard.js';
import {
  DAY_MS,
  MIB,
  SECOND_MS,
  SETTINGS,
  TENANT,
  TestNode,
} from '../../../../support/unit/integrations/archive/io/test-node.js';

const OTHER = 'other';
const PLANS = [TENANT, OTHER].map(tenant => ({ tenant, settings: { ...SETTINGS, bytesMax: 16 * MIB } }));

/** Records two messages in a log, of which two threads then die. */
async function withFatalLog(
  beforeDeath = async (_: TestNode): Promise<unknown> => undefined,
  keepsRecorders = true,
) {
  const guard = new FileGuard();
  const node = new TestNode(PLANS, { guard: guard.state });
  node.publish({ bytes: MIB });
  const betweenMs = node.dateMs;
  node.publish();
  node.publish({ tenant: OTHER });
  await node.pass(5 * SECOND_MS);
  const name = basename(node.files('.log')[0]!);
  await beforeDeath(node);
  await node.killThread(() => {
    guard.current = name;
    guard.blame();
    guard.blame();
    node.publish({ tenant: OTHER });
  }, keepsRecorders);
  await node.pass(5 * SECOND_MS);
  return { node, path: node.files(name)[0]!, betweenMs };
}

describe('a fatal file', () => {
  it('is set aside, and leaves no gap but its own', async () => {
    const { node, path } = await withFatalLog();
    await node.addFile();
    await node.restart();
    expect(existsSync(path)).toBe(true);
    expect(await node.check()).toEqual({ faults: [], reasons: ['damaged'] });
    expect(await node.check(OTHER)).toEqual({ faults: [], reasons: [] });
  });

  it.each<[string, (node: TestNode) => Promise<unknown>, boolean]>([
    [
      'a gap was not saved',
      node => {
        node.publish({ tenant: OTHER, bytes: 3 * MIB });
        return node.threads[0]!.handOver();
      },
      true,
    ],
    ['an mqtt thread has died too', async () => undefined, false],
  ])('leaves the gap of a crash if %s', async (_, beforeDeath, keepsRecorders) => {
    const { node } = await withFatalLog(beforeDeath, keepsRecorders);
    const { texts, gaps } = await node.read({ tenant: OTHER });
    expect(texts.length).toBeLessThan(node.ledgerOf(OTHER).length);
    for (const { fromMs } of node.ledgerOf(OTHER).slice(1))
      expect(gaps.some(gap => gap.reason === 'crash' && gap.fromMs <= fromMs && fromMs < gap.toMs)).toBe(
        true,
      );
  });

  it('expires', async () => {
    const { node, path } = await withFatalLog();
    await node.pass(8 * DAY_MS);
    expect(existsSync(path)).toBe(false);
  });

  it('counts for the size limit, and holds up no later file', async () => {
    const { node, path } = await withFatalLog();
    for (let count = 0; count < 9; count++) await node.addFile({ bytes: 1.5 * MIB });
    await node.pass();
    expect([existsSync(path), node.files('.parquet').length]).toEqual([false, 9]);
  });

  it('stays if a deletion covers only a part of it, and says how to remove it', async () => {
    const { node, path, betweenMs } = await withFatalLog();
    node.deleteBefore(betweenMs);
    await node.pass(600 * SECOND_MS);
    const { isDeleting, problem } = node.archive.folderOf(TENANT)!.status;
    expect([existsSync(path), isDeleting]).toEqual([true, true]);
    node.deleteBefore(Date.parse(/before (\S+)/.exec(problem!)![1]!));
    expect(existsSync(path)).toBe(false);
  });
});
