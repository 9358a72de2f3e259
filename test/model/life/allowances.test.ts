import { describe, expect, it } from 'vitest';
import { sectionOf } from '../../support/markdown.js';
import { ALLOWANCES } from '../../support/model/life/allowances.js';
import { judge } from '../../support/model/life/oracle.js';
import { Scene } from '../../support/model/life/scene.js';

it('gives each allowance its own name', () => {
  expect(new Set(ALLOWANCES.map(({ name }) => name)).size).toBe(ALLOWANCES.length);
});

describe.each(ALLOWANCES)('the allowance $name', allowance => {
  const changes = new Set<string>();
  const example = allowance.counterTest(change => {
    changes.add(change);
    return false;
  });

  it.each(allowance.manual)('is stated in %s', (section, sentence) => {
    const [page, anchor] = section.split('#');
    expect(sectionOf(`docs/${page}`, anchor)).toContain(sentence);
  });

  it('is needed for its example, and has changes of it that must fail', () => {
    const others = ALLOWANCES.filter(other => other !== allowance);
    expect(judge(example.history, example).violations).toEqual([]);
    expect(judge(example.history, example, others).violations).not.toEqual([]);
    expect(changes.size).toBeGreaterThan(0);
  });

  it.each([...changes])('does not apply if %s', change => {
    const scene = allowance.counterTest(one => one === change);
    expect(judge(scene.history, scene).violations).not.toEqual([]);
  });
});

it.each([
  ['its registrar', 0, true],
  ['another node', 1, false],
])(
  'a client that moves while %s (%i) stalls may miss a counted QoS 0 message: %s',
  (_, stalled, isExcused) => {
    const scene = new Scene({ qos: 0 }, { node: 2 }).withQueueQos0().leave();
    scene.send();
    scene.returnTo(1).count(0, 'store_unavailable');
    const registrars = new Map([[scene.receiver.profile.id, 0]]);
    scene.with({ hasTimeouts: true, stalledNodes: [stalled], registrars });
    expect(judge(scene.history, scene).violations.length === 0).toBe(isExcused);
  },
);
