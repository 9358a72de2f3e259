import { afterEach, describe, expect, it } from 'vitest';
import { FRESH_MS } from '../../../../../src/cluster/underlay/io/seal.js';
import { freePort } from '../../../../support/e2e/broker.js';
import { DEADLINE_MS } from '../../../../support/e2e/deadline.js';
import { seededKey } from '../../../../support/unit/common/base/seeded-bytes.js';
import { type Started, startCluster } from '../../../../support/unit/program/node/cluster-nodes.js';

const POLL = { timeout: DEADLINE_MS };
const KEY = `cluster.key=${seededKey('key')}`;

let started: Started[] = [];
afterEach(async () => {
  for (const { cluster } of started.reverse()) await cluster.close();
  started = [];
});

/** Two nodes with one secret; the clock of the second is ahead of the first's. */
async function two(aheadMs: number): Promise<[Started, Started]> {
  const [port, other] = [await freePort(), await freePort()];
  const right = await startCluster(port, port, 0, [KEY]);
  started.push(right);
  const ahead = await startCluster(other, port, aheadMs, [KEY]);
  started.push(ahead);
  return [right, ahead];
}

const wrongs = async (cluster: Started) =>
  (await cluster.members.doctor()).filter(({ severity }) => severity === 'wrong').map(({ what }) => what);

describe('a clock that is wrong', () => {
  it('by seconds keeps nobody out, and the doctor of both names it', async () => {
    const [right, ahead] = await two(30_000);
    await expect.poll(() => right.members.view().members.length, POLL).toBe(2);
    const off = (name: string, way: string) =>
      expect.stringMatching(new RegExp(`^Clocks differ.*: ${name} \\(.*\\) is (29\\.9|30\\.\\d) s ${way}`));
    const name = ({ cluster: { address } }: Started) => `n${address.split(':')[1]}`;
    await expect.poll(() => wrongs(right), POLL).toContainEqual(off(name(ahead), 'ahead'));
    await expect.poll(() => wrongs(ahead), POLL).toContainEqual(off(name(right), 'behind'));
  });

  it('by more than FRESH_MS keeps a node with a cluster key out, and the doctor says why', async () => {
    const [right, ahead] = await two(FRESH_MS + 60_000);
    const why = expect.stringMatching(
      /Since the start, [1-9]\d* packets had a clock too far from this node's/,
    );
    await expect.poll(() => wrongs(right), POLL).toContainEqual(why);
    expect([right, ahead].map(cluster => cluster.members.view().members.length)).toEqual([1, 1]);
  });
});
