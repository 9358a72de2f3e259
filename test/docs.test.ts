/** Static checks of the documentation. long/release/docs.test.ts runs its examples. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { parse } from 'yaml';
import { packageVersion } from '../src/base/io/version.js';
import { anchorsOf, linksOf } from './markdown.js';
import { filesIn } from './project-files.js';

const PAGES = [...readdirSync('.'), ...filesIn('docs', '.github')].filter(path => path.endsWith('.md'));

it('every link leads to a file, and to a heading if it names one', () => {
  const broken = PAGES.flatMap(page => linksOf(page)).filter(
    ({ file, anchor }) => !existsSync(file) || (anchor !== undefined && !anchorsOf(file).includes(anchor)),
  );
  expect(broken).toEqual([]);
});

it('every page that the product or a deployment file names exists, and the README leads to every page', () => {
  const named = filesIn('src', 'docs/deploy').flatMap(
    path => readFileSync(path, 'utf8').match(/docs\/[\w-]+\.md/g) ?? [],
  );
  expect(named.filter(page => !PAGES.includes(page))).toEqual([]);
  const listed = linksOf('README.md').map(({ file }) => file);
  expect(PAGES.filter(page => page.startsWith('docs/') && !listed.includes(page))).toEqual([]);
});

it('the index of the manual leads to every page', () => {
  const listed = ['docs/README.md', ...linksOf('docs/README.md').map(({ file }) => file)];
  expect(PAGES.filter(page => page.startsWith('docs/') && !listed.includes(page))).toEqual([]);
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

it('every heading that the product names exists', () => {
  const named = filesIn('src').flatMap(path => [
    ...readFileSync(path, 'utf8').matchAll(/(docs\/[\w-]+\.md)#([\w-]+)/g),
  ]);
  expect(named).not.toEqual([]);
  expect(named.filter(([, page, anchor]) => !anchorsOf(page).includes(anchor)).map(([link]) => link)).toEqual(
    [],
  );
});

it('no page installs a packed file by a wildcard, with which npm prefers 0.9.0 to 0.10.0', () => {
  expect(PAGES.filter(page => /npm install.*\*\.tgz/.test(readFileSync(page, 'utf8')))).toEqual([]);
});
