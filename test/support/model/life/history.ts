/** The record of a run, which the clients write and the oracle reads. All times are milliseconds of one monotonic clock. */
import type { QoS } from 'mqtt-packet';
import type { Plan, Profile } from './plan.js';

export interface Connection {
  readonly node: number;
  /** The time of the CONNACK, or of the SUBACK if the client had to subscribe. */
  readyAt?: number;
  isSessionPresent?: boolean;
  endedAt?: number;
  /** The client has sent DISCONNECT, the client has given the connection up, or the broker has closed it. */
  end?: 'disconnect' | 'cut' | 'broker';
  /** The time at which the socket was closed on both sides. */
  closedAt?: number;
  will?: Message;
  /** A device's latest "online" on this connection. */
  online?: Message;
}

export interface Message {
  readonly from: Profile;
  /** The connection on which the message was first sent. */
  readonly connection: Connection;
  readonly topic: string;
  /** A word and the message's index in `History.messages`. */
  readonly payload: string;
  readonly qos: QoS;
  readonly retain: boolean;
  readonly sentAt: number;
  /** The Will Delay Interval of a will. */
  readonly delaySeconds?: number;
  acceptedAt?: number;
  /** The time at which the first subscriber received it. */
  seenAt?: number;
  isRefused?: boolean;
  isResent?: boolean;
}

export interface Arrival {
  readonly topic: string;
  readonly payload: string;
  readonly at: number;
  /** The broker has sent a retained message because of a SUBSCRIBE. */
  readonly isRetained?: boolean;
  readonly isDup?: boolean;
  readonly qos?: QoS;
  /** MQTT 5 only: whether the properties of the message, and the identifier of the subscription, are intact. */
  readonly hasProperties?: boolean;
  readonly hasIdentifier?: boolean;
}

export interface Party {
  readonly profile: Profile;
  /** The connections that the broker has accepted. */
  readonly connections: readonly Connection[];
}

/** A subscriber, or the target of a sink or a bridge. */
export interface Receiver extends Party {
  /** True for a sink or a bridge, which may repeat any message. */
  readonly isConnector?: boolean;
  /** True for a bridge, which also sends the retained values after each connect. Its target cannot tell them from live ones. */
  readonly copiesRetained?: boolean;
  /** The first levels of the topics that it receives. */
  readonly roots: readonly string[];
  /** The messages that have arrived in the present round. */
  readonly arrivals: Arrival[];
  /** Those of the round before, because a repeat may come late. */
  earlierArrivals?: readonly Arrival[];
}

/** Two different nodes, in any order. */
export type NodePair = readonly [number, number];

/** What a fault or an operator's action has done to the nodes. The allowances depend on it (allowances.ts). */
export interface Effects {
  /** A node, a thread or a disk was slow. */
  hasDelays?: boolean;
  /** This tenant's rate of messages is limited from now on, so the broker may read its sockets late. */
  limitedTenant?: string;
  /** Nodes that keep running may have closed connections without reading their input. */
  closesConnections?: boolean;
  /** A node, a link or a store was unavailable for longer than the broker waits for it. */
  hasOutage?: boolean;
  /** The nodes that could not reach each other during the outage. */
  separated?: readonly NodePair[];
  /** The nodes in which a thread or the whole process has stood still. */
  stalledNodes?: readonly number[];
  /** These nodes have ended, and with them their counts of drops and their pending repeats of statuses. */
  endedNodes?: readonly number[];
  /** This node has ended without passing on the messages that it had taken. */
  killedNode?: number;
  /** The nodes that others have given up. */
  lostNodes?: readonly number[];
  /** The node that had the backup of a clean session's will when the fault began, by the will's payload. Only the simulator knows it. */
  willBackups?: ReadonlyMap<string, number>;
  /** The registrar of each subscriber when the fault began, by its client id. Only the simulator knows it. */
  registrars?: ReadonlyMap<string, number>;
  /** The nodes that were asked to publish each stored will, by its payload. Only the simulator knows them. */
  willPublishers?: ReadonlyMap<string, readonly number[]>;
  /** A stop has run out of time, and has left the ends of some sessions to these readers of its record. */
  leavesSessionsTo?: 'other nodes' | 'next start';
  /** All nodes have ended at once. A standalone node has stored the retained wills of its clean sessions. */
  losesCleanWills?: 'all' | 'unstored';
  isStandalone?: boolean;
  /** The wills of persistent sessions whose connections the broker has closed wait for a minute. */
  defersWills?: boolean;
  /** The system has continued at `to` with a copy of the data that had been acknowledged at `from`. */
  rewind?: { readonly from: number; readonly to: number };
}

/** One step of a plan, from its beginning until the traffic has settled. */
export interface Round extends Effects {
  readonly beganAt: number;
  /** The time at which the operator's action began. */
  actedAt?: number;
  /** A node has counted a wait that has timed out. */
  hasTimeouts?: boolean;
  readonly awaitsWills?: boolean;
}

export interface History {
  readonly queuesQos0: boolean;
  /** `wills.deviceTopics` names the topics of the devices. */
  readonly namesStatusTopics: boolean;
  readonly rounds: Round[];
  readonly messages: Message[];
  readonly publishers: Party[];
  readonly devices: Party[];
  readonly panels: Party[];
  readonly receivers: Receiver[];
}

/** The answers of the nodes at the end of a round. */
export interface Observation {
  /** The retained payloads by `tenant/topic`. */
  readonly retained: ReadonlyMap<string, string>;
  /** The drops of this round, by node and by reason. */
  readonly drops: readonly Readonly<Record<string, number>>[];
}

/** Returns the pairs of one of `some` and a different one of `others`. */
export function pairsOf(some: Iterable<number>, others: readonly number[]): NodePair[] {
  return [...some].flatMap(one => others.filter(other => other !== one).map(other => [one, other] as const));
}

/** Adds effects to those that are already known. */
export function addEffects(known: Effects, effects: Effects): void {
  Object.assign(known, effects, {
    separated: [...(known.separated ?? []), ...(effects.separated ?? [])],
  });
}

export function emptyHistory({
  queuesQos0,
  namesStatusTopics,
}: Pick<Plan, 'queuesQos0' | 'namesStatusTopics'>): History {
  return {
    queuesQos0,
    namesStatusTopics,
    rounds: [],
    messages: [],
    publishers: [],
    devices: [],
    panels: [],
    receivers: [],
  };
}

/** Adds a message. Its index has a fixed width, so that only the word decides how much of a quota it takes. */
export function record(history: History, word: string, fields: Omit<Message, 'payload'>): Message {
  const message = { ...fields, payload: `${word} ${String(history.messages.length).padStart(7, '0')}` };
  history.messages.push(message);
  return message;
}

export function messageOf({ messages }: History, payload: string): Message | undefined {
  const message = messages[Number(payload.slice(-7))];
  return message?.payload === payload ? message : undefined;
}
