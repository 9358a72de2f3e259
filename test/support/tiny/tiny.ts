/**
 * Tiny builds: variants of the product whose rings, tables, credits, batches and caches are so small that a modest load
 * fills them, as with the knobs that FoundationDB's simulation draws. The source lists the small sizes beside each bound:
 *
 *     const PAGE_MESSAGES = 128; // @tiny 1 4
 *
 * This file rewrites the source on its way into a bundle, so the product has no setting and no hook for them. A seed then
 * draws the sizes (sizes.ts). A bound may have the tag only if the product loses nothing when it is reached.
 *
 * The build also records each "full" branch that it takes. Such a branch is a comparison with a tagged bound, a `Math.min`
 * of one, or the place of a comment `// @full`, which marks a check that does not name its bound.
 *
 * It overwrites each buffer that returns to the pool, so that a later read of it shows.
 *
 * Tag each new bound. Its sizes must fit all sizes of the other bounds, because each is drawn alone.
 *
 * | command | effect |
 * | --- | --- |
 * | `npm run sim -- --suite overload --tiny` | plays the mixed load of test/support/model/mixed in the simulator; `--tiny` works with every suite |
 * | `npm run test:release -- test/long/model/model-tiny.test.ts` | plays that load and the model's programs against real threads |
 * | `npm run fuzz -- --for 10m tiny/` | plays both with new seeds, and lists each "full" branch that no run has taken |
 * | `SHOALMQ_TINY_ONLY=REGEX` | shrinks only the bounds whose file and name match, which finds those that a failure needs |
 */
import { readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { filesIn, ROOT } from '../project-files.js';
import { nodesOf, parseSource, type SourceFile, type SyntaxNode, visit } from '../tidy/source-tree.js';

const TAG = /^((?:export )?const (\w+) = | +(\w+): )(.+)([;,]) \/\/ @tiny ([\d ]+)$/gm;
const MARK = /\/\/ @full$/gm;
const COMPARISONS = ['<', '<=', '>', '>=', '===', '!=='];

export interface Bound {
  readonly path: string;
  readonly name: string;
  /** The path and the name. */
  readonly id: string;
  readonly sizes: readonly number[];
  /** True for a field of an object, and false for a constant. */
  readonly isField: boolean;
}

/** An insertion into a source, which replaces the text up to `end`. */
interface Splice {
  readonly start: number;
  readonly end: number;
  readonly text: string;
}

interface Branch {
  /** The path and the line. */
  readonly id: string;
  readonly splices: readonly Splice[];
}

const read = (path: string) => readFileSync(join(ROOT, path), 'utf8');
const productFiles = () => filesIn('src').filter(path => path.endsWith('.ts'));
const componentOf = (path: string) => path.split('/')[2];

let bounds: readonly Bound[] | undefined;

export function allBounds(): readonly Bound[] {
  return (bounds ??= productFiles().flatMap(path =>
    [...read(path).matchAll(TAG)].map(([, , constant, field, , , sizes]) => {
      const name = (constant ?? field)!;
      return { path, name, id: `${path} ${name}`, sizes: sizes!.split(' ').map(Number), isField: !constant };
    }),
  ));
}

/** Returns each "full" branch of the product by its place, with the text of its line. */
export function allBranches(): Map<string, string> {
  const entries = productFiles().flatMap(path => {
    const text = read(path);
    const lineAt = (start: number) => text.split('\n')[lineNumberOf(text, start) - 1]!.trim();
    return branchesIn(path, text).map(({ id, splices }) => [id, lineAt(splices[0]!.start)] as const);
  });
  return new Map(entries);
}

/** Returns the source of a file for a tiny build. Its lines keep their numbers. */
export function tinySource(path: string, text: string): string {
  const splices = branchesIn(path, text).flatMap(branch => branch.splices);
  let result = text;
  for (const { start, end, text: inserted } of splices.sort((one, other) => other.start - one.start))
    result = result.slice(0, start) + inserted + result.slice(end);
  result = result.replace(
    TAG,
    (_, head, constant, field, usual, end, sizes) =>
      `${head}tiny.sizeOf('${path} ${constant ?? field}', [${sizes.split(' ')}], ${usual})${end}`,
  );
  if (path === 'src/common/base/buffer-pool.ts') result += 'BUFFERS.overwrites = true;\n';
  const sizes = posix.relative(posix.dirname(path), 'test/support/tiny/sizes.js');
  return result === text ? text : `import * as tiny from '${sizes}'; ${result}`;
}

function lineNumberOf(text: string, offset: number): number {
  return text.slice(0, offset).split('\n').length;
}

function branchesIn(path: string, text: string): Branch[] {
  const idAt = (offset: number) => `${path}:${lineNumberOf(text, offset)}`;
  const branches: Branch[] = [...text.matchAll(MARK)].map(({ index }) => ({
    id: idAt(index),
    splices: [{ start: index, end: index, text: `tiny.reached('${idAt(index)}'); ` }],
  }));
  const named = allBounds().filter(({ name }) => text.includes(name));
  if (!path.startsWith('src/') || named.length === 0) return branches;
  const file = parseSource(path, text);
  const hasBound = boundFinder(file, named);
  for (const { left, right, operator, start, end } of nodesOf(file, 'BinaryExpression')) {
    const [isLeft, isRight] = [hasBound(left as SyntaxNode), hasBound(right as SyntaxNode)];
    if (!COMPARISONS.includes(operator as string) || isLeft === isRight) continue;
    const whenFull = operator === '===' || (operator as string).startsWith(isRight ? '>' : '<');
    const opening = { start, end: start, text: `tiny.compared('${idAt(start)}', ${whenFull}, ` };
    branches.push({ id: idAt(start), splices: [opening, { start: end, end, text: ')' }] });
  }
  for (const { start, arguments: values } of nodesOf(file, 'CallExpression')) {
    const at = text.startsWith('Math.min(', start) ? (values as SyntaxNode[]).findIndex(hasBound) : -1;
    const call = { start, end: start + 'Math.min('.length, text: `tiny.limited('${idAt(start)}', ${at}, ` };
    if (at >= 0) branches.push({ id: idAt(start), splices: [call] });
  }
  return branches;
}

/** Returns a test for whether an expression names one of `bounds`: a constant in its scope, or a field of its component. */
function boundFinder({ path, imports }: SourceFile, bounds: readonly Bound[]): (node: SyntaxNode) => boolean {
  const isInScope = (bound: Bound) =>
    bound.isField
      ? componentOf(bound.path) === componentOf(path)
      : bound.path === path || imports.some(({ file }) => file === bound.path);
  const names = new Set<unknown>(bounds.filter(isInScope).map(({ name }) => name));
  return expression => {
    let isFound = false;
    visit(expression, node => {
      isFound ||= node.type === 'Identifier' && names.has(node.name);
    });
    return isFound;
  };
}
