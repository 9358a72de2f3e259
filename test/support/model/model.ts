/**
 * Model-based tests: generated programs of MQTT clients run against a real broker, and a sequential model judges the result.
 *
 *     it('behaves like the model', () => expectPrograms(clusterOf(hosts), 'three nodes', cases(10)));
 *
 * | file | purpose |
 * | --- | --- |
 * | program.ts, generator.ts | the steps of clients, and their seeded generation |
 * | runner.ts, client.ts, history.ts | playing a program over sockets, and the record of what happened |
 * | server.ts | the model |
 * | checker.ts, timeline.ts | the outcomes that the model allows when steps race |
 * | shrink.ts | making a failing program small |
 * | cases.ts | programs that have found faults |
 * | mosquitto.ts, split.ts | two further deployments: mosquitto, and a cluster whose tenant is split |
 *
 * A program has up to four racing clients, with all MQTT options, takeovers, moves and paused nodes. It passes if a sequential
 * server could have produced its outcome. Programs use ids and topics of their own, so any broker or cluster can run them.
 * mosquitto does, which checks the model. After `splitTenant(hosts)`, each program spans two ranges of sessions and two of
 * retained messages.
 *
 * A failure prints the shrunk program and all events of its run. Add the program to cases.ts. The seed fixes the programs but
 * not their timing, so a race may need several runs to fail again; in the simulator it replays (sim/programs/scenarios.ts).
 * A round is not judged if it takes longer than 750 ms,
 * because some guarantees end there, and the programs then go on until as many other rounds have been judged.
 * Expiries, limits and the death of nodes are not part of the model.
 *
 * Further models are in folders of their own:
 *
 * | folder | generates | checks | tests |
 * | --- | --- | --- | --- |
 * | rights/ | changes of rules, users and bans, while clients come and go | Exactly the allowed messages and wills arrive. | `model-rights` |
 * | explain/ | situations with rules, quotas, full queues, groups, bridges and tenants | A message arrives as Explain has said. | `explain` |
 * | loads/ | payloads of up to 4 MB, 400 publishers, and 1,000 receivers of any speed | Each node stays within 384 MiB, nobody is disconnected, and every loss is counted. | `long/loads` |
 * | mixed/ | tenants with bursts, retained floods, wills, groups and stalled readers | Nothing is foreign, damaged or unanswered, and every loss is counted. | `sim/overload`, `long/model-tiny` |
 * | life/ | an operator's backups, reloads, stops, outages and upgrades under load | Nothing is lost uncounted, reordered, repeated or foreign, and each status ends true. | `long/life`, `sim/traffic` |
 * | conversations/ | 200 conversations of a device | The packets are those of mosquitto, but for the documented differences. | `long/conversations` |
 */

import { REPLY_TIMEOUT_MS } from '../../../src/broker/mqtt/dispatch/egress.js';
import { timingsAt } from '../../../src/common/base/timings.js';
import type { Target } from '../e2e/client/wire.js';
import type { ClusterHost } from '../e2e/cluster-host.js';
import { DEADLINE_MS } from '../e2e/deadline.js';
import { randomFor } from '../seed.js';
import { CASES } from './cases.js';
import { generateProgram } from './generator.js';
import { formatProgram, type Program } from './program.js';
import { type Deployment, type Result, runProgram } from './runner.js';
import { type Profile, SHOALMQ } from './server.js';
import { shrink } from './shrink.js';

/** The departures from the standard are those of mosquitto 2.0.11. */
export const MOSQUITTO: Profile = {
  mergesOverlaps: false,
  keepsOptions: true,
  sendsRetainedToGroups: true,
  dropsWillOnTakeover: true,
  overtakesQueue: true,
};

type Failure = Result & { readonly program: Program };

const PROGRAMS_AT_ONCE = 3;
/** A candidate for a smaller program is given up when it has passed this often. */
const SHRINK_RUNS = 12;
const SHRINK_MS = 60_000;

export function brokerOf(broker: Target, profile = SHOALMQ): Deployment {
  return { nodes: [broker], profile, timeoutMs: REPLY_TIMEOUT_MS };
}

/** Returns the deployment whose clients connect to `hosts`. With `mayPause`, programs stop these nodes for moments. */
export function clusterOf(
  hosts: readonly ClusterHost[],
  { mayPause = false, queuesQos0 = false } = {},
): Deployment {
  const scale = hosts[0]!.broker.options.env?.SHOALMQ_TIME_SCALE ?? process.env.SHOALMQ_TIME_SCALE ?? 1;
  const timeoutMs = Math.min(REPLY_TIMEOUT_MS, timingsAt(Number(scale)).claimWaitMs);
  let isPaused = false;
  // Programs that run at once do not add up their pauses.
  const pause = (node: number) => {
    if (isPaused) return () => undefined;
    isPaused = true;
    hosts[node]!.signal('SIGSTOP');
    return () => {
      hosts[node]!.signal('SIGCONT');
      isPaused = false;
    };
  };
  return {
    nodes: hosts.map(({ broker }) => broker),
    profile: { ...SHOALMQ, queuesQos0 },
    timeoutMs,
    ...(mayPause && { pause }),
  };
}

/** Plays `count` generated programs, which depend on the seed and on `name`. Fails with the first violation, shrunk. */
export function expectPrograms(deployment: Deployment, name: string, count: number): Promise<void> {
  const programs = Array.from({ length: count }, (_, at) => generateProgram(randomFor(`${name} ${at}`)));
  return expectAllowed(deployment, programs);
}

/** Plays each program of cases.ts `times` times. */
export function expectCases(deployment: Deployment, times: number): Promise<void> {
  return expectAllowed(deployment, Array(times).fill(Object.values(CASES)).flat());
}

async function expectAllowed(deployment: Deployment, programs: readonly Program[]): Promise<void> {
  const first = await judgeEnough(deployment, programs);
  if (first === undefined) return;
  const { rule, text } = first.violations[0]!;
  const isSame = ({ violations }: Result) => violations.some(violation => violation.rule === rule);
  const endMs = performance.now() + SHRINK_MS;
  let smallest = first;
  const fails = async (candidate: Program) => {
    const failure = await findFailure(deployment, Array(SHRINK_RUNS).fill(candidate), isSame);
    smallest = failure ?? smallest;
    return failure !== undefined;
  };
  // A broken protocol may mean a wait until the deadline in each run.
  if (rule !== 'protocol') await shrink(first.program, fails, () => performance.now() > endMs);
  throw new Error(
    [
      `Program ${programs.indexOf(first.program) + 1} of ${programs.length} failed: ${text}`,
      `It was shrunk from ${first.program.flat().length} to ${smallest.program.flat().length} steps:`,
      formatProgram(smallest.program),
      ...smallest.violations.map(violation => `${violation.rule}: ${violation.text}`),
      smallest.history.format(),
    ].join('\n'),
  );
}

/** Plays the programs in turn, until one fails or as many rounds have been judged as they have. */
async function judgeEnough(
  deployment: Deployment,
  programs: readonly Program[],
): Promise<Failure | undefined> {
  const wanted = programs.flat().length;
  let [judged, slow, judgedAtMs] = [0, 0, performance.now()];
  const count = ({ history, violations }: Result) => {
    judged += history.round - history.slowRounds.size;
    slow += history.slowRounds.size;
    if (history.round > history.slowRounds.size) judgedAtMs = performance.now();
    return violations.length > 0;
  };
  let failure = await findFailure(deployment, programs, count);
  // A program that runs alone has the best chance of quick rounds.
  for (let at = 0; failure === undefined && judged < wanted; at++) {
    if (performance.now() - judgedAtMs > DEADLINE_MS)
      throw new Error(`Only ${judged} of ${wanted} rounds were judged, because ${slow} were too slow.`);
    failure = await findFailure(deployment, [programs[at % programs.length]!], count);
  }
  console.log(`${judged} rounds were judged, and ${slow} were too slow.`);
  return failure;
}

/** Runs programs, several at once, until `fails` holds for a result. */
async function findFailure(
  deployment: Deployment,
  programs: readonly Program[],
  fails: (result: Result) => boolean,
): Promise<Failure | undefined> {
  const waiting = [...programs];
  let failure: Failure | undefined;
  const work = async () => {
    while (failure === undefined && waiting.length > 0) {
      const program = waiting.shift()!;
      const result = await runProgram(program, deployment);
      if (fails(result)) failure ??= { ...result, program };
    }
  };
  await Promise.all(Array.from({ length: PROGRAMS_AT_ONCE }, work));
  return failure;
}
