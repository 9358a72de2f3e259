import type { AgentOutput } from '../../overlay/agent.js';
import type { AgentHost, Rpc, RunningServer } from '../../rpc/rpc.js';
import type { HostRecord } from '../../underlay/message.js';
import type { HostEvent } from '../../underlay/underlay.js';

/** What a part of this node has of the cluster. */
export interface ClusterContext {
  readonly self: HostRecord;
  /** Where this node is reached: a name or an IP address. */
  readonly address: string;
  readonly rpc: Rpc;
  readonly overlay: AgentHost;
  /** The overlay has something to send: have it driven. */
  overlayUsed(): void;
  /** Those in the view, this one among them. */
  hosts(): readonly HostRecord[];
  /** It has no seed but itself: whoever is to come will look for it. */
  isFirst(): boolean;
  /** Has a service closed when this node goes. */
  own(server: RunningServer): void;
}

/** What of this node speaks with its like on other nodes. */
export interface ClusterPart {
  /** The node's services are open; it has not met anybody yet. */
  join(ground: ClusterContext): void;
  /** To be told of everything; what is not of its agents it passes over. */
  onAgentOutput(output: AgentOutput): void;
  /** The view has changed. */
  refresh?(event: HostEvent): void;
  /** Certificates or keys were renewed on disk. */
  renewed?(): void;
  /** This node is in no cluster any more. */
  leftCluster(): void;
}
