import type { Random } from '../base/env.js';
import type { Agenda } from './agenda.js';
import type { RpcFailure } from './failure.js';
import type { Routing } from './routing.js';

/** A pipeline or stream that reconsiders its server at the end of a turn in which servers or directives changed. */
export interface Reroutable {
  reconsider(): void;
  /** Fails all pending work because this node is stopping. */
  stop(failure: RpcFailure): void;
}

/** The state that all clients of one service share. */
export interface Context {
  readonly agenda: Agenda;
  readonly random: Random;
  readonly routing: Routing;
  /** Pipelines and streams that are open. */
  readonly reroutables: Set<Reroutable>;
  /** This node is stopping, so nothing is retried. */
  isClosed: boolean;
}

/** The values that select a stream's server. */
export interface Placement {
  readonly tenant: string;
  readonly key: string;
}
