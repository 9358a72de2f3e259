/** Defines the example service, and the JSON commands with which a test drives a process that runs it. */
import { type Codec, defineService, unary } from '../../../../src/cluster/rpc/service.js';

const text: Codec<string> = {
  encode: value => Buffer.from(value),
  decode: bytes => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString(),
};

const idempotent = { request: text, response: text, idempotent: true } as const;

/** Every method answers with the id of its server. */
export const echo = defineService('echo', {
  any: unary({ ...idempotent, balance: 'weighted-round-robin' }),
  direct: unary({ ...idempotent, balance: 'direct', key: request => request }),
  /** This method is not idempotent. Its server appends each request to a journal. */
  once: unary({ request: text, response: text, balance: 'weighted-round-robin' }),
});

export type MethodName = 'any' | 'direct' | 'once';

export interface EchoSettings {
  readonly name: string;
  /** The IP address that the cluster port and the RPC port bind. */
  readonly host: string;
  readonly port: number;
  readonly rpcPort: number;
  readonly seeds: readonly string[];
  /** The file to which the server appends each request of `once` that it executes. */
  readonly journal: string;
}

export interface LoadOptions {
  readonly methods: readonly MethodName[];
  /** The number of workers for each method. A worker calls, waits for the answer, pauses, and calls again. */
  readonly workers: number;
  readonly pauseMs: number;
  readonly deadlineMs: number;
}

/** The results of one method since the previous sample. */
export interface Sample {
  readonly answered: number;
  /** The number of answers by server id. */
  readonly by: Readonly<Record<string, number>>;
  /** The number of failed calls. `failures` describes the first few as `kind: detail`. */
  readonly failed: number;
  readonly failures: readonly string[];
  /** The longest wait of a call, including calls that are still open. */
  readonly longestMs: number;
}

/**
 * The outcomes of the requests of `once`, which are `prefix` followed by 0 to `issued - 1`. A request in neither list
 * was answered.
 */
export interface Outcomes {
  readonly prefix: string;
  readonly issued: number;
  /** The requests that certainly no server has executed. */
  readonly refused: readonly string[];
  readonly unknown: readonly string[];
}

export interface ServerView {
  readonly id: string;
  readonly isLocal: boolean;
  readonly isBroken: boolean;
}

export interface Commands {
  serve: { with: { id: string }; gives: null };
  /** Lists the servers of the service that this process knows. */
  servers: { with: object; gives: readonly ServerView[] };
  /** Lists the names of the hosts in the view, with the state of each host that is not alive. */
  hosts: { with: object; gives: readonly string[] };
  /** Sends all requests at once, and returns for each its answer or `kind: detail`. */
  ask: { with: { method: MethodName; requests: readonly string[]; deadlineMs: number }; gives: string[] };
  load: { with: LoadOptions; gives: null };
  sample: { with: object; gives: Partial<Record<MethodName, Sample>> };
  /** Stops the load, waits for all open calls, and returns the last sample. */
  stopLoad: { with: object; gives: Partial<Record<MethodName, Sample>> };
  outcomes: { with: object; gives: Outcomes };
}

export type CommandName = keyof Commands;

export interface MemberEvent {
  readonly name: string;
  readonly kind: 'joined' | 'gone';
  /** The wall-clock time, which all processes of the machine share. */
  readonly atMs: number;
}
