/**
 * What `npm run build` does last: the files of the command, of its worker threads and of `import 'shoalmq'` become a few, in
 * dist/bundle. Node.js takes a third of a start for finding and opening them one by one, in each thread anew.
 *
 * Packages stay where npm has put them, but for zod, which has a file for each human language. The folders are those of dist,
 * since pool.ts finds the worker threads by them.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { rolldown } from 'rolldown';

const ENTRIES = ['src/cli/cli', 'src/embed/embed', 'workers/mqtt', 'workers/match', 'workers/apply'];

const { dependencies } = JSON.parse(readFileSync('package.json', 'utf8'));
const licence = readFileSync('node_modules/zod/LICENSE', 'utf8');
const bundle = await rolldown({
  input: Object.fromEntries(ENTRIES.map(name => [name, `dist/${name}.js`])),
  platform: 'node',
  external: Object.keys(dependencies).filter(name => name !== 'zod'),
});
await bundle.write({
  dir: 'dist/bundle',
  chunkFileNames: 'src/parts/[name].js',
  cleanDir: true,
  minifyInternalExports: false,
  banner: ({ moduleIds }) =>
    moduleIds.some(id => /node_modules.zod/.test(id))
      ? `/*! Of zod, which is part of this file:\n\n${licence}*/`
      : '',
});
writeFileSync('dist/cli.js', "#!/usr/bin/env node\nimport './bundle/src/cli/cli.js';\n", { mode: 0o755 });
