import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { posix } from 'node:path';
import { parseAst } from 'rolldown/parseAst';
import { ROOT } from '../project-files.js';

/** A node of the syntax tree (ESTree with TypeScript), as far as these checks look at it. */
export interface SyntaxNode {
  readonly type: string;
  readonly start: number;
  readonly end: number;
  readonly [key: string]: unknown;
}

export interface Import {
  /** As written. */
  readonly from: string;
  /** Path from the root of the project when it is one of our files; undefined for packages. */
  readonly file: string | undefined;
  readonly isType: boolean;
  /** The names between the braces of an `import`, as their file exports them. */
  readonly names: readonly string[];
}

export interface SourceFile {
  /** From the root of the project, with forward slashes. */
  readonly path: string;
  readonly text: string;
  readonly tree: SyntaxNode;
  /** All nodes of the tree, by their type. */
  readonly nodes: ReadonlyMap<string, readonly SyntaxNode[]>;
  readonly imports: readonly Import[];
}

/** Written by the FlatBuffers compiler. */
const GENERATED = /^src\/common\/schema\/gen\//;

/** All TypeScript files below the named top-level folders. */
export function readSources(folders: readonly string[]): SourceFile[] {
  const paths = folders.flatMap(folder =>
    readdirSync(posix.join(ROOT, folder), { recursive: true, encoding: 'utf8' })
      .filter(name => /\.tsx?$/.test(name))
      .map(name => posix.join(folder, name)),
  );
  return paths
    .filter(path => !GENERATED.test(path))
    .sort()
    .map(path => parseSource(path, readFileSync(posix.join(ROOT, path), 'utf8')));
}

/** Returns the source file that is compiled to `path`. */
function sourceOf(path: string): string {
  const source = path.replace(/\.js$/, '.ts');
  return existsSync(posix.join(ROOT, `${source}x`)) ? `${source}x` : source;
}

export function parseSource(path: string, text: string): SourceFile {
  const tree = parseAst(text, { lang: path.endsWith('.tsx') ? 'tsx' : 'ts' }, path) as unknown as SyntaxNode;
  const imports: Import[] = [];
  const nodes = new Map<string, SyntaxNode[]>();
  visit(tree, node => {
    if (!nodes.has(node.type)) nodes.set(node.type, []);
    nodes.get(node.type)!.push(node);
    const source = node.source as SyntaxNode | null | undefined;
    const isImport = /^(Import|ExportNamed|ExportAll)(Declaration|Expression)$/.test(node.type);
    if (!isImport || typeof source?.value !== 'string') return;
    const from = source.value;
    const file = from.startsWith('.') ? sourceOf(posix.join(posix.dirname(path), from)) : undefined;
    const names = specifierNames(node, 'imported');
    imports.push({ from, file, names, isType: node.importKind === 'type' || node.exportKind === 'type' });
  });
  return { path, text, tree, nodes, imports };
}

function specifierNames({ specifiers = [] }: SyntaxNode, side: 'imported' | 'exported'): string[] {
  return (specifiers as Record<string, { name?: string } | undefined>[]).flatMap(
    one => one[side]?.name ?? [],
  );
}

/** Calls `enter` for every node, with the node around it. */
export function visit(
  node: SyntaxNode,
  enter: (node: SyntaxNode, parent: SyntaxNode | undefined) => void,
): void {
  const walk = (at: SyntaxNode, parent: SyntaxNode | undefined) => {
    enter(at, parent);
    for (const value of Object.values(at)) {
      for (const child of Array.isArray(value) ? value : [value]) {
        if (typeof child === 'object' && child !== null && 'type' in child) walk(child as SyntaxNode, at);
      }
    }
  };
  walk(node, undefined);
}

export function exportedNames(file: SourceFile): string[] {
  return nodesOf(file, 'ExportNamedDeclaration').flatMap(node => {
    const names = specifierNames(node, 'exported');
    const declaration = node.declaration as SyntaxNode | null;
    for (const { id } of declaration ? ((declaration.declarations ?? [declaration]) as SyntaxNode[]) : [])
      visit(id as SyntaxNode, ({ type, name }) => type === 'Identifier' && names.push(name as string));
    return names;
  });
}

/** Returns all nodes of one type, such as 'Identifier'. */
export function nodesOf(file: SourceFile, type: string): readonly SyntaxNode[] {
  return file.nodes.get(type) ?? [];
}

export function identifiers(file: SourceFile): string[] {
  return [...nodesOf(file, 'Identifier'), ...nodesOf(file, 'PrivateIdentifier')].map(({ name }) =>
    String(name),
  );
}

/** Splits a name in camel case, snake case or kebab case into lower-case words. */
export function wordsOf(name: string): string[] {
  return name.match(/[A-Z]?[a-z]+|[A-Z]+(?![a-z])/g)?.map(word => word.toLowerCase()) ?? [];
}

/** Returns the comments of a file. Consecutive line comments count as one. */
export function comments(file: SourceFile): { text: string; line: number }[] {
  const literals = [...nodesOf(file, 'Literal'), ...nodesOf(file, 'TemplateElement')];
  let code = '';
  for (const { start, end } of literals.sort((a, b) => a.start - b.start))
    if (start >= code.length)
      code += file.text.slice(code.length, start) + file.text.slice(start, end).replace(/./g, ' ');
  code += file.text.slice(code.length);
  let line = 1;
  return [...code.matchAll(/\/\*[\s\S]*?\*\/|\/\/.*(?:\n *\/\/.*)*|\n/g)].flatMap(([text]) => {
    const found = text === '\n' ? [] : [{ text, line }];
    line += text.split('\n').length - 1;
    return found;
  });
}

/** Returns the source files and pages that a text names. Patterns with wildcards are left out. */
export function filesNamed(text: string): string[] {
  return [...text.matchAll(/(?<![\w/.*>}-])(?:\.\.?\/)*(\w[\w./-]*\.(?:ts|md|fbs))\b/g)].map(
    ([, name]) => name!,
  );
}

/** Returns the identifiers of several words that a text names in backticks, in links or in capitals. A single word may be prose. */
export function identifiersNamed(text: string): string[] {
  const spans = [...text.matchAll(/`([^`]*)`|\{@link ([^}]*)\}/g)].map(([, code, link]) => (code ?? link)!);
  return [...spans, ...(text.match(/\b[A-Z][A-Z\d]*(_[A-Z\d]+)+\b/g) ?? [])]
    .filter(span => /^[A-Za-z]\w*(\.[A-Za-z]\w*)*$/.test(span))
    .flatMap(span => span.split('.'))
    .filter(name => /[a-z\d][A-Z]|[A-Z]_[A-Z]/.test(name));
}

/** Returns the identifiers of a file and the words of its strings. */
export function wordsInCode(file: SourceFile): string[] {
  const strings = [...nodesOf(file, 'Literal'), ...nodesOf(file, 'TemplateElement')].map(({ start, end }) =>
    file.text.slice(start, end),
  );
  return [...identifiers(file), ...strings.flatMap(text => text.match(/\w+/g) ?? [])];
}

export function lineAt(file: SourceFile, position: number): number {
  return file.text.slice(0, position).split('\n').length;
}

/** Names of the outer world that a file uses: globals, and members of them like `Math.random`. */
export function globalsUsed(file: SourceFile, names: ReadonlySet<string>): string[] {
  const roots = new Set([...names].map(name => name.split('.').at(-1)));
  if (!nodesOf(file, 'Identifier').some(({ name }) => roots.has(String(name)))) return [];
  const used: string[] = [];
  const declared = new Set<string>();
  visit(file.tree, (node, parent) => {
    if (node.type !== 'Identifier') return;
    const name = String(node.name);
    if (isDeclaration(node, parent)) declared.add(name);
    if (isReference(node, parent) && names.has(name))
      used.push(`${name} in line ${lineAt(file, node.start)}`);
    const object = parent?.object as SyntaxNode | undefined;
    const path = `${object?.name}.${name}`;
    if (parent?.type === 'MemberExpression' && parent.property === node && names.has(path)) {
      used.push(`${path} in line ${lineAt(file, node.start)}`);
    }
  });
  return used.filter(entry => !declared.has(entry.split(' ', 1)[0]!));
}

function isDeclaration(node: SyntaxNode, parent: SyntaxNode | undefined): boolean {
  if (!parent) return false;
  if (/^Import(Default|Namespace)?Specifier$/.test(parent.type)) return true;
  if (parent.id === node) return true;
  return Array.isArray(parent.params) && parent.params.includes(node);
}

function isReference(node: SyntaxNode, parent: SyntaxNode | undefined): boolean {
  if (!parent) return true;
  if (parent.type === 'MemberExpression') return parent.object === node || parent.computed === true;
  if (parent.type.startsWith('TS')) return false;
  const isKey = parent.key === node && parent.value !== node;
  return !isKey && !isDeclaration(node, parent);
}

/** Lines of the comment that begins the file (after the imports, for a file that starts with them), or 0. */
export function headCommentLines(file: SourceFile): number {
  const head = /^(?:import [^;]*;\s*)*\/\*\*([\s\S]*?)\*\//.exec(file.text);
  return head ? head[0].slice(head[0].indexOf('/**')).split('\n').length : 0;
}

const FUNCTIONS = ['FunctionDeclaration', 'FunctionExpression', 'ArrowFunctionExpression'];

/** Functions, methods and arrows with their length in lines. */
export function functionLengths(file: SourceFile): { start: number; lines: number }[] {
  return FUNCTIONS.flatMap(type => nodesOf(file, type)).map(({ start, end }) => ({
    start,
    lines: file.text.slice(start, end).split('\n').length,
  }));
}
