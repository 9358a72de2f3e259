import { setTimeout as sleep } from 'node:timers/promises';
import { isClustered } from '../../broker/config/cluster.js';
import type { Agent, AgentMember } from '../../cluster/overlay/agent.js';
import { NO_BYTES } from '../../common/base/bytes.js';
import type { FeatureContext } from './control.js';

/** A node delays its listeners at most this long for its tasks. */
const START_MS_MAX = 5_000;
const START_POLL_MS = 20;

/**
 * Chooses the node and the mqtt thread that run each of a feature's named tasks, such as a bridge. In a cluster, every
 * ready node that serves clients and knows the task is a candidate for it, and the one that registered first runs it. A
 * node that joins or returns therefore disturbs no task. While views differ, two nodes may both win, so a task needs a
 * fence of its own, such as a persistent session.
 */
export class Election {
  private readonly context: FeatureContext;
  private readonly agentName: string;
  private agent: Agent | undefined;
  private readonly registered = new Set<string>();
  /** A starting node is a candidate before it is ready, but not beyond this time. */
  private startingUntilMs = 0;

  /** A node registers one member under the overlay's agent `agentName` for each task that it can run. */
  constructor(context: FeatureContext, agentName: string, hasTasks: () => boolean) {
    this.context = context;
    this.agentName = agentName;
    context.nodes.follow({
      join: ({ overlay }) => {
        // The other nodes' candidacies are then known by the time this node is ready.
        if (hasTasks()) this.agent = overlay.host(agentName);
      },
      leftCluster: () => {
        if (this.agent !== undefined) context.cluster!.machine.unhost(agentName);
        this.agent = undefined;
        this.registered.clear();
      },
    });
  }

  /**
   * Makes a starting node a candidate, and resolves when the tasks have started on whichever node. The node listens only
   * then, so a new task misses no client's first message.
   */
  async awaitStart(haveStarted: () => Promise<boolean>): Promise<void> {
    const { threads, cluster } = this.context;
    const run = () => this.pollStart(haveStarted);
    if (threads.mqtt.length === 0) return;
    if (cluster?.joining === undefined) return run();
    // No task can start before the node has a cluster, however long that takes.
    const remedy = 'This takes a few seconds at most.';
    cluster.addJoinStep({ until: `its ${this.agentName} have started`, remedy, run });
  }

  private async pollStart(haveStarted: () => Promise<boolean>): Promise<void> {
    const { env } = this.context;
    const dueMs = env.clock.monotonicMs() + START_MS_MAX;
    this.startingUntilMs = dueMs + START_MS_MAX;
    while (!(await haveStarted()) && env.clock.monotonicMs() < dueMs) await sleep(START_POLL_MS);
  }

  /** Makes this node a candidate for exactly these tasks, and returns those that it has won, for each mqtt thread. */
  assign(names: readonly string[]): string[][] {
    const hosts = this.hostsOf(names);
    return this.context.threads.mqtt.map(({ index }) =>
      names.filter(name => hosts.get(name) === 0 && this.threadOf(name) === index),
    );
  }

  /**
   * Like `assign`, but returns the winner of each task that has one, as its host number (contract/hosts.ts) or as 0 for
   * this node.
   */
  hostsOf(names: readonly string[]): Map<string, number> {
    const { config, threads, nodes } = this.context;
    if (!isClustered(config)) return new Map(names.map(name => [name, 0]));
    const winners = this.elect(threads.mqtt.length > 0 ? names : []);
    const numbers = new Map(this.context.hosts().hosts.map(({ id, number }) => [id, number]));
    if (nodes.context !== undefined) numbers.set(nodes.context.self.id, 0);
    return new Map(
      names.flatMap(name => {
        const number = numbers.get(winners.get(name) ?? Number.NaN);
        return number === undefined ? [] : [[name, number]];
      }),
    );
  }

  /** Spreads tasks over threads by their names, so that a reload moves none of them. */
  threadOf(name: string): number {
    return Buffer.from(name).reduce((sum, byte) => sum + byte, 0) % this.context.threads.mqtt.length;
  }

  /** Updates this node's candidacies, and returns the id of the host that has won each task. */
  private elect(names: readonly string[]): Map<string, number> {
    const { registered } = this;
    const { context } = this.context.nodes;
    const { ready } = this.context.node.status();
    if (ready) this.startingUntilMs = 0;
    const wanted = new Set(ready || this.context.env.clock.monotonicMs() < this.startingUntilMs ? names : []);
    if (context === undefined || names.length + registered.size === 0) return new Map();
    const agent = (this.agent ??= context.overlay.host(this.agentName));
    for (const name of new Set([...registered, ...wanted])) {
      if (registered.has(name) === wanted.has(name)) continue;
      if (registered.delete(name)) agent.deregister(name);
      else {
        registered.add(name);
        agent.register(name, NO_BYTES);
      }
      context.overlayUsed();
    }
    // A later entry of a map replaces an earlier one, so the oldest candidate comes last.
    return new Map([...agent.members()].sort(youngestFirst).map(({ name, host }) => [name, host]));
  }
}

function youngestFirst(one: AgentMember, other: AgentMember): number {
  return other.hlc - one.hlc || other.host - one.host;
}
