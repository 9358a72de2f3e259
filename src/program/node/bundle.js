/**
 * The last step of `npm run build`: bundles the command, `import 'shoalmq'` and the worker threads into a few files in
 * dist/bundle. Unbundled, Node.js spends a third of the start-up time resolving and opening files, again in each
 * thread.
 *
 * Packages stay external, except zod, which has a file for each human language. The bundle keeps the folders of dist,
 * because pool.ts finds the workers by relative path. Each folder is bundled separately, because shared code would be
 * split into small files again.
 *
 * The dashboard is bundled for browsers, with its packages and their licences, into dist/bundle/dashboard.
 */
import { copyFileSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename } from 'node:path';
import { rolldown } from 'rolldown';

const ENTRIES = {
  'src/program/cli': ['cli'],
  'src/program/embed': ['embed'],
  workers: readdirSync('workers').map(file => basename(file, '.ts')),
};

const { dependencies, peerDependencies } = JSON.parse(readFileSync('package.json', 'utf8'));
// The codecs of the Kafka client have an entry of their own, and must share its classes.
const external = [
  ...Object.keys({ ...dependencies, ...peerDependencies }),
  '@platformatic/kafka/apis',
].filter(name => name !== 'zod');
const licence = `/*! Of zod, which is part of this file:\n\n${readFileSync('node_modules/zod/LICENSE', 'utf8')}*/`;
const hasZod = ({ moduleIds }) => moduleIds?.some(id => /node_modules.zod/.test(id));

/** Loads the compiler's source maps, so that the bundle's maps lead to TypeScript. Only `node --enable-source-maps` reads them. */
const compiledMaps = {
  name: 'compiled-maps',
  load: id =>
    existsSync(`${id}.map`)
      ? { code: readFileSync(id, 'utf8'), map: readFileSync(`${id}.map`, 'utf8') }
      : null,
};

/**
 * Saves memory in each thread of the command. An `import` of a built-in module evaluates all its lazy exports, and so loads modules
 * that nothing uses. Each import is replaced within its line, so the source maps stay valid.
 */
const leanImports = {
  name: 'lean-imports',
  renderChunk: code => ({
    code: code.replace(
      /^import (\{[^}]*\}) from ("node:[\w/]+");$/gm,
      (_, names, id) => `const ${names.replaceAll(' as ', ': ')} = process.getBuiltinModule(${id});`,
    ),
    map: null,
  }),
};

rmSync('dist/bundle', { recursive: true, force: true });
for (const [folder, names] of Object.entries(ENTRIES)) {
  const input = names.map(name => `dist/${folder}/${name}.js`);
  const bundle = await rolldown({
    input,
    platform: 'node',
    external,
    plugins: folder === 'src/program/embed' ? [compiledMaps] : [compiledMaps, leanImports],
    checks: { ineffectiveDynamicImport: false },
  });
  const { output } = await bundle.write({
    // Tests of crashes import classes from the chunks by name.
    minifyInternalExports: false,
    // Code that is always loaded stays in one file, even if later chunks share it. That would deadlock the command,
    // whose entry awaits those chunks at its top level.
    codeSplitting: folder !== 'src/program/embed' || { groups: [{ name: 'start', tags: ['$initial'] }] },
    // V8 keeps the source of each file in each thread's heap, and takes two bytes a character if one is not Latin-1.
    comments: { legal: true, annotation: false, jsdoc: false },
    minify: { compress: false, mangle: false, codegen: { removeWhitespace: false, asciiOnly: true } },
    dir: `dist/bundle/${folder}`,
    // pool.ts looks for the workers from three folders below the root, also when a worker starts another one.
    chunkFileNames: ({ name }) =>
      folder === 'workers' && name === 'pool' ? 'program/node/pool.js' : '[name].js',
    sourcemap: true,
    sourcemapExcludeSources: true,
    banner: chunk => (hasZod(chunk) ? licence : ''),
  });
  if (folder === 'workers' && output.some(hasZod))
    throw new Error(
      'A worker imports zod, which takes megabytes in each thread. Import only types from schemas.',
    );
}
await bundleDashboard('dist/bundle/dashboard');
writeFileSync('dist/cli.js', "#!/usr/bin/env node\nimport './bundle/src/program/cli/cli.js';\n", {
  mode: 0o755,
});

async function bundleDashboard(dir) {
  const bundle = await rolldown({
    input: 'src/admin/dashboard/dashboard.tsx',
    platform: 'browser',
    // MQTT.js comes bundled for browsers, and is copied as it is.
    external: ['mqtt'],
    // A shared file may import one that needs Node.js, for a function that the browser does not use.
    treeshake: { moduleSideEffects: id => id.includes('node_modules') },
  });
  await bundle.write({ dir, minify: true, paths: { mqtt: './mqtt.js' } });
  const text = path => readFileSync(path, 'utf8');
  copyFileSync('node_modules/mqtt/dist/mqtt.esm.js', `${dir}/mqtt.js`);
  for (const name of ['page.html', 'icon.svg']) copyFileSync(`src/admin/dashboard/${name}`, `${dir}/${name}`);
  const styles = ['node_modules/uplot/dist/uPlot.min.css', 'src/admin/dashboard/style.css'];
  writeFileSync(`${dir}/style.css`, styles.map(text).join('\n'));
  const licences = [
    'preact/LICENSE',
    'uplot/LICENSE',
    'temporal-polyfill/LICENSE',
    'mqtt/LICENSE.md',
    'hyparquet/LICENSE',
    'hyparquet-writer/LICENSE',
  ];
  writeFileSync(
    `${dir}/licences.txt`,
    licences.map(path => `${path}\n\n${text(`node_modules/${path}`)}`).join('\n\n'),
  );
}
