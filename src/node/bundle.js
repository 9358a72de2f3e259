/**
 * What `npm run build` does last: the files of the command, of `import 'shoalmq'` and of the worker threads become a few, in
 * dist/bundle. Node.js takes a third of a start for finding and opening them one by one, in each thread anew.
 *
 * Packages stay where npm has put them, but for zod, which has a file for each human language. The folders are those of dist,
 * since pool.ts finds the worker threads by them. Each is a bundle of its own: what they shared would be cut into small files again.
 */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { rolldown } from 'rolldown';

const ENTRIES = { 'src/cli': ['cli'], 'src/embed': ['embed'], workers: ['mqtt', 'match', 'apply'] };

const { dependencies } = JSON.parse(readFileSync('package.json', 'utf8'));
const external = Object.keys(dependencies).filter(name => name !== 'zod');
const licence = `/*! Of zod, which is part of this file:\n\n${readFileSync('node_modules/zod/LICENSE', 'utf8')}*/`;

rmSync('dist/bundle', { recursive: true, force: true });
for (const [folder, names] of Object.entries(ENTRIES)) {
  const input = names.map(name => `dist/${folder}/${name}.js`);
  const bundle = await rolldown({
    input,
    platform: 'node',
    external,
    checks: { ineffectiveDynamicImport: false },
  });
  await bundle.write({
    dir: `dist/bundle/${folder}`,
    chunkFileNames: '[name].js',
    banner: ({ moduleIds }) => (moduleIds.some(id => /node_modules.zod/.test(id)) ? licence : ''),
  });
}
writeFileSync('dist/cli.js', "#!/usr/bin/env node\nimport './bundle/src/cli/cli.js';\n", { mode: 0o755 });
