import type { Random } from '../../common/base/env.js';
import type { Agenda } from './agenda.js';
import type { Routing } from './routing.js';

/** The state that all clients of one service share. */
export interface Context {
  readonly agenda: Agenda;
  readonly random: Random;
  readonly routing: Routing;
  /** This node is stopping, so nothing is retried. */
  isClosed: boolean;
}

/** The values that select a stream's server. */
export interface Placement {
  readonly tenant: string;
  readonly key: string;
}
