import { NO_BYTES } from '../../base/bytes.js';
import type { Env } from '../../base/env.js';
import { everyTick } from '../../base/io/every-tick.js';
import type { Closable } from '../../base/scope.js';
import type { ClusterContext, ClusterPart } from '../../control/cluster.js';
import type { Thread } from '../../node/threads/threads.js';
import type { Agent, AgentOutput } from '../../overlay/agent.js';
import type { HostId } from '../../underlay/message.js';
import { TraceHub, type TraceHubOptions, type TraceMessage } from './trace-hub.js';

/** Each node registers one member under this agent. A message is a `TraceMessage` as JSON. */
const AGENT = 'traces';
const MEMBER = 'hub';
const TICK_MS = 250;

/** Connects this node's `TraceHub` to its mqtt threads and to the hubs of the other nodes. */
export class TraceAccess implements ClusterPart, Closable {
  readonly hub: TraceHub;
  private readonly env: Env;
  private readonly ticking = everyTick(TICK_MS, () => this.hub.tick());
  private cluster: { readonly context: ClusterContext; readonly agent: Agent } | undefined;

  constructor(env: Env, self: TraceHubOptions['self'], threadCount: number, mqtt: () => readonly Thread[]) {
    this.env = env;
    this.hub = new TraceHub({
      clock: env.clock,
      self,
      hosts: () => this.cluster?.context.hosts() ?? [self],
      send: (host, message) => this.send(host, message),
      threadCount,
      setThreadTraces: traces => {
        for (const thread of mqtt()) thread.send({ kind: 'traces', traces });
      },
    });
  }

  join(context: ClusterContext): void {
    const agent = context.overlay.host(AGENT);
    agent.register(MEMBER, NO_BYTES);
    this.cluster = { context, agent };
  }

  private send(host: HostId, message: TraceMessage): boolean {
    const bytes = Buffer.from(JSON.stringify(message));
    const result = this.cluster?.agent.unicast(MEMBER, host, MEMBER, bytes);
    this.cluster?.context.overlayUsed();
    return result === 'sent';
  }

  onAgentOutput(output: AgentOutput): void {
    if (output.agent !== AGENT || output.kind !== 'message') return;
    const { host } = output.from;
    try {
      this.hub.onMessage(host, JSON.parse(Buffer.from(output.bytes).toString()));
    } catch (error) {
      this.env.log.warn({ host, err: String(error) }, "another node's message about a trace cannot be read");
    }
  }

  leftCluster(): void {
    this.cluster?.context.overlay.unhost(AGENT);
    this.cluster = undefined;
  }

  close(): void {
    void this.ticking.close();
  }
}
