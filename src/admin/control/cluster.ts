import type { AgentOutput } from '../../cluster/overlay/agent.js';
import type { Overlay } from '../../cluster/overlay/overlay.js';
import type { RpcHost } from '../../cluster/rpc/io/rpc-host.js';
import type { AgentHost, Rpc, RunningServer } from '../../cluster/rpc/rpc.js';
import type { UnderlayDriver } from '../../cluster/underlay/io/driver.js';
import type { HostId, HostRecord } from '../../cluster/underlay/message.js';
import type { HostEvent, Underlay } from '../../cluster/underlay/underlay.js';
import type { Finding } from './finding.js';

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
  /** Returns the hosts that have failed, and that this node still tries to reach. */
  lost(): readonly HostRecord[];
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
  onAgentOutput?(output: AgentOutput): void;
  /** Called when the membership view has changed. */
  refresh?(event: HostEvent): void;
  /** Called when certificates or keys have changed on disk. */
  onCredentialsRenewed?(): void;
  /** Lets the part hand its state to other hosts before this node leaves. */
  beforeLeaving?(timeoutMs: number): Promise<void>;
  /** Called when this node has left the cluster or was evicted. */
  leftCluster?(): void;
}

/** Each node announces its stored chains with its ports, so no node links to it without hearing of them. */
export interface ChainAnnouncements {
  announceChains(names: readonly string[]): void;
  /** Receives the chains of all other nodes. If it returns a promise, no new link opens until that resolves. */
  onChainsHeard: (names: readonly string[]) => Promise<unknown> | undefined;
}

/** Work that a node without data finishes after it has found its cluster, and before it admits its first client. */
export interface JoinStep {
  /** Completes the sentence "This node refuses clients until". */
  readonly until: string;
  readonly remedy: string;
  run(): Promise<void>;
}

/** This node's membership, for reports and metrics. node/cluster/cluster.ts implements it. */
export interface ClusterState {
  readonly underlay: Underlay;
  readonly machine: Overlay;
  readonly driver: UnderlayDriver;
  /** Undefined until the RPC port is open. */
  readonly services: RpcHost | undefined;
  readonly standing: MembershipStatus;
  /** The membership events counted by kind, such as `joined`, `suspected` and `gone_failed`. */
  readonly events: ReadonlyMap<string, number>;
  /** Says why the node serves no clients, if it has yielded to a node with other data or the same store. */
  readonly yielded: Finding | undefined;
  /** Says why the node serves no clients, while it has started without data and has not joined or founded a cluster. */
  readonly joining: Finding | undefined;
  addJoinStep(step: JoinStep): void;
  links(): LinkHealth;
  modules(): Modules;
  leave(): Promise<void>;
}

/** A node's membership status. `left` and `evicted` last until the process restarts. */
export type MembershipStatus = 'member' | 'left' | 'evicted';

/** The names of the modules that each host runs. */
export type Modules = ReadonlyMap<HostId, readonly string[]>;

/** A link from a local thread to another node that is down, although the membership protocol sees that node. */
export interface BrokenLink {
  /** The name of the local thread, as the log shows it. */
  readonly from: string;
  /** The name of the other node. */
  readonly host: string;
  /** The other end's id on links (`linkIdOf`). */
  readonly id: number;
  /** True once the link has made no progress for so long that an mqtt thread drops its messages. */
  readonly isStalled: boolean;
  /** The wall-clock time at which the link went down, in milliseconds. */
  readonly sinceMs: number;
  /** The system's error message, or '' if no connection has been attempted yet. */
  readonly why: string;
}

/** Another node that has not confirmed some of this node's subscriptions. */
export interface LateHost {
  readonly host: string;
  /** The wall-clock time of the node's last confirmation, in milliseconds. */
  readonly sinceMs: number;
  /** True while SUBACKs are waiting for the node. */
  readonly isWaitedFor: boolean;
}

/** The state of the message links between this node's threads and other nodes. */
export interface LinkHealth {
  readonly links: readonly BrokenLink[];
  readonly laggards: readonly LateHost[];
}
