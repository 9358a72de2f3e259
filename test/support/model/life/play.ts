/**
 * Plays an operator's life on a busy system of real nodes. Features that pass their own tests on a calm node meet each
 * other here.
 *
 * A seed draws the plan (plan.ts). In each of its steps the operator does one action (actions.ts), while publishers
 * publish, subscribers come and go, the disk may be slow, and a fleet of devices may reconnect at once
 * (rounds.ts, traffic.ts).
 * Panels share topics for their wills and commands. Then the traffic settles, and the oracle (oracle.ts)
 * judges what the clients have recorded (history.ts). It makes no exception but those of allowances.ts.
 *
 * The simulator plays the same rounds, and replays them exactly (sim/traffic/scenarios.ts).
 * Here the seed fixes the plan but not its timing, so a race may need several runs to fail again. No verdict depends on the
 * machine's speed: a missing message is a fault only at the deadline of all tests.
 */
import type { SeededRandom } from '../../sim/random.js';
import { formatTally, saveTally } from '../../sim/tally.js';
import { PERFORM } from './actions.js';
import { RISING_CLOCK } from './client.js';
import { Connectors } from './connectors.js';
import type { Effects } from './history.js';
import { describePlan, type Plan, type Step, TENANTS } from './plan.js';
import { Records } from './records.js';
import { END_TOPIC, Rounds } from './rounds.js';
import { Site } from './site.js';

const SESSIONS_LEFT = /the stop (leaves|abandons) some sessions/;

/** Returns the events and the tally of the run. Throws an error with the plan, the evidence and `replay` if a guarantee is broken. */
export async function play(plan: Plan, random: SeededRandom, replay: string): Promise<string> {
  const run = new Run(plan, random);
  try {
    await run.start();
    for (const [at, step] of plan.steps.entries()) await run.playStep(step, at);
    const tally = formatTally({
      suite: 'life',
      seeds: 1,
      rounds: run.rounds.history.rounds.length,
      uses: run.rounds.uses,
    });
    saveTally(tally);
    return [...run.site.events, tally].join('\n');
  } catch (error) {
    console.error(run.site.logs());
    const parts = [
      `The plan: ${describePlan(plan)}`,
      `The events:\n${run.site.events.join('\n')}`,
      `Replay: ${replay}`,
    ];
    throw new Error([(error as Error).message, ...parts].join('\n\n'), { cause: error });
  } finally {
    await run.close();
  }
}

class Run {
  readonly site: Site;
  readonly rounds: Rounds;
  private readonly plan: Plan;
  private readonly random: SeededRandom;
  private readonly records: Records;
  private readonly connectors: Connectors;

  constructor(plan: Plan, random: SeededRandom) {
    this.plan = plan;
    this.random = random.fork('actions');
    const site = (this.site = new Site(plan));
    this.records = new Records(site);
    this.rounds = new Rounds(plan, random.fork('traffic'), {
      clock: RISING_CLOCK,
      receiveMaximum: 200,
      route: (tenant, preferred) => site.route(tenant, preferred),
      note: words => site.note(words),
      setFlushDelay: ms => site.disk.setDelay(ms),
      drops: () => site.drops(),
      timeouts: () => site.timeouts(),
      review: () => this.review(),
    });
    this.connectors = new Connectors(this.rounds.history, this.records);
  }

  async start(): Promise<void> {
    this.site.note('the nodes start');
    await this.site.start();
    await this.records.create();
    for (const tenant of TENANTS)
      await this.site
        .api()
        .ask('POST /publish', { tenant }, { topic: END_TOPIC, payload: '.', qos: 1, retain: true });
    await this.rounds.connect();
  }

  playStep(step: Step, at: number): Promise<void> {
    const { site, rounds, records, connectors, random } = this;
    const willGoBack = this.plan.steps.slice(at).some(later => later.action === 'go-back');
    const host = site.hosts[step.node]!;
    const context = { site, host, traffic: rounds.traffic, records, connectors, random, willGoBack };
    for (const { broker } of site.hosts) broker.clearLog();
    site.note(`step ${at + 1}: ${step.action}`);
    return rounds.play(step, ({ beganAt }) => PERFORM[step.action]({ ...context, beganAt }));
  }

  private async review(): Promise<Effects> {
    const { site } = this;
    await this.records.check();
    const effects: Effects = {};
    if (SESSIONS_LEFT.test(site.logs()))
      effects.leavesSessionsTo = site.isCluster ? 'other nodes' : 'next start';
    // An overloaded machine can make a node miss another in any step.
    const separated = site.separated();
    return separated.length > 0 ? { ...effects, hasOutage: true, separated } : effects;
  }

  async close(): Promise<void> {
    this.rounds.traffic.close();
    await this.site.remove();
    await this.connectors.close();
  }
}
