/**
 * Plays an operator's life on a busy system of real nodes. Features that pass their own tests on a calm node meet each
 * other here.
 *
 * A seed draws the plan (plan.ts). In each of its steps the operator does one action (actions.ts), while publishers
 * publish, subscribers come and go, the disk may be slow, and a fleet of devices may reconnect at once
 * (traffic.ts).
 * Panels share topics for their wills and commands. Then the traffic settles, and the oracle (oracle.ts)
 * judges what the clients have recorded (history.ts).
 *
 * The seed fixes the plan but not its timing, so a race may need several runs to fail again. No verdict depends on the
 * machine's speed: a missing message is a fault only at the deadline of all tests.
 */
import { connect, sleep } from '../../e2e/client/client.js';
import type { Target } from '../../e2e/client/wire.js';
import { DEADLINE_MS } from '../../e2e/deadline.js';
import type { SeededRandom } from '../../sim/random.js';
import { PERFORM } from './actions.js';
import { loginOf, now } from './client.js';
import { Connectors } from './connectors.js';
import { emptyHistory, type History, type Observation, type Round } from './history.js';
import { isFinal, judge, type Violation } from './oracle.js';
import { describeFields, describePlan, type Plan, type Step, TENANTS, type Tenant } from './plan.js';
import { Records } from './records.js';
import { Site } from './site.js';
import { Traffic } from './traffic.js';

/** The publishers run this long after the action. */
const MARGIN_MS = 500;
export const PANEL_ACTS_MAX = { during: 6, after: 1 };
/** A slow disk stays slow for at least the first time, and for at most the second. */
const SLOW_MS_MIN = 2500;
const SLOW_MS_MAX = 6000;
/** The oracle is asked when no message has arrived for this long. */
const QUIET_MS = 300;
const EXAMPLES_PER_RULE = 5;
/** This retained topic is read last. A session's lookups run in order, so it shows that the others are complete. */
export const END_TOPIC = 'end';
/** An overloaded machine can make a node miss another in any step. */
const NODE_LOST = /a host is lost|a link to another node makes no progress/;
const SESSIONS_LEFT = /the stop leaves some sessions/;

/** Returns the events of the run. Throws an error with the plan, the evidence and `replay` if a guarantee is broken. */
export async function play(plan: Plan, random: SeededRandom, replay: string): Promise<string> {
  const run = new Run(plan, random);
  try {
    await run.start();
    for (const [at, step] of plan.steps.entries()) await run.playStep(step, at);
    return run.site.events.join('\n');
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
  private readonly plan: Plan;
  private readonly random: SeededRandom;
  private readonly history: History;
  private readonly traffic: Traffic;
  private readonly records: Records;
  private readonly connectors: Connectors;
  private dropsBefore = new Map<string, number>();
  private timeoutsBefore = 0;

  constructor(plan: Plan, random: SeededRandom) {
    this.plan = plan;
    this.random = random.fork('actions');
    this.site = new Site(plan);
    this.history = emptyHistory(plan.queuesQos0);
    this.records = new Records(this.site);
    this.connectors = new Connectors(this.history, this.records);
    this.traffic = new Traffic(plan, {
      history: this.history,
      random: random.fork('traffic'),
      receiveMaximum: 200,
      route: (tenant, preferred) => this.site.route(tenant, preferred),
    });
  }

  async start(): Promise<void> {
    this.site.note('the nodes start');
    await this.site.start();
    await this.records.create();
    for (const tenant of TENANTS)
      await this.site
        .api()
        .ask('POST /publish', { tenant }, { topic: END_TOPIC, payload: '.', qos: 1, retain: true });
    const round = { beganAt: now(), hasOldRelease: this.plan.steps[0]!.hasOldRelease };
    this.history.rounds.push(round);
    this.site.note('the clients connect');
    await this.traffic.connect();
    await this.settle(round, 0);
  }

  async playStep(step: Step, at: number): Promise<void> {
    const { site, traffic, records, random } = this;
    const { action, node, offsetMs, flushMs, awaitsWills, hasOldRelease } = step;
    const round: Round = { beganAt: now(), awaitsWills, hasOldRelease };
    const willGoBack = this.plan.steps.slice(at).some(later => later.action === 'go-back');
    const context = {
      site,
      host: site.hosts[node]!,
      traffic,
      records,
      connectors: this.connectors,
      random,
      beganAt: round.beganAt,
      willGoBack,
    };
    this.history.rounds.push(round);
    site.note(`step ${at + 1}: ${action}`);
    await traffic.begin(step);
    site.disk.setDelay(flushMs);
    const timer = setTimeout(() => site.disk.setDelay(0), SLOW_MS_MAX);
    const [effects] = await Promise.all([
      sleep(Math.max(0, offsetMs)).then(() => {
        round.actedAt = now();
        return PERFORM[action](context);
      }),
      traffic.operatePanels(PANEL_ACTS_MAX.during),
      sleep(Math.max(0, -offsetMs)).then(() => traffic.storm(step)),
      sleep(flushMs > 0 ? SLOW_MS_MIN : 0),
    ]).finally(() => clearTimeout(timer));
    Object.assign(round, effects);
    site.disk.setDelay(0);
    await Promise.all([sleep(MARGIN_MS), traffic.operatePanels(PANEL_ACTS_MAX.after)]);
    await traffic.end();
    await this.settle(round, node);
  }

  /** Waits until the oracle finds nothing, and then clears the round's arrivals, counts and logs. */
  private async settle(round: Round, node: number): Promise<void> {
    const { site, traffic, history } = this;
    await this.records.check();
    await this.quiet();
    if (NODE_LOST.test(site.logs())) round.hasGaps = true;
    round.leavesSessions = site.isCluster && SESSIONS_LEFT.test(site.logs());
    await traffic.repeatStatuses(round);
    const deadline = now() + DEADLINE_MS;
    for (let pauseMs = QUIET_MS; ; pauseMs = Math.min(2 * pauseMs, 5000)) {
      await traffic.answered();
      await this.quiet();
      const observation = await this.observe(node);
      round.hasTimeouts = (await site.timeouts()) > this.timeoutsBefore;
      const violations = judge(history, observation);
      const summary = `${this.arrivalCount} arrivals; drops: ${describeFields(observation.drops) || 'none'}`;
      if (violations.length === 0) {
        site.note(`settled with ${summary}`);
        break;
      }
      if (violations.some(isFinal) || now() > deadline)
        throw new Error(
          `${describeViolations(violations)}\nThe round had ${summary}; ${JSON.stringify(round)}`,
        );
      await sleep(pauseMs);
    }
    for (const receiver of history.receivers) receiver.earlierArrivals = receiver.arrivals.splice(0);
    for (const { broker } of site.hosts) broker.clearLog();
    this.dropsBefore = await site.drops();
    this.timeoutsBefore = await site.timeouts();
  }

  private get arrivalCount(): number {
    return this.history.receivers.reduce((sum, { arrivals }) => sum + arrivals.length, 0);
  }

  private async quiet(): Promise<void> {
    const deadline = now() + DEADLINE_MS;
    for (let count = -1; count !== this.arrivalCount; await sleep(QUIET_MS)) {
      if (now() > deadline) throw new Error('Messages keep arriving, although nobody publishes.');
      count = this.arrivalCount;
    }
  }

  private async observe(node: number): Promise<Observation> {
    const retained = new Map(
      (
        await Promise.all(TENANTS.map(tenant => readRetained(this.site.route(tenant, node)!.target, tenant)))
      ).flat(),
    );
    const drops: Record<string, number> = {};
    for (const [key, count] of await this.site.drops()) {
      const [reason, added] = [key.split('/')[1]!, count - (this.dropsBefore.get(key) ?? 0)];
      if (added > 0) drops[reason] = (drops[reason] ?? 0) + added;
    }
    return { retained, drops };
  }

  async close(): Promise<void> {
    this.traffic.close();
    await this.site.remove();
    await this.connectors.close();
  }
}

export async function readRetained(target: Target, tenant: Tenant): Promise<[string, string][]> {
  const reader = await connect(target, loginOf(tenant));
  await reader.subscribe('+/+/#');
  await reader.subscribe(END_TOPIC);
  const entries: [string, string][] = [];
  for (let next = await reader.receive(); next.topic !== END_TOPIC; next = await reader.receive())
    if (next.retain) entries.push([`${tenant}/${next.topic}`, next.payload.toString()]);
  await reader.disconnect();
  return entries;
}

export function describeViolations(violations: readonly Violation[]): string {
  const lines = [...new Set(violations.map(({ rule }) => rule))].flatMap(rule => {
    const all = violations.filter(one => one.rule === rule);
    const examples = all.slice(0, EXAMPLES_PER_RULE).map(({ evidence }) => `  ${evidence}`);
    return [`The rule "${rule}" is broken ${all.length} times:`, ...examples];
  });
  return lines.join('\n');
}
