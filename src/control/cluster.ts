import type { AgentOutput } from '../overlay/agent.js';
import type { AgentHost, Rpc, RunningServer } from '../rpc/rpc.js';
import type { HostRecord } from '../underlay/message.js';
import type { HostEvent } from '../underlay/underlay.js';

/** The cluster facilities that a {@link ClusterPart} may use. */
export interface ClusterContext {
  readonly self: HostRecord;
  /** The host name or IP address at which other nodes reach this one. */
  readonly address: string;
  readonly rpc: Rpc;
  readonly overlay: AgentHost;
  /** Schedules the driver because the overlay has something to send. */
  overlayUsed(): void;
  /** Returns the hosts in the view, including this one. */
  hosts(): readonly HostRecord[];
  /** Returns whether this node has no seed but itself, so that it waits for others to contact it. */
  isFirst(): boolean;
  /** Registers a server to be closed when this node leaves. */
  own(server: RunningServer): void;
}

/** A part of this node that communicates with its counterparts on other nodes. */
export interface ClusterPart {
  /** Called when the node's RPC port is open, before any other host is known. */
  join(context: ClusterContext): void;
  /** Receives the output of all agents. A part ignores agents that are not its own. */
  onAgentOutput(output: AgentOutput): void;
  /** Called when the membership view has changed. */
  refresh?(event: HostEvent): void;
  /** Called when certificates or keys have changed on disk. */
  onCredentialsRenewed?(): void;
  /** Called when this node has left the cluster or was evicted. */
  leftCluster(): void;
}
