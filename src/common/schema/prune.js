/** The last step of generate.sh: removes the methods that no code calls from the classes in a folder. */
import { globSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

/** A method with its comment and its overloads, as flatc lays it out. */
const METHOD = /^(?:\/\*\*\n(?: \*.*\n)+)?(?:static )?(\w+)\([\s\S]*?^\}\n\n?/gm;

const read = path => readFileSync(path, 'utf8');
const callers = globSync(join(import.meta.dirname, '../../../{src,test}/**/*.ts'))
  .map(read)
  .filter(code => code.includes('schema/gen/'))
  .join('\n');

function pruned(code) {
  const all = callers + code;
  const rest = code.replace(METHOD, (method, name) => (new RegExp(`\\.${name}\\b`).test(all) ? method : ''));
  return rest === code ? code : pruned(rest);
}

for (const path of globSync(join(process.argv[2], '*.ts'))) writeFileSync(path, pruned(read(path)));
