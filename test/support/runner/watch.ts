/** In watch mode, builds the product before each run, because tests load it from dist. */
import { spawnSync } from 'node:child_process';
import type { TestProject } from 'vitest/node';

/** The compiler also emits code that has type errors, and a failed bundler leaves no bundle. So no old code remains. */
function build(): void {
  for (const step of ['npx tsc', 'node src/program/node/bundle.js'])
    spawnSync(step, { shell: true, stdio: 'inherit' });
}

export function setup(project: TestProject): void {
  if (!project.vitest.config.watch) return;
  build();
  project.onTestsRerun(build);
}
