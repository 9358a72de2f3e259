/** Runs a program against a deployment, and has the model judge what the clients saw. */
import { TIMINGS } from '../../../src/common/base/timings.js';
import { connect, unique } from '../e2e/client/client.js';
import type { AnyTarget } from '../e2e/client/wire.js';
import { REAL_CLOCK, type TestClock } from '../e2e/clock.js';
import { until } from '../e2e/deadline.js';
import { check, type Violation } from './checker.js';
import { ProgramClient, ProtocolError, type Run } from './client.js';
import { History } from './history.js';
import { CLIENTS, type Program, type Round } from './program.js';
import type { Profile } from './server.js';

export interface Deployment {
  /** The places where clients connect. */
  readonly nodes: readonly AnyTarget[];
  /** The default is the real time. */
  readonly clock?: TestClock;
  readonly profile: Profile;
  /** The shortest time after which a node or a thread stops waiting for another. The messages of a round that takes longer are not judged. */
  readonly timeoutMs: number;
  /** Stops a node, and returns the function that continues it. Without this, `pause` steps do nothing. */
  readonly pause?: (node: number) => () => void;
}

export interface Result {
  readonly history: History;
  readonly violations: readonly Violation[];
}

/** A pause is far shorter than any time-out, so it suspends no guarantee. */
const PAUSE_MS = 200;
/** A pause ends sooner, this long after the last step, when the last messages have reached the paused node. */
const LINGER_MS = 20;
/**
 * A server repeats a status within this time. No marker follows a repeat, and a later one only goes unjudged.
 */
const REPEAT_MS = 1000;

/** `name` keeps the ids and topics of the run apart from those of others. */
export async function runProgram(
  program: Program,
  deployment: Deployment,
  name = unique('r'),
): Promise<Result> {
  const runner = new Runner(deployment, name);
  const { history } = runner;
  try {
    await runner.play(program);
    return { history, violations: check(history, deployment.profile) };
  } catch (error) {
    if (!(error instanceof ProtocolError)) throw error;
    return {
      history,
      violations: [{ rule: 'protocol', text: `${error.message} in round ${history.round}` }],
    };
  } finally {
    runner.destroy();
  }
}

class Runner {
  readonly history = new History();
  private readonly deployment: Deployment;
  private readonly run: Run;
  private readonly clients: readonly ProgramClient[];
  private hasRetainedMarker = false;

  constructor(deployment: Deployment, name: string) {
    this.deployment = deployment;
    this.run = { clock: REAL_CLOCK, ...deployment, name, history: this.history };
    this.clients = CLIENTS.map(client => new ProgramClient(this.run, client));
  }

  async play(program: Program): Promise<void> {
    const startMs = this.run.clock.now();
    for (const round of program) await this.playRound(round);
    // A last round empties the queues of the sessions that are offline.
    const offline = this.clients.filter(
      ({ connection, hasStoredSession }) => !connection && hasStoredSession,
    );
    if (offline.length > 0) await this.playRound(offline.map(resumption));
    await this.awaitReturned();
    if (this.deployment.profile.repeatsStatuses && this.history.sent.some(({ isStatus }) => isStatus))
      await this.run.clock.sleep(REPEAT_MS);
    await this.cleanUp();
    this.history.isLong = this.run.clock.now() - startMs >= TIMINGS.memberAwayMs;
  }

  /** Waits for the messages that members have returned to their groups, because no marker follows those. */
  private async awaitReturned(): Promise<void> {
    const { history, deployment } = this;
    const isShared = history.changes.some(
      ({ request }) => request.kind === 'subscribe' && request.subscription.group,
    );
    const isDone = () => check(history, deployment.profile).every(({ rule }) => rule !== 'returned');
    // After the deadline, the final check reports what is missing.
    if (isShared)
      await until('returned messages have arrived', isDone, this.run.clock).catch(() => undefined);
  }

  destroy(): void {
    for (const client of this.clients) client.destroy();
  }

  private async playRound(round: Round): Promise<void> {
    const { history, deployment } = this;
    const startMs = this.run.clock.now();
    const { sleep } = this.run.clock;
    const pause = round.find(step => step.do === 'pause');
    const resume = pause && deployment.pause?.(pause.node % deployment.nodes.length);
    const steps = this.each(this.clients, async client => {
      for (const step of round)
        if (step.do !== 'pause' && step.client === client.name) await client.play(step);
    });
    if (resume !== undefined)
      await Promise.race([steps.then(() => sleep(LINGER_MS)), sleep(PAUSE_MS)]).finally(resume);
    await steps;
    await this.settle(startMs);
    if (history.sent.some(({ retain, round }) => retain && round === history.round))
      await this.readRetained();
    history.round++;
  }

  /** Records the retained messages of the run. The retained marker follows them. */
  private async readRetained(): Promise<void> {
    const { name, nodes, history } = this.run;
    const reader = await connect(nodes[history.round % nodes.length]!, {
      clientId: `reader${history.round}-${name}`,
    });
    const [marker, startMs] = [this.markerTopic('retained'), this.run.clock.now()];
    await reader.subscribe(`+/${name}/#`);
    await reader.subscribe(marker);
    const payloads = new Map<string, string>();
    for (let next = await reader.receive(); next.topic !== marker; next = await reader.receive())
      payloads.set(next.topic.replace(`/${name}/`, '/'), next.payload.toString());
    this.noteDuration(startMs);
    history.readings.push({ round: history.round, payloads });
    await reader.disconnect();
  }

  /**
   * Waits until all that the round has caused has arrived, so that a message that is still missing is lost.
   *
   * 1. No marker can follow the last message of a connection that has ended, or its will. Such a client therefore connects
   *    once more, because the server handles the end of a connection before it accepts the next one with the same client id.
   * 2. Each client subscribes to a retained marker, which follows the retained messages of its earlier subscriptions.
   * 3. Each client publishes a marker of QoS 1 and one of QoS 0. They follow its messages on their ways to all other clients.
   */
  private async settle(startMs: number): Promise<void> {
    const visitors = this.clients.filter(({ isUnsettled }) => isUnsettled);
    await this.each(visitors, client => client.connect(resumption(client)));
    const online = this.clients.filter(({ connection }) => connection !== undefined);
    await this.each(online, client => client.untilAcknowledged());
    if (online.length === 0) return this.noteDuration(startMs);
    if (!this.hasRetainedMarker) {
      online[0]!.post(this.markerTopic('retained'), 'retained', 1, true);
      await online[0]!.untilAcknowledged();
      this.hasRetainedMarker = true;
    }
    const { round } = this.history;
    const topic = this.markerTopic(`${round}`);
    await this.each(online, async client => {
      client.markers.clear();
      await client.subscribeToMarkers([topic, this.markerTopic('retained')]);
      await client.until('the retained marker', () => client.markers.has('retained'));
    });
    this.noteDuration(startMs);
    const markers = online.flatMap(({ name }) => [1, 0].map(qos => `${round} ${name} ${qos}`));
    await this.each(online, async client => {
      client.post(topic, `${round} ${client.name} 1`, 1, false);
      await client.untilAcknowledged();
      client.post(topic, `${round} ${client.name} 0`, 0, false);
      await client.until('the markers', () => markers.every(marker => client.markers.has(marker)));
      await client.confirm();
    });
    await this.each(visitors, client => client.leave());
    for (const client of visitors) client.isUnsettled = false;
  }

  /** Ends the part of a round in which a node may have stopped waiting for another. */
  private noteDuration(startMs: number): void {
    const { history, deployment } = this;
    if (this.run.clock.now() - startMs >= deployment.timeoutMs) history.slowRounds.add(history.round);
  }

  /** Removes the sessions and retained messages of the run from the broker, which other tests share. */
  private async cleanUp(): Promise<void> {
    await this.each(this.clients, client => client.leave());
    const run = { ...this.run, history: new History() };
    const names = this.clients
      .filter((client, at) => client.hasStoredSession || at === 0)
      .map(({ name }) => name);
    const retained = new Set(this.history.sent.filter(({ retain }) => retain).map(({ topic }) => topic));
    await this.each(
      names.map(name => new ProgramClient(run, name)),
      async client => {
        await client.connect({ client: client.name, do: 'connect' });
        if (client.name === CLIENTS[0]) {
          for (const topic of retained) client.post(client.onWire(topic), '', 1, true);
          client.post(this.markerTopic('retained'), '', 1, true);
          await client.untilAcknowledged();
        }
        await client.leave();
      },
    );
  }

  /** Returns a topic that no filter of a program matches. */
  private markerTopic(name: string): string {
    return `marker/${this.run.name}-markers/${name}`;
  }

  /** Lets all clients act at once. The first failure ends the waits of the others. */
  private async each(
    clients: readonly ProgramClient[],
    act: (client: ProgramClient) => Promise<void>,
  ): Promise<void> {
    const acts = clients.map(act);
    try {
      await Promise.all(acts);
    } catch (error) {
      for (const client of clients) client.fail('was interrupted');
      await Promise.allSettled(acts);
      throw error;
    }
  }
}

/** Returns the step by which a client that is offline returns to its session, if it has one, on its last node. */
function resumption({ name, last, hasStoredSession }: ProgramClient) {
  const { node, version } = last!;
  return {
    client: name,
    do: 'connect',
    node,
    version,
    session: hasStoredSession ? 'persistent' : undefined,
  } as const;
}
