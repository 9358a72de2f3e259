import { describe, expect, it } from 'vitest';
import { type Drain, Maintenance } from '../../../../../src/admin/ops/maintenance/plan.js';
import { cases, SEED } from '../../../../support/seed.js';
import { SeededRandom } from '../../../../support/sim/random.js';
import { Nodes } from '../../../../support/unit/admin/ops/maintenance/maintenance-nodes.js';

const DRAIN: Drain = { kind: 'drain', noticeMs: 10_000, clientsPerSecond: 100, isForGood: false };

/** Asks the node `through` for the drain of `host`, and returns 'begun' or the refusal. */
async function drain(nodes: Nodes, host: number, through = 1): Promise<string> {
  const answer = await nodes.at(through).decider.request(host, DRAIN);
  if (answer.kind !== 'ok') return answer.kind;
  return 'refusal' in answer.value ? answer.value.refusal : 'begun';
}

describe('drains at the same moment', () => {
  it.each([
    { count: 3, spare: 1 },
    { count: 4, spare: 2 },
    { count: 5, spare: 3 },
  ])('take exactly $spare of $count nodes, in any order of their messages', async ({ count, spare }) => {
    const random = new SeededRandom(SEED).fork(`drains ${count}`);
    for (let round = 0; round < cases(15); round++) {
      const nodes = new Nodes(count);
      nodes.delay = async () => {
        for (let left = random.below(20); left > 0; left--) await undefined;
      };
      const outcomes = await Promise.all(
        nodes.all.map((_, at) => drain(nodes, at + 1, 1 + random.below(count))),
      );
      const refusals = outcomes.filter(outcome => outcome !== 'begun');
      expect(refusals).toEqual(Array(count - spare).fill(expect.stringContaining('there is no majority')));
      expect(nodes.machines.filter(({ phase }) => phase !== 'serving')).toHaveLength(spare);
    }
  });
});

describe('a drain', () => {
  it('is refused while another one is only announced, and not after that node is undrained or restarted', async () => {
    const nodes = new Nodes(3);
    expect(await drain(nodes, 2)).toBe('begun');
    expect(await drain(nodes, 2)).toBe('begun');
    expect(await drain(nodes, 3)).toMatch(/^c is needed: .* \(b is being drained\)/);
    await nodes.at(1).request(2, { kind: 'undrain' });
    expect(await drain(nodes, 3)).toBe('begun');
    nodes.at(3).machine = new Maintenance();
    expect(await drain(nodes, 1)).toBe('begun');
  });

  it('does not count on a node that is silent or not ready', async () => {
    const nodes = new Nodes(3);
    nodes.unready.add(2);
    expect(await drain(nodes, 3)).toContain('(b is not ready)');
    nodes.mute.add(2);
    expect(await drain(nodes, 3)).toContain('(b does not answer)');
  });

  it('waits for a change of leader, and is refused if the range gets none', async () => {
    const nodes = new Nodes(3);
    nodes.leader = 0;
    expect(await drain(nodes, 3)).toMatch(/^c is needed: /);
    let delays = 0;
    nodes.delay = async () => {
      if (++delays === 100) nodes.leader = 2;
    };
    expect(await drain(nodes, 3)).toBe('begun');
  });

  it('waits for another decision only for a while, and not at all once that node has died', async () => {
    const nodes = new Nodes(5);
    nodes.at(4).decider.isDeciding = true;
    expect(await drain(nodes, 3)).toMatch(/still deciding on another drain: try again/);
    expect(nodes.at(3).decider.isDeciding).toBe(false);
    nodes.mute.add(4);
    expect(await drain(nodes, 3)).toBe('begun');
  });
});
