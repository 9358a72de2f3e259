import { execFileSync } from 'node:child_process';
import { expect, it } from 'vitest';

const MODULE = new URL('../../../../../dist/src/storage/kv/io/cache-advice.js', import.meta.url).href;

it('leaves the descriptor open, and prints no warning', () => {
  const program = `
    import { fstatSync, openSync } from 'node:fs';
    import { adviseRandomReads, logAdviceFailureTo } from ${JSON.stringify(MODULE)};
    logAdviceFailureTo({ warn: console.log });
    process.on('warning', ({ message }) => console.log(message));
    const fd = openSync(process.execPath, 'r');
    for (let call = 0; call < 10; call++) {
      adviseRandomReads(fd);
      gc();
      await new Promise(setImmediate);
    }
    console.log(fstatSync(fd).isFile());`;
  const args = ['--expose-gc', '--input-type=module', '--eval', program];
  expect(execFileSync(process.execPath, args, { encoding: 'utf8' })).toBe('true\n');
});

it('logs only its first failure', () => {
  const program = `
    import { adviseRandomReads, logAdviceFailureTo } from ${JSON.stringify(MODULE)};
    logAdviceFailureTo({ warn: (_, message) => console.log(message) });
    for (const closed of [1000, 1001]) adviseRandomReads(closed);`;
  const output = execFileSync(process.execPath, ['--input-type=module', '--eval', program], {
    encoding: 'utf8',
  });
  expect(output).toMatch(/^the store cannot limit the read-ahead.*\n$/);
});
