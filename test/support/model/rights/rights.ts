/**
 * Generated programs in which rights change. program.ts has their steps, server.ts the model, and runner.ts and operator.ts
 * play them. The broker has stored users, and its rights come from the stored rules and then from plugin.mjs.
 */
import { resolve } from 'node:path';
import type { Settings } from '../../e2e/broker.js';
import { randomFor } from '../../seed.js';
import { generateProgram, type Program } from './program.js';
import { type Deployment, runProgram, type Violation } from './runner.js';

/** A program spends most of its time waiting for the broker to check its sessions again. */
const PROGRAMS_AT_ONCE = 10;
const SHRINK_MS = 60_000;

export function rightsSettings(takesWider: boolean): Settings {
  const plugin = { kind: 'plugin', module: resolve('test/support/model/rights/plugin.mjs') };
  return {
    'admin.port': 0,
    'auth.login': JSON.stringify([{ kind: 'users' }]),
    'auth.rights': JSON.stringify([{ kind: 'rules' }, plugin]),
    'auth.widerSubscriptions': takesWider ? 'filter' : 'refuse',
    // The programs check what a user receives from a session that another user has left.
    'features.takeoverByOtherUsers': true,
  };
}

interface Failure {
  readonly program: Program;
  readonly violation: Violation;
}

/** Plays `count` programs, which depend on the seed and on `name`. Fails with all violations, and one shrunk program. */
export async function expectRightsPrograms(
  deployment: Deployment,
  name: string,
  count: number,
): Promise<void> {
  const programs = Array.from({ length: count }, (_, at) =>
    generateProgram(randomFor(`rights ${name} ${at}`)),
  );
  const failures = await failuresOf(deployment, programs);
  if (failures.length === 0) return;
  const { program, violation } = await shrink(deployment, failures[0]!);
  throw new Error(
    [
      `${failures.length} of ${count} programs have failed:`,
      ...failures.map(failure => `${programs.indexOf(failure.program) + 1}. ${failure.violation.message}`),
      `The first one, shrunk, fails with ${violation.message}:`,
      ...program.map(step => JSON.stringify(step)),
    ].join('\n'),
  );
}

/** Deletes steps, from the last to the first, for as long as the same rule is violated. */
async function shrink(deployment: Deployment, failure: Failure): Promise<Failure> {
  const endMs = performance.now() + SHRINK_MS;
  let smallest = failure;
  for (let at = failure.program.length - 1; at >= 0 && performance.now() < endMs; at--) {
    const program = smallest.program.toSpliced(at, 1);
    const violation = await runProgram(program, deployment);
    if (violation?.rule === failure.violation.rule) smallest = { program, violation };
  }
  return smallest;
}

async function failuresOf(deployment: Deployment, programs: readonly Program[]): Promise<Failure[]> {
  const waiting = programs.values();
  const failures: Failure[] = [];
  const work = async () => {
    for (const program of waiting) {
      const violation = await runProgram(program, deployment);
      if (violation !== undefined) failures.push({ program, violation });
    }
  };
  await Promise.all(Array.from({ length: PROGRAMS_AT_ONCE }, work));
  return failures;
}
