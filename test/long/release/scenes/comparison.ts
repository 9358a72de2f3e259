/**
 * Plays a scene on the releases and on the present build, step by step together, and compares what their clients get.
 *
 * 1. The nodes start, and the panels act. The other clients connect and subscribe. Absent receivers leave.
 * 2. The publishers send their load, and the connected receivers catch up.
 * 3. A node is stopped, restarted or killed. Some devices die, and the others reconnect.
 * 4. The absent and stalled sessions return. The devices are silent, and then get a command.
 * 5. The retained values are read.
 *
 * A slow machine makes the comparison more lenient. The releases are counted once they have been quiet for a while, and the
 * present build then has the whole deadline to reach their counts. A cluster whose nodes have timed each other out is not judged.
 */
import { sleep } from '../../../e2e/client/client.js';
import { DEADLINE_MS } from '../../../e2e/deadline.js';
import { Clients } from './clients.js';
import { Deployment } from './deployment.js';
import { FALSE_WILLS, FEWER_MESSAGES, STARVED, WRONG_RESULTS } from './exceptions.js';
import { Fleet } from './fleet.js';
import { playPanels } from './panels.js';
import { type Scene, sum } from './scene.js';
import { BURST_MS_MAX, type Stream, streamsOf, willStreamName } from './streams.js';
import { Traffic } from './traffic.js';

export interface Build {
  readonly name: string;
  readonly cli: string;
}

interface Run {
  readonly name: string;
  readonly deployment: Deployment;
  readonly clients: Clients;
  readonly fleet: Fleet;
  readonly tenants: readonly Traffic[];
}

/** This is longer than any rate of a scene pauses a publisher. */
const QUIET_MS = 15_000;
const POLL_MS = 100;

let lastTurn: Promise<unknown> = Promise.resolve();

/** Scenes take turns with the steps that need the CPU, so that they do not starve each other. They wait together. */
function inTurn(step: () => Promise<void>): Promise<void> {
  const turn = lastTurn.then(step);
  lastTurn = turn.catch(() => undefined);
  return turn;
}

function runOf(scene: Scene, { name, cli }: Build): Run {
  const [deployment, clients] = [new Deployment(scene, cli), new Clients()];
  const tenants = scene.tenants.map(tenant => new Traffic(tenant, deployment, clients));
  return { name, deployment, clients, fleet: new Fleet(scene, deployment, clients), tenants };
}

export class Comparison {
  /** The differences that are no failures, each with its reason. */
  readonly notes: string[] = [];
  private readonly scene: Scene;
  private readonly releases: readonly Run[];
  private readonly present: Run;
  private readonly faults: string[] = [];

  /** Without releases, only the wills of living devices are judged. */
  constructor(scene: Scene, releases: readonly Build[], present: Build) {
    this.scene = scene;
    this.releases = releases.map(build => runOf(scene, build));
    this.present = runOf(scene, present);
  }

  /** Returns the differences in which the present build is worse. */
  async play(): Promise<string[]> {
    const streams = streamsOf(this.scene);
    await inTurn(async () => {
      for (const { deployment } of [...this.releases, this.present]) await deployment.start();
      await this.onAll(async ({ deployment, clients, fleet, tenants }) => {
        await Promise.all(this.scene.sharedTopics.map(topic => playPanels(topic, deployment, clients)));
        await deployment.constrain();
        await Promise.all([fleet.connect(), ...tenants.map(tenant => tenant.connect())]);
        await Promise.all(tenants.map(tenant => tenant.publish()));
      });
    });
    await this.compareCounts(streams.filter(({ isLive }) => isLive));
    await this.onAll(async ({ fleet, tenants }) => {
      for (const tenant of tenants) tenant.leave();
      await fleet.fail();
      await Promise.all([fleet.command(), ...tenants.map(tenant => tenant.resumeSessions())]);
    });
    await this.compareCounts(streams.filter(({ isLive }) => !isLive));
    this.checkWills();
    if (this.releases.length === 0) return this.faults;
    this.compareRefusals();
    this.compareExtras(streams);
    await this.compareRetained();
    if (!this.releases.some(({ clients }) => streams.some(({ name }) => clients.countOf(name) > 0)))
      throw new Error('no release has delivered a message, so the scene compares nothing');
    return this.faults;
  }

  /** Returns the drops and the warnings of the present build. */
  diagnosis(): Promise<string[]> {
    return this.present.deployment.diagnosis();
  }

  close(): Promise<void> {
    return this.onAll(async ({ clients, fleet, deployment }) => {
      clients.dropAll();
      fleet.close();
      await deployment.remove();
    });
  }

  /** Waits for all builds even if one fails, so that none starts a node after `close`. */
  private async onAll(step: (run: Run) => Promise<void>): Promise<void> {
    const runs = [this.present, ...this.releases];
    for (const [at, result] of (await Promise.allSettled(runs.map(step))).entries())
      if (result.status === 'rejected')
        throw new Error(`the scene could not be played on ${runs[at].name}`, { cause: result.reason });
  }

  private async compareCounts(streams: readonly Stream[]): Promise<void> {
    const deadlineMs = performance.now() + DEADLINE_MS;
    await Promise.all(this.releases.map(({ clients }) => untilQuiet(clients, streams)));
    const countsOf = ({ name }: Stream) => this.releases.map(({ clients }) => clients.countOf(name));
    const goals = streams.map(stream => ({
      stream,
      goal: Math.min(Math.max(0, ...countsOf(stream)), this.comparedMaxOf(stream)),
      exception: FEWER_MESSAGES.find(({ applies }) => applies(stream, this.scene)),
    }));
    const { clients } = this.present;
    const missed = () => goals.filter(({ stream, goal }) => clients.countOf(stream.name) < goal);
    while (missed().some(({ exception }) => !exception) && performance.now() < deadlineMs)
      await sleep(POLL_MS);
    for (const { stream, exception } of missed()) {
      const others = countsOf(stream).map((count, at) => `${count} on ${this.releases[at].name}`);
      this.report(`${stream.name}: ${clients.countOf(stream.name)}, but ${others.join(' and ')}`, exception);
    }
  }

  private comparedMaxOf({ name, comparedMax, comparedMaxIfLate }: Stream): number {
    const loadMs = Math.round(Math.max(...this.present.tenants.map(tenant => tenant.loadMs)));
    if (comparedMaxIfLate === undefined || loadMs <= BURST_MS_MAX) return comparedMax;
    this.notes.push(`${name}: only ${comparedMaxIfLate} are compared, because the burst took ${loadMs} ms`);
    return comparedMaxIfLate;
  }

  private compareExtras(streams: readonly Stream[]): void {
    const { clients } = this.present;
    for (const { name, willOf } of streams) {
      const repeats = clients.repeatsOf(name);
      const better = this.releases.find(run => run.clients.repeatsOf(name) < repeats);
      if (better)
        this.report(`${name}: ${repeats} repeats, but ${better.clients.repeatsOf(name)} on ${better.name}`);
      if (willOf && this.releases.every(run => run.clients.countOf(name) < clients.countOf(name)))
        this.report(`${name}: published, but by no release`);
    }
    for (const { name } of this.scene.sharedTopics)
      this.compareTopic(name, 'delivers', run => run.clients.copiesOf(name).join(', '));
  }

  private async compareRetained(): Promise<void> {
    const values = new Map<Run, Map<string, string>>();
    await this.onAll(async run => void values.set(run, await run.deployment.readRetained()));
    const topics = new Set([...values.values()].flatMap(payloads => [...payloads.keys()]));
    // The timing decides whether a session is back in time after a kill (FALSE_WILLS).
    for (const [at, { dies, isPersistent }] of this.scene.devices.entries())
      if (!dies && isPersistent && this.scene.stop === 'kill') topics.delete(`wills/${at}`);
    for (const topic of topics) this.compareTopic(topic, 'retains', run => values.get(run)!.get(topic) ?? '');
  }

  /** The result for a topic must be that of a release which is not known to be wrong. */
  private compareTopic(topic: string, verb: string, resultOf: (run: Run) => string): void {
    const result = resultOf(this.present);
    const faultOf = ({ name }: Run) =>
      WRONG_RESULTS.find(({ applies }) => applies({ release: name, topic }, this.scene));
    const isConfirmed = this.releases.some(run => !faultOf(run) && resultOf(run) === result);
    for (const run of this.releases)
      if (resultOf(run) !== result && (!isConfirmed || faultOf(run)))
        this.report(`${topic} ${verb} "${result}", but "${resultOf(run)}" on ${run.name}`, faultOf(run));
  }

  private compareRefusals(): void {
    for (const [name, answer] of this.present.clients.refused)
      if (this.releases.every(({ clients }) => clients.admitted.has(name)))
        this.report(`${name}: refused (${answer}), but all releases admitted it`);
  }

  private checkWills(): void {
    for (const [at, device] of this.scene.devices.entries()) {
      if (device.dies || this.present.clients.countOf(willStreamName(at)) === 0) continue;
      const exception = FALSE_WILLS.find(({ applies }) => applies(device, this.scene));
      this.report(`device ${at}: reported dead, but it is alive`, exception);
    }
  }

  private report(difference: string, exception?: { readonly reason: string }): void {
    const reason = exception?.reason ?? (this.present.deployment.wasStarved ? STARVED : undefined);
    if (reason === undefined) this.faults.push(difference);
    else this.notes.push(`${difference}. ${reason}`);
  }
}

/** Waits until the streams are complete, or have not grown for a while. */
async function untilQuiet(clients: Clients, streams: readonly Stream[]): Promise<void> {
  const missing = () =>
    sum(streams.map(({ name, comparedMax }) => Math.max(0, comparedMax - clients.countOf(name))));
  for (let [last, quietMs] = [missing(), 0]; last > 0 && quietMs < QUIET_MS; ) {
    await sleep(POLL_MS);
    quietMs = missing() === last ? quietMs + POLL_MS : 0;
    last = missing();
  }
}
