import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, statSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { configLeaves } from '../src/broker/config/keys.js';
import { METRICS } from '../src/common/base/metrics.js';
import { filesIn } from './support/project-files.js';
import { lacks } from './support/requirements.js';
import {
  comments,
  exportedNames,
  filesNamed,
  functionLengths,
  globalsUsed,
  headCommentLines,
  identifiers,
  identifiersNamed,
  lineAt,
  nodesOf,
  parseSource,
  readSources,
  type SourceFile,
  type SyntaxNode,
  wordsInCode,
  wordsOf,
} from './support/tidy/source-tree.js';

/**
 * The project's rules that the compiler and the linter do not know. Each check lists all offenders at once. Exceptions stand
 * in tables with their reasons, and an exception that is no longer needed fails the check too.
 */

/** The folders of `src`, lowest first. A file imports nothing from a higher layer. */
const LAYERS = ['common', 'cluster', 'storage', 'broker', 'integrations', 'admin', 'program'];

/** Ranks narrow the order of the layers: a file imports only from lower ranks and its own component. */
const RANKS: Readonly<Record<string, number>> = {
  base: 0,
  schema: 0,
  topic: 1,
  crdt: 1,
  rings: 1,
  plugin: 1,
  transport: 1,
  sparkplug: 1,
  auth: 2,
  underlay: 2,
  overlay: 3,
  rpc: 4,
  // Layouts only, which kv's frames and store speak as well.
  contract: 4,
  config: 4,
  codec: 5,
  kv: 5,
  tenants: 5,
  links: 6,
  clients: 6,
  records: 6,
  routes: 7,
  inbox: 7,
  retain: 7,
  'session-dict': 7,
  mqtt: 7,
  archive: 8,
  connector: 8,
  store: 8,
  bridge: 9,
  sink: 9,
  queue: 9,
  control: 10,
  ops: 11,
  api: 12,
  node: 13,
  offline: 14,
  cli: 15,
  embed: 15,
  dashboard: 15,
};
const ENTRY_RANK = 15;

/** The folders and files of `src/broker/mqtt`, lowest first. Each imports only from those before it, even types. */
const MQTT_ORDER = [
  'thread',
  'output',
  'policy',
  'peers',
  'message',
  'routing',
  'dispatch',
  'publish',
  'connection',
  'monitor',
  'tenants',
  'auth',
  'delivery',
  'retained',
  'status',
  'session',
  'subscriptions',
  'server',
  'frame-dispatcher.ts',
  'mqtt.ts',
  'shard.ts',
  'operator',
];

/** The most files that may all reach each other through imports, including imports of types. */
const CIRCLE_FILES_MAX = 6;

/** Packages that pure code may use, and the folder in which it may. */
const PURE_PACKAGES: Readonly<Record<string, string | string[]>> = {
  // It reads a clock only for a `ttl`, which these caches do not set.
  'lru-cache': [
    'src/common/sparkplug/',
    'src/storage/retain/',
    'src/broker/auth/chain/',
    'src/broker/mqtt/connection/',
    'src/broker/session-dict/',
  ],
  'mqtt-packet': 'src/',
  flatbuffers: 'src/common/schema/',
  protobufjs: 'src/common/sparkplug/schema.ts',
  zod: 'src/',
  'node:buffer': 'src/broker/codec/publish-view.ts',
  'node:crypto': 'src/common/base/digest.ts',
  'node:zlib': ['src/storage/kv/engine/crc32.ts', 'src/common/sparkplug/compression.ts'],
};

/** Pure code gets these globals as an argument instead (`Env`). */
const OUTER_WORLD: ReadonlySet<string> = new Set([
  'Date',
  'Math.random',
  'setTimeout',
  'setInterval',
  'setImmediate',
  'process',
  'performance',
  'crypto',
  'fetch',
  'console',
]);

/** Components without an entry file, and why. */
const NO_ENTRY: Readonly<Record<string, string>> = {
  base: 'its files are independent of each other',
  api: 'table.ts describes it',
};

const TOP_LEVEL: ReadonlySet<string> = new Set([
  'package.json',
  'tsconfig.json',
  'src',
  'workers',
  'native-bench',
  'test',
  'perf',
  'README.md',
  'package-lock.json',
  'biome.json',
  'LICENSE',
  'CHANGELOG.md',
  'docs',
]);

/** Words that this project once used in a sense of its own. docs/internals/architecture.md has a glossary of today's words. */
const RETIRED_WORD = new RegExp(
  `^(${[
    'lodging|guest|household|territory|attendant|caretaker|errand|book|desk|deputy|deputies|life|lives',
    'division|divided?|residence|dues|lane|keeper|executor|outlet|standstill|mailroom|witness',
    'wording|asker|leaver|wanderer|mortal|farewell|doomed|patience|surroundings|addressee',
  ].join('|')})s?$`,
);

/** Comments name these identifiers of other programs. */
const FOREIGN_NAMES: readonly string[] = [
  'TypedArray',
  'AsyncDisposableStack',
  'SHOALMQ_PORT',
  'fsGroup',
  'latin1Slice',
  'adoptSocket',
];
/** The constants of sockets, files, LMDB and HTTP/2. */
const FOREIGN_CONSTANT = /^(SO|AF|O|MDB)_|_STREAM$|^NO_ERROR$/;

/** The number of one of this project's releases, but no part of an IP address or of a longer version. */
const RELEASE_NUMBER = /(?<![\d.])0\.\d+\.\d+(?!\.?\d)/g;

const FUNCTION_LINES_MAX = 70;

const HEAD_COMMENT_LINES_MIN = 20;

/** Returns whether people, threads or programs start this file. */
const isEntry = (path: string) =>
  /^(src\/program\/cli\/cli|src\/program\/embed\/embed|src\/admin\/dashboard\/dashboard|workers\/\w+)\.tsx?$/.test(
    path,
  );

const product = readSources(['src', 'workers']);
const everything = [...product, ...readSources(['perf', 'test'])];
const byPath = new Map(everything.map(file => [file.path, file]));
const component = (path: string) => /^src\/[^/]+\/([^/]+)\//.exec(path)?.[1];
const layerOf = (path: string) => path.split('/')[1]!;
const components = [
  ...new Set(product.map(({ path }) => component(path)).filter(name => name !== undefined)),
];

/** These components deal with the process itself or run in a browser, so they need not be pure. */
const IMPURE_COMPONENTS: ReadonlySet<string | undefined> = new Set([
  'config',
  'control',
  'ops',
  'node',
  'offline',
  'cli',
  'embed',
  'dashboard',
]);

function isPure({ path }: SourceFile): boolean {
  return path.startsWith('src/') && !/\/(io|relay)\//.test(path) && !IMPURE_COMPONENTS.has(component(path));
}

function folderOf(name: string): string {
  const { path } = product.find(({ path }) => component(path) === name)!;
  return `src/${layerOf(path)}/${name}`;
}

function rankOf(path: string): number | undefined {
  const name = component(path);
  return name === undefined ? ENTRY_RANK : RANKS[name];
}

function offenders(files: readonly SourceFile[], check: (file: SourceFile) => Iterable<string>): string[] {
  return files.flatMap(file => [...check(file)].map(fault => `${file.path}: ${fault}`));
}

describe('layers', () => {
  const sources = product.filter(({ path }) => path.startsWith('src/'));

  it('has every file in a component of a known layer', () => {
    const isPlaced = (path: string) =>
      LAYERS.includes(layerOf(path)) &&
      component(path) !== undefined &&
      path.startsWith(`${folderOf(component(path)!)}/`);
    expect(sources.map(({ path }) => path).filter(path => !isPlaced(path))).toEqual([]);
  });

  it('lets no file import from a higher layer', () => {
    const heightOf = (path: string) => LAYERS.indexOf(layerOf(path));
    const faults = offenders(sources, function* ({ path, imports }) {
      for (const { file } of imports)
        if (file !== undefined && heightOf(file) > heightOf(path)) yield `imports ${file}`;
    });
    expect(faults).toEqual([]);
  });

  it.each(LAYERS)('lists the components of %s in its README', layer => {
    const listed = readFileSync(`src/${layer}/README.md`, 'utf8').match(/(?<=^\| `)[\w-]+/gm) ?? [];
    const own = components.filter(name => layerOf(folderOf(name)) === layer);
    expect(listed.toSorted()).toEqual(own.toSorted());
  });

  it('has unit tests only in folders that mirror a component', () => {
    const mirrors = components.map(name => `${folderOf(name).replace('src', 'test/unit')}/`);
    expect(filesIn('test/unit').filter(path => !mirrors.some(folder => path.startsWith(folder)))).toEqual([]);
  });

  it('knows the rank of every component', () => {
    expect(components.filter(name => RANKS[name] === undefined)).toEqual([]);
  });

  it('lets a file import only lower ranks and its own component', () => {
    const faults = offenders(product, function* ({ path, imports }) {
      for (const { from, file } of imports) {
        if (file === undefined || (component(path) !== undefined && component(file) === component(path)))
          continue;
        const isLower = file.startsWith('src/') && rankOf(file)! < rankOf(path)!;
        if (!isLower) yield `imports ${from}`;
      }
    });
    expect(faults).toEqual([]);
  });

  it('lets the folders of the inbox import only earlier ones', () => {
    const order =
      'format state migrate inbox.ts push announce backlog background operator attach insert service'.split(
        ' ',
      );
    const placeOf = (path: string) => order.indexOf(path.split('/')[3]!);
    const inbox = product.filter(({ path }) => component(path) === 'inbox');
    const faults = offenders(inbox, function* ({ path, imports }) {
      if (placeOf(path) < 0) yield 'lies in an unknown folder';
      for (const { from, file } of imports)
        if (file !== undefined && component(file) === 'inbox' && placeOf(file) > placeOf(path))
          yield `imports ${from}`;
    });
    expect(faults).toEqual([]);
  });

  it('has no circles of imports at run time', () => {
    const done = new Set<string>();
    const circles: string[] = [];
    const follow = (path: string, trail: readonly string[]) => {
      const at = trail.indexOf(path);
      if (at >= 0) circles.push([...trail.slice(at), path].join(' → '));
      if (at >= 0 || done.has(path)) return;
      for (const { file, isType } of byPath.get(path)?.imports ?? []) {
        if (file !== undefined && !isType) follow(file, [...trail, path]);
      }
      done.add(path);
    };
    for (const { path } of product) follow(path, []);
    expect(circles).toEqual([]);
  });

  it(`has no circle of more than ${CIRCLE_FILES_MAX} files, counting imports of types`, () => {
    const reachedFrom = (path: string) => {
      const reached = new Set([path]);
      for (const one of reached)
        for (const { file } of byPath.get(one)!.imports)
          if (file !== undefined && byPath.has(file)) reached.add(file);
      return reached;
    };
    const reach = new Map(product.map(({ path }) => [path, reachedFrom(path)]));
    const faults = offenders(product, function* ({ path }) {
      const circle = [...reach.get(path)!].filter(other => reach.get(other)!.has(path));
      if (circle.length > CIRCLE_FILES_MAX) yield `is in a circle of ${circle.length} files`;
    });
    expect(faults).toEqual([]);
  });

  it('keeps the outer world out of pure code', () => {
    const faults = offenders(product.filter(isPure), function* (file) {
      for (const { from, file: own } of file.imports) {
        if (own !== undefined) continue;
        const folders = [PURE_PACKAGES[from] ?? []].flat();
        if (!folders.some(folder => file.path.startsWith(folder))) yield `imports ${from}`;
      }
      for (const used of globalsUsed(file, OUTER_WORLD)) yield `uses ${used}`;
    });
    expect(faults).toEqual([]);
  });

  it('uses every file, starting from the entry points', () => {
    const reached = new Set<string>();
    const reach = (path: string) => {
      if (reached.has(path)) return;
      reached.add(path);
      for (const { file } of byPath.get(path)?.imports ?? []) if (file !== undefined) reach(file);
    };
    for (const { path } of product) if (isEntry(path)) reach(path);
    const unreached = product.map(({ path }) => path).filter(path => !reached.has(path));
    expect(unreached).toEqual([]);
  });
});

describe('the inside of mqtt', () => {
  const isInside = (path: string | undefined): path is string =>
    path?.startsWith('src/broker/mqtt/') === true;
  const files = product.filter(({ path }) => isInside(path));
  const importsOf = (path: string) =>
    byPath
      .get(path)!
      .imports.map(({ file }) => file)
      .filter(isInside);
  const placeOf = (path: string) => MQTT_ORDER.indexOf(path.split('/')[3]!);

  it('lets imports go one way between its folders', () => {
    const faults = offenders(files, function* ({ path }) {
      if (placeOf(path) < 0) yield 'has no place in the order';
      for (const file of importsOf(path)) if (placeOf(file) > placeOf(path)) yield `imports ${file}`;
    });
    expect(faults).toEqual([]);
  });
});

describe('promises to the operator', () => {
  const words = (files: readonly SourceFile[]) =>
    new Set(files.flatMap(({ text }) => text.match(/\w+/g) ?? []));

  it('reads every configuration key somewhere', () => {
    const read = words(
      product.filter(({ path }) => !/^src\/broker\/config\/(config|keys|schema|sources)\.ts$/.test(path)),
    );
    expect([...configLeaves().keys()].filter(key => !read.has(key.slice(key.lastIndexOf('.') + 1)))).toEqual(
      [],
    );
  });

  it('counts every metric somewhere', () => {
    const { text } = byPath.get('src/common/base/metrics.ts')!;
    const declared = [...text.matchAll(/^export const ([A-Z_]+) = (?:counter|gauge|histogram)\(/gm)].map(
      ([, name]) => name!,
    );
    expect(declared).toHaveLength(METRICS.length);
    const counted = words(product.filter(({ path }) => path !== 'src/common/base/metrics.ts'));
    expect(declared.filter(name => !counted.has(name))).toEqual([]);
  });
});

describe('files', () => {
  const lacksGit = lacks(
    existsSync('.git') ? undefined : 'they need a clone, to tell which files are committed',
  );

  it.skipIf(lacksGit)('has at the top level what belongs there', () => {
    const tracked = execFileSync('git', ['ls-files'], { encoding: 'utf8' }).trim().split('\n');
    const top = new Set(tracked.map(path => path.split('/', 1)[0]!).filter(name => !name.startsWith('.')));
    expect([...top].filter(name => !TOP_LEVEL.has(name))).toEqual([]);
  });

  it('has an entry file with its design in every component', () => {
    const faults = components
      .filter(name => NO_ENTRY[name] === undefined)
      .map(name => `${folderOf(name)}/${name}.ts`)
      .map(path => [path, byPath.get(path) ?? byPath.get(`${path}x`)] as const)
      .filter(([, entry]) => !entry || headCommentLines(entry) < HEAD_COMMENT_LINES_MIN)
      .map(
        ([path, entry]) =>
          `${path}: ${entry ? `${headCommentLines(entry)} lines of head comment` : 'missing'}`,
      );
    expect(faults).toEqual([]);
  });

  it('names files in kebab-case, and none index or utils', () => {
    const faults = everything
      .map(({ path }) => path)
      .filter(path => {
        const name = path.slice(path.lastIndexOf('/') + 1);
        const isKebab =
          /^[a-z][a-z\d]*(-[a-z\d]+)*(\.(fuzz|prop))?(\.(test|bench|contract|config|deploy))?\.tsx?$/.test(
            name,
          );
        return !isKebab || /^(index|utils?|helpers?)\.ts$/.test(name);
      });
    expect(faults).toEqual([]);
  });

  it('nests folders at most two below a layer, not counting io', () => {
    const depth = (path: string) => path.split('/').filter(name => name !== 'io').length;
    expect(product.map(({ path }) => path).filter(path => depth(path) > 5)).toEqual([]);
  });

  it(`keeps functions under ${FUNCTION_LINES_MAX} lines`, () => {
    const measured = everything.filter(({ path }) => !path.startsWith('test/'));
    const long = measured.flatMap(file =>
      functionLengths(file)
        .filter(({ lines }) => lines > FUNCTION_LINES_MAX)
        .map(({ lines }) => `${file.path} ${lines}`),
    );
    expect(long).toEqual([]);
  });
});

describe('words', () => {
  it('uses no retired word in a name', () => {
    const faults = offenders(everything, function* (file) {
      // The word is retired as a name for an incarnation. The test of an operator's life has it only in its paths.
      const path = file.path.replace(/^test\/(support\/model|model|long\/operations)\/life\b/, '');
      for (const name of new Set([path, ...identifiers(file)]))
        if (wordsOf(name).some(word => RETIRED_WORD.test(word))) yield name;
    });
    expect(faults).toEqual([]);
  });

  it('has a Session, a Connection and a Subscription only in mqtt', () => {
    const declaration =
      /^(?:export )?(?:abstract )?(?:class|interface|type) (?:Session|Connection|Subscription)\b/gm;
    const others = product.filter(({ path }) => component(path) !== 'mqtt');
    expect(offenders(others, ({ text }) => text.match(declaration) ?? [])).toEqual([]);
  });

  // The compiler does not check tests, and vitest imports a missing name as undefined.
  it('imports only names that are exported', () => {
    const exported = new Map(everything.map(file => [file.path, exportedNames(file)]));
    const faults = offenders(everything, function* ({ imports }) {
      for (const { file, names } of imports)
        for (const name of names) if (exported.get(file)?.includes(name) === false) yield `imports ${name}`;
    });
    expect(faults).toEqual([]);
  });

  it('names only files that exist in comments', () => {
    const paths = [...TOP_LEVEL]
      .flatMap(name => (statSync(name).isDirectory() ? filesIn(name) : name))
      .map(path => `/${path}`);
    const faults = offenders(everything, function* (file) {
      for (const { text, line } of comments(file))
        for (const name of filesNamed(text))
          if (!paths.some(path => path.endsWith(`/${name}`))) yield `line ${line} names ${name}`;
    });
    expect(faults).toEqual([]);
  });

  it('names only identifiers that exist in comments of the product', () => {
    const words = new Set(product.flatMap(wordsInCode));
    const faults = offenders(product, function* (file) {
      for (const { text, line } of comments(file))
        for (const name of identifiersNamed(text))
          if (!words.has(name) && !FOREIGN_NAMES.includes(name) && !FOREIGN_CONSTANT.test(name))
            yield `line ${line} names ${name}`;
    });
    expect(faults).toEqual([]);
  });

  it('names releases only where old data is migrated, and where old nodes are refused', () => {
    const others = product.filter(
      ({ path }) => !/\/migrate\/|^src\/common\/contract\/host-ports\.ts$/.test(path),
    );
    expect(offenders(others, ({ text }) => text.match(RELEASE_NUMBER) ?? [])).toEqual([]);
  });

  it('opens no comment of the product with a pronoun clause', () => {
    const faults = offenders(product, function* (file) {
      for (const { text, line } of comments(file))
        if (/^[/*\s]*(What|Whoever|Who|Those|Of) /.test(text)) yield `line ${line}`;
    });
    expect(faults).toEqual([]);
  });
});

describe('style', () => {
  it('spreads no literal into another to save lines', () => {
    const faults = offenders(everything, function* (file) {
      for (const { argument, start } of nodesOf(file, 'SpreadElement'))
        if (/^(Object|Array)Expression$/.test((argument as SyntaxNode).type))
          yield `line ${lineAt(file, start)}`;
    });
    expect(faults).toEqual([]);
  });

  it('takes the random numbers of tests from the seed', () => {
    const tests = everything.filter(({ path }) => path.startsWith('test/'));
    expect(offenders(tests, file => globalsUsed(file, new Set(['Math.random'])))).toEqual([]);
  });

  it('awaits each property test, which could otherwise never fail', () => {
    const faults = offenders(everything, function* (file) {
      for (const { index } of file.text.matchAll(/(?<!await )fc\.assert\(/g))
        yield `line ${lineAt(file, index)}`;
    });
    expect(faults).toEqual([]);
  });

  it('exports by name, except from worker entries and where a tool wants it', () => {
    const faults = offenders(everything, function* ({ path, tree }) {
      const isExempt = path.startsWith('workers/') || path.endsWith('.config.ts');
      for (const { type } of tree.body as { type: string }[]) {
        if (type === 'ExportDefaultDeclaration' && !isExempt) yield 'has a default export';
        if (type === 'ExportAllDeclaration') yield 'is a barrel';
      }
    });
    expect(faults).toEqual([]);
  });

  it('imports our own files with their .js suffix', () => {
    const faults = offenders(everything, function* ({ imports }) {
      for (const { from, file } of imports)
        if (file !== undefined && !byPath.has(file)) yield `imports ${from}`;
    });
    // Built entry points and worker files are reached by path in some tests; generated code and plugins in JavaScript are not read here.
    const isKnown = /^test\/.*(dist\/|\/mixed\/plugin\.js$)|\/schema\/gen\/[a-z-]+\.js$/;
    expect(faults.filter(fault => !isKnown.test(fault))).toEqual([]);
  });

  it('names interfaces for their role', () => {
    const faults = offenders(everything, file =>
      nodesOf(file, 'TSInterfaceDeclaration')
        .map(({ id }) => String((id as SyntaxNode).name))
        .filter(name => /^I[A-Z][a-z]/.test(name)),
    );
    expect(faults).toEqual([]);
  });

  it('leaves no work for later and no test switched off', () => {
    const later = new RegExp(
      `\\b(${['TO', 'FIX', 'XX'].map((start, at) => start + ['DO', 'ME', 'X'][at]).join('|')})\\b`,
    );
    const off = /\b(?:describe|it|test|suite)\.(?:only|skip|todo|fails)\b/;
    const faults = offenders(everything, function* ({ path, text }) {
      if (later.test(text)) yield 'leaves work for later';
      if (path.startsWith('test/') && off.test(text) && path !== 'test/tidy.test.ts')
        yield 'switches a test off or others away';
    });
    expect(faults).toEqual([]);
  });
});

describe('the checks themselves', () => {
  const source = (text: string, path = 'src/mqtt/codec/x.ts') => parseSource(path, text);

  it('see globals, but not members, keys, types or local names', () => {
    const used = (text: string) =>
      globalsUsed(source(text), OUTER_WORLD).map(entry => entry.split(' ', 1)[0]);
    expect(used('const at = Date.now(); setTimeout(run, 1); const x = Math.random();')).toEqual([
      'Date',
      'setTimeout',
      'Math.random',
    ]);
    expect(
      used('function process(n: number) { return process(n); } let a: Date; b.fetch(); c = { crypto: 1 };'),
    ).toEqual([]);
    expect(used('// Date.now()\nconst text = "Date.now()"; const re = /Date/;')).toEqual([]);
  });

  it('see every kind of import', () => {
    const { imports } = source(
      "import type { A } from '../a.js'; import { b } from './b.js'; export { c } from '../../c/c.js'; const d = await import('node:fs'); export type { E } from './e.js';",
    );
    expect(imports).toEqual([
      { from: '../a.js', file: 'src/mqtt/a.ts', names: ['A'], isType: true },
      { from: './b.js', file: 'src/mqtt/codec/b.ts', names: ['b'], isType: false },
      { from: '../../c/c.js', file: 'src/c/c.ts', names: [], isType: false },
      { from: 'node:fs', file: undefined, names: [], isType: false },
      { from: './e.js', file: 'src/mqtt/codec/e.ts', names: [], isType: true },
    ]);
  });

  it('see comments, but not their likeness in strings and regular expressions', () => {
    const file = source("const a = 'x // y'; // one\nconst b = /[/*]/; /* see raft/log.ts and Node.js */");
    expect(comments(file)).toEqual([
      { text: '// one', line: 1 },
      { text: '/* see raft/log.ts and Node.js */', line: 2 },
    ]);
    expect(filesNamed(comments(file)[1]!.text)).toEqual(['raft/log.ts']);
  });

  it('split names into words', () => {
    expect(wordsOf('#isSameLife')).toEqual(['is', 'same', 'life']);
    expect(wordsOf('KV_LANE_MAX')).toEqual(['kv', 'lane', 'max']);
    expect(wordsOf('ControlPlane')).toEqual(['control', 'plane']);
  });

  it('measure functions and head comments', () => {
    const file = source(
      `import { a } from './a.js';\n\n/**\n * one\n */\nfunction f() {\n  return () => {\n    a();\n  };\n}\n`,
    );
    expect(functionLengths(file).map(({ lines }) => lines)).toEqual([5, 3]);
    expect(headCommentLines(file)).toBe(3);
    expect(headCommentLines(source('const a = 1;\n/** late */\n'))).toBe(0);
  });
});
