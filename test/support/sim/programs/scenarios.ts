/**
 * Plays the programs of test/support/model on simulated nodes, with the generator, the runner and the checker of the real ones. The seed
 * draws the program, the nodes and every delay, so a race replays exactly. `--shrink` makes a failing program small.
 */
import { REPLY_TIMEOUT_MS } from '../../../../src/broker/mqtt/dispatch/egress.js';
import { cutAllClients } from '../../e2e/client/client.js';
import { generateChurn, generateProgram } from '../../model/generator.js';
import { formatProgram, type Program } from '../../model/program.js';
import { type Deployment, runProgram } from '../../model/runner.js';
import { SHOALMQ } from '../../model/server.js';
import { shrink } from '../../model/shrink.js';
import { drawWorld, formAndSplit } from '../devices/drawn-world.js';
import { targetOf } from '../devices/wire.js';
import type { RunSettings } from '../playable.js';
import { failureOf, type Outcome, outcomeOf } from '../played.js';
import { SeededRandom } from '../random.js';

export const PROGRAM_SCENARIOS = [
  { name: 'programs-node', about: 'a lone node with up to four mqtt threads and two stores', size: 1 },
  { name: 'programs-cluster', about: 'three unequal nodes, which pause and may have split ranges', size: 3 },
];

type Follow = (line: string) => void;

export async function playProgram(
  { size }: { readonly size: number },
  { seed, hosts, shrinks }: RunSettings,
  follow?: Follow,
): Promise<Outcome> {
  const play = (program: Program, follow?: Follow) => playOnce(program, seed, hosts || size, follow);
  const random = new SeededRandom(seed);
  const whole = random.pick([generateProgram, generateChurn])(random);
  if (!shrinks) return play(whole, follow);
  const ruleBrokenBy = async (program: Program) => (await play(program)).failure?.split(':', 1)[0];
  const rule = await ruleBrokenBy(whole);
  const fails = async (program: Program) => (await ruleBrokenBy(program)) === rule;
  return play(rule === undefined ? whole : await shrink(whole, fails, () => false), follow);
}

async function playOnce(program: Program, seed: number, size: number, follow?: Follow): Promise<Outcome> {
  const queuesQos0 = new SeededRandom(seed).fork('settings').chance(0.4);
  const world = drawWorld(seed, size, { features: { queueQos0: queuesQos0 } });
  const { time, clock, nodes } = world;
  const deployment: Deployment = {
    clock,
    nodes: nodes.map(targetOf),
    profile: { ...SHOALMQ, queuesQos0 },
    timeoutMs: REPLY_TIMEOUT_MS,
    pause: at => world.freeze(nodes[at]!),
  };
  time.trace.follow = follow;
  try {
    formAndSplit(world, 'c', 'b');
    const { history, violations } = await clock.drive(runProgram(program, deployment, 'run'));
    const rounds = history.round - history.slowRounds.size;
    const [failure] = violations.map(({ rule, text }) => `${rule}: ${text}`);
    const story = () => `${formatProgram(program)}\n${history.format()}`;
    follow?.(story());
    return {
      ...outcomeOf(time, [{ what: 'copies', text: String(history.received.length) }], failure),
      rounds,
      trace: () => [...time.trace.lines(), ...story().split('\n')],
    };
  } catch (error) {
    return failureOf(time, error);
  } finally {
    cutAllClients();
  }
}
