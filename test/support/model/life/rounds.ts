/** Plays the traffic of a plan round by round, on real or simulated nodes, and has the oracle judge each round. */
import { connect } from '../../e2e/client/client.js';
import type { AnyTarget } from '../../e2e/client/wire.js';
import { DEADLINE_MS } from '../../e2e/deadline.js';
import type { SeededRandom } from '../../sim/random.js';
import { type ClientContext, loginOf } from './client.js';
import { addUses, type Uses } from './deviations.js';
import {
  addEffects,
  type Effects,
  emptyHistory,
  type History,
  type Observation,
  type Round,
} from './history.js';
import { isFinal, judge, type Violation } from './oracle.js';
import { describeFields, type Plan, type Step, type Tenant } from './plan.js';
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
/** After a fault, replays and repeats get this long to make a true state false again. */
export const WATCHED_MS = 12_000;

/** The nodes on which the rounds are played. Each tenant must retain a message on `END_TOPIC`. */
export interface Nodes extends Pick<ClientContext, 'clock' | 'route' | 'receiveMaximum'> {
  note(words: string): void;
  setFlushDelay(ms: number): void;
  /** Returns the counts of drops by `node/process/reason`. */
  drops(): Promise<ReadonlyMap<string, number>>;
  /** Returns the number of waits that have timed out. */
  timeouts(): Promise<number>;
  /** Is called when the traffic has ended. Returns the effects that the nodes have reported in this round. */
  review(): Promise<Effects>;
}

export class Rounds {
  readonly history: History;
  readonly traffic: Traffic;
  /** How often the settled rounds have needed each allowance. */
  readonly uses: Uses = {};
  private readonly plan: Plan;
  private readonly nodes: Nodes;
  private dropsBefore: ReadonlyMap<string, number> = new Map();
  private timeoutsBefore = 0;

  constructor(plan: Plan, random: SeededRandom, nodes: Nodes) {
    this.plan = plan;
    this.nodes = nodes;
    this.history = emptyHistory(plan);
    this.traffic = new Traffic(plan, { ...nodes, history: this.history, random });
  }

  /** Plays the first round, in which the clients connect. */
  async connect(): Promise<void> {
    const round = { beganAt: this.nodes.clock.now() };
    this.history.rounds.push(round);
    this.nodes.note('the clients connect');
    await this.traffic.connect();
    await this.settle(round, 0);
  }

  /** Plays the traffic of a step around `act`. Throws an error with the evidence if a guarantee is broken. */
  async play(step: Step, act: (round: Round) => Promise<Effects>): Promise<void> {
    const { nodes, traffic } = this;
    const { now, sleep, after } = nodes.clock;
    const { node, offsetMs, flushMs, awaitsWills } = step;
    const round: Round = { beganAt: now(), awaitsWills };
    this.history.rounds.push(round);
    await traffic.begin(step);
    nodes.setFlushDelay(flushMs);
    const cancel = after(SLOW_MS_MAX, () => nodes.setFlushDelay(0));
    const [effects] = await Promise.all([
      sleep(Math.max(0, offsetMs)).then(() => {
        round.actedAt = now();
        return act(round);
      }),
      traffic.operatePanels(PANEL_ACTS_MAX.during),
      sleep(Math.max(0, -offsetMs)).then(() => traffic.storm(step)),
      sleep(flushMs > 0 ? SLOW_MS_MIN : 0),
    ]).finally(cancel);
    addEffects(round, effects);
    nodes.setFlushDelay(0);
    await Promise.all([sleep(MARGIN_MS), traffic.operatePanels(PANEL_ACTS_MAX.after)]);
    await traffic.end();
    await this.settle(round, node);
  }

  /** Waits until the oracle finds nothing, and then clears the round's arrivals and counts. */
  private async settle(round: Round, node: number): Promise<void> {
    const { nodes, traffic, history } = this;
    const { now, sleep } = nodes.clock;
    await this.quiet();
    addEffects(round, await nodes.review());
    await traffic.repeatStatuses(round);
    const deadline = now() + DEADLINE_MS;
    for (let pauseMs = QUIET_MS; ; pauseMs = Math.min(2 * pauseMs, 5000)) {
      await traffic.answered();
      await this.quiet();
      const observation = await this.observe(node);
      round.hasTimeouts = (await nodes.timeouts()) > this.timeoutsBefore;
      const { violations, uses } = judge(history, observation);
      const drops = observation.drops.map(counts => describeFields(counts) || 'none').join(', ');
      const summary = `${this.arrivalCount} arrivals; drops by node: ${drops}`;
      if (violations.length === 0) {
        addUses(this.uses, uses);
        nodes.note(`settled with ${summary}`);
        break;
      }
      if (violations.some(isFinal) || now() > deadline)
        throw new Error(
          `${describeViolations(violations)}\nThe round had ${summary}; ${JSON.stringify(round)}`,
        );
      await sleep(pauseMs);
    }
    for (const receiver of history.receivers) receiver.earlierArrivals = receiver.arrivals.splice(0);
    this.dropsBefore = await nodes.drops();
    this.timeoutsBefore = await nodes.timeouts();
  }

  private get arrivalCount(): number {
    return this.history.receivers.reduce((sum, { arrivals }) => sum + arrivals.length, 0);
  }

  private async quiet(): Promise<void> {
    const { now, sleep } = this.nodes.clock;
    const deadline = now() + DEADLINE_MS;
    for (let count = -1; count !== this.arrivalCount; await sleep(QUIET_MS)) {
      if (now() > deadline) throw new Error('Messages keep arriving, although nobody publishes.');
      count = this.arrivalCount;
    }
  }

  private async observe(node: number): Promise<Observation> {
    const tenants = [...new Set(this.plan.subscribers.map(({ tenant }) => tenant))];
    const retained = new Map(
      (
        await Promise.all(tenants.map(tenant => readRetained(this.nodes.route(tenant, node)!.target, tenant)))
      ).flat(),
    );
    const drops = this.plan.nodes.map((): Record<string, number> => ({}));
    for (const [key, count] of await this.nodes.drops()) {
      const [at, , reason] = key.split('/');
      const [counts, added] = [drops[Number(at)]!, count - (this.dropsBefore.get(key) ?? 0)];
      if (added > 0) counts[reason] = (counts[reason] ?? 0) + added;
    }
    return { retained, drops };
  }
}

export async function readRetained(target: AnyTarget, tenant: Tenant): Promise<[string, string][]> {
  const reader = await connect(target, { ...loginOf(tenant), clientId: '' });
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
