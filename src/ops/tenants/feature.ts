import { NO_BYTES } from '../../base/bytes.js';
import type { Log } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import type { ClusterContext, ClusterPart } from '../../control/cluster.js';
import type { Thread } from '../../node/threads/threads.js';
import type { Agent, AgentOutput } from '../../overlay/agent.js';
import { isNodeReport, type NodeReport, UsageExchange } from '../../tenants/exchange.js';
import type { UsageReport } from '../../tenants/tenants.js';
import type { HostId } from '../../underlay/message.js';

/** Each node registers one member under this agent. A message is a `NodeReport` as JSON. */
const AGENT = 'tenants';
const MEMBER = 'usage';
/** The reports that arrive within this time are passed on together. */
const GATHER_MS = 20;
const FULL_LINK_MS = 1_000;

/** Connects this node's `UsageExchange` to its threads and to the exchanges of the other nodes. */
export class TenantUsage implements ClusterPart, Closable {
  readonly exchange: UsageExchange;
  private readonly log: Log;
  private cluster: { readonly context: ClusterContext; readonly agent: Agent } | undefined;
  private gathering: NodeJS.Timeout | undefined;
  private retrying: NodeJS.Timeout | undefined;

  constructor(log: Log, mqtt: () => readonly Thread[]) {
    this.log = log;
    this.exchange = new UsageExchange({
      toThread: (name, rows) =>
        mqtt()
          .find(thread => thread.name === name)
          ?.send({ kind: 'usage-elsewhere', rows }),
      toNode: (host, report) => this.send(host, report),
    });
  }

  onReport({ name, role }: Thread, report: UsageReport): void {
    this.exchange.fromThread(name, report, role === 'mqtt');
    this.flushSoon();
  }

  private flushSoon(): void {
    this.gathering ??= setTimeout(() => {
      this.gathering = undefined;
      clearTimeout(this.retrying);
      if (!this.exchange.flush()) this.retrying = setTimeout(() => this.flushSoon(), FULL_LINK_MS).unref();
    }, GATHER_MS).unref();
  }

  join(context: ClusterContext): void {
    const agent = context.overlay.host(AGENT);
    agent.register(MEMBER, NO_BYTES);
    this.cluster = { context, agent };
  }

  private send(host: HostId, report: NodeReport): boolean {
    const result = this.cluster?.agent.unicast(MEMBER, host, MEMBER, Buffer.from(JSON.stringify(report)));
    this.cluster?.context.overlayUsed();
    return result === 'sent';
  }

  onAgentOutput(output: AgentOutput): void {
    if (output.agent !== AGENT || this.cluster === undefined) return;
    if (output.kind === 'message') this.onMessage(output.from.host, output.bytes);
    else if (output.kind === 'member-left') this.exchange.nodeLeft(output.member.host);
    else if (output.kind === 'member-joined' && output.member.host !== this.cluster.context.self.id)
      this.exchange.nodeJoined(output.member.host);
    this.flushSoon();
  }

  private onMessage(host: HostId, bytes: Uint8Array): void {
    let json: unknown;
    try {
      json = JSON.parse(Buffer.from(bytes).toString());
    } catch {
      // The check below reports it.
    }
    if (isNodeReport(json)) this.exchange.fromNode(host, json);
    else this.log.warn({ host }, "another node's report of the usage of tenants cannot be read");
  }

  leftCluster(): void {
    this.cluster?.context.overlay.unhost(AGENT);
    this.cluster = undefined;
    this.exchange.allNodesLeft();
    this.flushSoon();
  }

  close(): void {
    clearTimeout(this.gathering);
    clearTimeout(this.retrying);
  }
}
