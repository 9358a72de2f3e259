import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { filesIn } from '../support/project-files.js';
import { drawSize } from '../support/tiny/sizes.js';
import { allBounds, tinySource } from '../support/tiny/tiny.js';

const PATH = 'src/storage/retain/scan.ts';

it('understands every tag in the source', () => {
  const tags = filesIn('src').flatMap(path => readFileSync(path, 'utf8').match(/@tiny/g) ?? []);
  expect(allBounds()).toHaveLength(tags.length);
  expect(new Set(allBounds().map(({ id }) => id)).size).toBe(tags.length);
});

it('lets the seeds draw each size of a bound, and leave it alone', () => {
  const drawn = Array.from({ length: 50 }, (_, seed) => drawSize(seed, 'a bound', [1, 4]));
  expect(new Set(drawn)).toEqual(new Set([1, 4, undefined]));
});

it.for([
  [
    'const STEPS_MAX = 2 * 3; // @tiny 0 1',
    `const STEPS_MAX = tiny.sizeOf('${PATH} STEPS_MAX', [0,1], 2 * 3);`,
  ],
  ['a = b >= STEPS_MAX;', `a = tiny.compared('${PATH}:1', true, b >= STEPS_MAX);`],
  ['a = b < 2 * STEPS_MAX;', `a = tiny.compared('${PATH}:1', false, b < 2 * STEPS_MAX);`],
  ['a = STEPS_MAX < b;', `a = tiny.compared('${PATH}:1', true, STEPS_MAX < b);`],
  ['a = Math.min(b, STEPS_MAX);', `a = tiny.limited('${PATH}:1', 1, b, STEPS_MAX);`],
  ['a = "é";\n// @full', `a = "é";\ntiny.reached('${PATH}:2'); // @full`],
])('rewrites %j', ([source, expected]) => {
  expect(tinySource(PATH, source)).toBe(
    `import * as tiny from '../../../test/support/tiny/sizes.js'; ${expected}`,
  );
});

it('leaves a bound of another file alone', () => {
  expect(tinySource(PATH, 'a = b > PAGE_MESSAGES;')).toBe('a = b > PAGE_MESSAGES;');
});
