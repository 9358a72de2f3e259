/**
 * A program says what a few MQTT clients do. It is a list of rounds. Within a round each client takes its own steps in order,
 * and the clients race each other. A round begins when all messages of the previous round have arrived.
 *
 * Every list of steps is a valid program, and every optional field has the simplest value as its default. A program can
 * therefore be shrunk by deleting any part of it (shrink.ts). A client that subscribes or publishes without a connection
 * first connects with the defaults.
 */
import type { QoS } from 'mqtt-packet';
import type { Version } from '../e2e/client/client.js';

export const CLIENTS = ['a', 'b', 'c', 'd'] as const;
export type ClientName = (typeof CLIENTS)[number];

/** The runner inserts a second level that no other run uses, as in `a/RUN/x`. */
export const TOPICS = ['a/x', 'a/y', 'b/x'] as const;
export const FILTERS = [...TOPICS, 'a/+', '+/x', 'a/#', '+/#'] as const;

interface ClientStep {
  readonly client: ClientName;
  /** Delays the step, which moves it against the steps of other clients. No check depends on it. */
  readonly afterMs?: number;
}

export interface Will {
  readonly topic: string;
  readonly qos?: QoS;
  readonly retain?: boolean;
  /** Delays the will until the session ends. It applies to persistent sessions of MQTT 5 only. */
  readonly isDelayed?: boolean;
}

/** Opens a connection. If the client has one already, that connection is taken over. */
export interface Connect extends ClientStep {
  readonly do: 'connect';
  /** Counts around the nodes of the deployment. The default is the client's position in `CLIENTS`. */
  readonly node?: number;
  /** The default is 5. */
  readonly version?: Version;
  /**
   * The default is a clean session. MQTT 5 has two more forms: `restarted` discards the stored session and stores the new one,
   * and `final` resumes the stored session and ends it with the connection. Older versions take both as `persistent`.
   */
  readonly session?: 'persistent' | 'restarted' | 'final';
  readonly will?: Will;
  readonly receiveMaximum?: number;
}

/** Subscribes and waits for the SUBACK. The options from `noLocal` on apply to MQTT 5 only. */
export interface Subscribe extends ClientStep {
  readonly do: 'subscribe';
  readonly filter: string;
  readonly group?: string;
  readonly qos?: QoS;
  readonly noLocal?: boolean;
  readonly retainAsPublished?: boolean;
  readonly retainHandling?: 0 | 1 | 2;
  readonly id?: number;
}

export interface Unsubscribe extends ClientStep {
  readonly do: 'unsubscribe';
  readonly filter: string;
  readonly group?: string;
}

export interface Publish extends ClientStep {
  readonly do: 'publish';
  readonly topic: string;
  readonly qos?: QoS;
  /** `delete` publishes an empty retained message. */
  readonly retain?: boolean | 'delete';
  /** The default is 1. */
  readonly count?: number;
  /** By default each message waits for its acknowledgement. A `burst` is sent at once, and a `stream` once a millisecond. */
  readonly pace?: 'burst' | 'stream';
}

/** Ends the connection, by default with a normal DISCONNECT. */
export interface Leave extends ClientStep {
  readonly do: 'leave';
  /**
   * `hang up` closes the socket and waits for the broker to close its side. `drop` destroys the socket and does not wait. The
   * last two lose the packets of one direction for a moment and then drop, which leaves exchanges unfinished.
   */
  readonly how?: 'disconnect with will' | 'hang up' | 'drop' | 'lose input' | 'lose output';
}

/** Stops the process of a node for the beginning of the round, if the deployment allows that. */
export interface Pause {
  readonly do: 'pause';
  readonly node: number;
}

export type Action = Connect | Subscribe | Unsubscribe | Publish | Leave;
export type Step = Action | Pause;
export type Round = readonly Step[];
export type Program = readonly Round[];

/** Formats a program as source text, ready to be added to cases.ts. */
export function formatProgram(program: Program): string {
  const literal = (step: Step) =>
    JSON.stringify(step, undefined, 1)
      .replace(/\n */g, ' ')
      .replace(/"(\w+)":/g, '$1:')
      .replaceAll('"', "'");
  const rounds = program.map(round => `  [\n${round.map(step => `    ${literal(step)},\n`).join('')}  ],\n`);
  return `[\n${rounds.join('')}]`;
}
