/**
 * Shrinks a failing program by deleting parts of it. A race does not fail on every run, so a candidate that passed is tried
 * again in the next pass, which the shrinkers of fast-check do not do.
 */
import type { Program, Step } from './program.js';

const REQUIRED: ReadonlySet<string> = new Set(['client', 'do', 'filter', 'topic']);

/** Returns the smallest program found for which `fails` holds. It ends when a pass removes nothing, or when `isOver` says so. */
export async function shrink(
  program: Program,
  fails: (candidate: Program) => Promise<boolean>,
  isOver: () => boolean,
): Promise<Program> {
  let smallest = program;
  for (let before: Program | undefined; before !== smallest;) {
    before = smallest;
    for (const candidatesOf of [withoutRound, withoutClient, withoutStep, withSimplerStep]) {
      // After a success the same position holds the next candidate.
      for (let at = 0; !isOver();) {
        const candidate = candidatesOf(smallest)[at]?.filter(round => round.length > 0);
        if (candidate === undefined) break;
        if (await fails(candidate)) smallest = candidate;
        else at++;
      }
    }
  }
  return smallest;
}

function withoutRound(program: Program): Program[] {
  return program.map((_, at) => program.toSpliced(at, 1)).reverse();
}

function withoutClient(program: Program): Program[] {
  const clientOf = (step: Step) => (step.do === 'pause' ? undefined : step.client);
  const clients = new Set(program.flat().map(clientOf));
  return [...clients].map(client => program.map(round => round.filter(step => clientOf(step) !== client)));
}

function withoutStep(program: Program): Program[] {
  return program.flatMap((round, at) => round.map((_, step) => program.with(at, round.toSpliced(step, 1))));
}

function withSimplerStep(program: Program): Program[] {
  return program.flatMap((round, at) =>
    round.flatMap((step, index) => simpler(step).map(other => program.with(at, round.with(index, other)))),
  );
}

function simpler(step: Step): Step[] {
  if (step.do === 'pause') return [];
  const without = (field: string) =>
    Object.fromEntries(Object.entries(step).filter(([key]) => key !== field));
  const steps = Object.keys(step)
    .filter(field => !REQUIRED.has(field))
    .map(field => without(field) as unknown as Step);
  if (step.do === 'publish' && (step.count ?? 1) > 2)
    steps.push({ ...step, count: Math.ceil(step.count! / 2) });
  return steps;
}
