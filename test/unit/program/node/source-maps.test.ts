import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect, it } from 'vitest';
import { filesIn } from '../../../support/project-files.js';
import { withSourceFrames } from '../../../support/source-frames.js';

const CODE = 'new RangeError(';
const SOURCE = 'src/common/base/io/time-scale.ts';

/** Returns the line and column of the last `CODE` before the text of its error, or undefined if the file lacks it. */
function positionIn(path: string): string | undefined {
  const [before, after] = readFileSync(path, 'utf8').split('SHOALMQ_TIME_SCALE is "');
  const lines = before.slice(0, before.lastIndexOf(CODE)).split('\n');
  return after === undefined ? undefined : `${lines.length}:${lines.at(-1)!.length + 1}`;
}

it('a position in the bundle leads to its place in the TypeScript source', () => {
  const chunk = filesIn('dist/bundle').find(path => path.endsWith('.js') && positionIn(path))!;
  expect(withSourceFrames(`at (${pathToFileURL(chunk)}:${positionIn(chunk)})`)).toBe(
    `at (${resolve(SOURCE)}:${positionIn(SOURCE)})`,
  );
});
