/**
 * Uses a cluster as its clients would, and holds its status against what they experience.
 *
 * Each node has a probe of its own, which repeats one round: it connects, publishes, retains a message and reads it back, and
 * resumes a persistent session. A probe that has failed for 30 seconds obliges the status to name the cause. A ledger has all
 * acknowledged messages, and an offline session must have received each of them in the end.
 */
import { expect } from 'vitest';
import type { Status } from '../../../../src/admin/ops/health/routes.js';
import { type ConnectOptions, connect, open, sleep, type TestClient } from '../../e2e/client/client.js';
import type { Target } from '../../e2e/client/wire.js';
import type { AdminTarget } from '../../e2e/cluster-host.js';
import { eventually } from '../../e2e/deadline.js';

/** The promise of docs/monitoring.md. */
const REPORTED_WITHIN_MS = 30_000;
/** A round that takes longer has failed. */
const ROUND_MS_MAX = 8_000;
const PAUSE_MS = 500;
const STATUS_EACH_MS = 2_000;
const PERSISTENT = { version: 5, clean: false, expiry: 3600, username: 'probe' } as const;

export interface ProbedNode {
  readonly admin: AdminTarget;
  readonly target: Target;
  /** True if the other nodes cannot know of this node, so that only its own status can report it. */
  readonly isStranger?: boolean;
}

class Probe {
  /** The number of rounds that have begun, and the numbers of those that have passed. */
  rounds = 0;
  readonly passed = new Set<number>();
  failure: { readonly sinceMs: number; reason: string } | undefined;
  /** Describes a status that has not explained the failure. That is a fault if the next round fails too. */
  unexplained: string | undefined;
  private readonly node: ProbedNode;
  private readonly probes: Probes;
  private clients: TestClient[] = [];

  constructor(node: ProbedNode, probes: Probes) {
    this.node = node;
    this.probes = probes;
  }

  async run(): Promise<void> {
    while (this.probes.isRunning) {
      const [round, sinceMs] = [++this.rounds, performance.now()];
      const { unexplained } = this;
      this.unexplained = undefined;
      const clients: TestClient[] = (this.clients = []);
      const dropAll = () => clients.forEach(client => void client.drop());
      const timeout = setTimeout(dropAll, ROUND_MS_MAX);
      try {
        await this.round(round);
        this.passed.add(round);
        this.failure = this.unexplained = undefined;
      } catch (error) {
        this.failure ??= { sinceMs, reason: '' };
        this.failure.reason = String(error);
        if (unexplained !== undefined) this.probes.faults.push(`${unexplained}, and it fails with ${error}`);
      }
      clearTimeout(timeout);
      dropAll();
      await sleep(PAUSE_MS);
    }
  }

  private async round(round: number): Promise<void> {
    const { name } = this.node.admin;
    const { acknowledged, faults } = this.probes;
    const text = `${name} ${round}`;
    const sleeper = await this.connect({ ...PERSISTENT, clientId: `sleeper-${name}` });
    expect(await sleeper.subscribe(`ledger/${name}`, { qos: 1 })).toEqual([1]);
    await sleeper.disconnect();

    const device = await this.connect({ version: 5, username: 'probe', clientId: `device-${name}` });
    expect(await device.publish(`ledger/${name}`, text, { qos: 1 })).toBeLessThan(0x80);
    acknowledged.add(text);
    expect(await device.publish(`state/${name}`, text, { qos: 1, retain: true })).toBeLessThan(0x80);
    await device.subscribe(`state/${name}`, { qos: 1 });
    const retained = String((await device.receive({ retain: true })).payload);
    // A write that an earlier round has given up may still arrive.
    if (retained !== text && this.failure === undefined)
      faults.push(`"${retained}" is retained in place of "${text}"`);
    await device.disconnect();

    const resumed = await this.connect({ ...PERSISTENT, clientId: `sleeper-${name}` });
    if (!resumed.connack.sessionPresent) faults.push(`the session of ${name} is gone in round ${round}`);
    while (String((await resumed.receive()).payload) !== text);
    await resumed.disconnect();
  }

  private async connect(options: ConnectOptions): Promise<TestClient> {
    const { clients } = this;
    const client = await open(this.node.target, options);
    clients.push(client);
    client.sendConnect(options);
    client.connack = await client.expect('connack', { reasonCode: 0 });
    return client;
  }
}

export class Probes {
  readonly acknowledged = new Set<string>();
  /** The broken promises so far. */
  readonly faults: string[] = [];
  isRunning = true;
  /** The finding that must explain a failing probe. Without one, no probe may keep failing. */
  cause: RegExp | undefined;
  private readonly probes = new Map<ProbedNode, Probe>();
  /** The last status of each node, or undefined if it has not answered, so that `shoalmq status` exits with an error. */
  private readonly statuses = new Map<ProbedNode, Status | undefined>();
  /** The time at which the fault has ended. The nodes then have the same time to serve again. */
  private healedMs = 0;
  private readonly running: Promise<void>[] = [];

  /** Resolves when all nodes serve their probes, and are green. */
  async start(nodes: readonly ProbedNode[]): Promise<void> {
    const auditor = await connect(nodes[0]!.target, { ...PERSISTENT, clientId: 'auditor' });
    await auditor.subscribe('ledger/#', { qos: 1 });
    await auditor.disconnect();
    for (const node of nodes) this.add(node);
    await this.untilServed();
    await this.eventually(() =>
      expect(nodes.map(node => this.findingsOf(node))).toEqual(nodes.map(() => [])),
    );
  }

  add(node: ProbedNode): void {
    const probe = new Probe(node, this);
    this.probes.set(node, probe);
    this.running.push(probe.run(), this.watch(node));
  }

  /** Returns the texts of a node's last status. Nodes in network namespaces always have a note on their admin port. */
  private findingsOf(node: ProbedNode): string[] | undefined {
    const texts = this.statuses.get(node)?.findings.map(({ what }) => what);
    return texts?.filter(what => !what.startsWith('The administration port'));
  }

  private async watch(node: ProbedNode): Promise<void> {
    while (this.isRunning) {
      const askedMs = performance.now();
      this.statuses.set(node, await node.admin.ask<Status>('GET', '/api/v1/status').catch(() => undefined));
      const findings = this.findingsOf(node);
      for (const [{ admin, isStranger }, probe] of this.probes) {
        const { failure } = probe;
        if (findings === undefined || failure === undefined || (isStranger && admin !== node.admin)) continue;
        if (
          askedMs - Math.max(failure.sinceMs, this.healedMs) < REPORTED_WITHIN_MS ||
          findings.some(what => this.cause?.test(what))
        )
          continue;
        probe.unexplained = `${admin.name} does not serve, but ${node.admin.name} reports [${findings}]`;
      }
      await sleep(STATUS_EACH_MS);
    }
  }

  /** Waits until `check` passes, but fails at once when a promise is broken. */
  async eventually(check: () => unknown): Promise<void> {
    await eventually(() => this.faults.length > 0 || check());
    expect(this.faults).toEqual([]);
  }

  /** Waits until each of `nodes` has passed three rounds in a row that begin after this call. */
  async untilServed(nodes: readonly ProbedNode[] = [...this.probes.keys()]): Promise<void> {
    const begun = nodes.map(node => this.probes.get(node)!.rounds);
    await this.eventually(() => {
      for (const [at, node] of nodes.entries()) {
        const { passed, failure } = this.probes.get(node)!;
        const hasThree = [...passed].some(
          one => one > begun[at]! && passed.has(one + 1) && passed.has(one + 2),
        );
        expect(hasThree, `${node.admin.name} serves, unless: ${failure?.reason}`).toBe(true);
      }
    });
  }

  async untilFailing(node: ProbedNode): Promise<void> {
    await this.eventually(() =>
      expect(this.probes.get(node)!.failure, `${node.admin.name} fails`).toBeDefined(),
    );
  }

  /** Waits until the status of each of `nodes` has this colour, and names the cause. */
  async untilReported(nodes: readonly ProbedNode[], health: Status['health']): Promise<void> {
    await this.eventually(() => {
      for (const node of nodes) {
        expect(this.findingsOf(node)).toContainEqual(expect.stringMatching(this.cause!));
        expect(this.statuses.get(node)!.health).toBe(health);
      }
    });
  }

  /** Notes that the fault has ended, or that an operator is repairing it. Any finding then explains a failure. */
  heal(): void {
    this.healedMs = performance.now();
    this.cause = /./;
  }

  /** Call it when the fault has ended. It waits until all nodes serve again and none is red, and then checks the ledger. */
  async finish(): Promise<void> {
    const nodes = [...this.probes.keys()];
    this.heal();
    await this.untilServed();
    await this.eventually(() => {
      for (const node of nodes)
        expect(this.statuses.get(node)?.health, `${this.findingsOf(node)}`).toMatch(/green|yellow/);
    });
    await this.stop();
    const auditor = await connect(nodes[0]!.target, { ...PERSISTENT, clientId: 'auditor' });
    const received = new Set((await auditor.receiveRest()).map(({ payload }) => String(payload)));
    expect(
      [...this.acknowledged].filter(text => !received.has(text)),
      'acknowledged, but lost',
    ).toEqual([]);
    expect(this.faults).toEqual([]);
  }

  async stop(): Promise<void> {
    this.isRunning = false;
    await Promise.all(this.running);
  }
}
