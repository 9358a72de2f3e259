/** Static checks of the documentation. long/release/docs.test.ts runs its examples. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname } from 'node:path/posix';
import { expect, it } from 'vitest';
import { parse } from 'yaml';
import { packageVersion } from '../src/common/base/io/version.js';
import { anchorsOf, linksOf } from './support/markdown.js';
import { filesIn } from './support/project-files.js';

const PAGES = [...readdirSync('.'), ...filesIn('docs', '.github')].filter(path => path.endsWith('.md'));

it('every link leads to a file, and to a heading if it names one', () => {
  const broken = PAGES.flatMap(page => linksOf(page)).filter(
    ({ file, anchor }) => !existsSync(file) || (anchor !== undefined && !anchorsOf(file).includes(anchor)),
  );
  expect(broken).toEqual([]);
});

it('every page and heading that the product, a benchmark or a deployment file names exists', () => {
  const named = filesIn('src', 'workers', 'perf', 'docs/deploy', '.ci', '.github')
    .filter(path => !path.startsWith('perf/results/'))
    .flatMap(path =>
      [...readFileSync(path, 'utf8').matchAll(/(docs\/[\w/-]+\.md)(?:#([\w-]+))?/g)].map(
        ([, page, anchor]) => ({ path, page: page!, anchor }),
      ),
    );
  expect(named.filter(({ anchor }) => anchor !== undefined)).not.toEqual([]);
  expect(
    named.filter(
      ({ page, anchor }) =>
        !PAGES.includes(page) || (anchor !== undefined && !anchorsOf(page).includes(anchor)),
    ),
  ).toEqual([]);
});

it.each([
  ['README.md', 'docs'],
  ['docs/README.md', 'docs'],
  ['docs/internals/README.md', 'docs/internals'],
])('%s leads to every page in %s', (index, folder) => {
  const listed = [index, ...linksOf(index).map(({ file }) => file)];
  expect(PAGES.filter(page => dirname(page) === folder && !listed.includes(page))).toEqual([]);
});

it('every test file that the table of guarantees names exists', () => {
  const [table] = /^\| guarantee \|.*\n(\|.*\n)+/m.exec(readFileSync('docs/internals/testing.md', 'utf8'))!;
  const cells = table.match(/[^|]+\|$/gm)!.join('');
  const files = [...cells.matchAll(/`([^`]+)`/g)].map(([, name]) => `test/${name}.test.ts`);
  expect(files).not.toEqual([]);
  expect(files.filter(file => !existsSync(file))).toEqual([]);
});

it('the chart and the changelog name the release that they belong to', () => {
  const { version, appVersion } = parse(readFileSync('docs/deploy/helm/Chart.yaml', 'utf8'));
  const [, changed] = /^## (\d\S+)/m.exec(readFileSync('CHANGELOG.md', 'utf8'))!;
  expect([version, appVersion, changed]).toEqual(Array(3).fill(packageVersion()));
});

it('no page installs a packed file by a wildcard, with which npm prefers 0.9.0 to 0.10.0', () => {
  expect(PAGES.filter(page => /npm install.*\*\.tgz/.test(readFileSync(page, 'utf8')))).toEqual([]);
});
