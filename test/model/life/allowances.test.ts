import { describe, expect, it } from 'vitest';
import { sectionOf } from '../../markdown.js';
import { ALLOWANCES } from './allowances.js';
import { judge } from './oracle.js';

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
