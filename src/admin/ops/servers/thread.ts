import type { Failure, Outcomes } from '../../../common/base/outside-server.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

/** The outcomes of one source's requests in one thread. `id` is its key in `Auth.servers`. */
export type SourceOutcomes = Outcomes & { readonly id: string; readonly name: string };

export const SOURCE_OUTCOMES = threadMessage<undefined, SourceOutcomes[]>('source-outcomes');
/** Probes the server with this id, and answers with its failure. */
export const PROBE_SOURCE = threadMessage<string, Failure | undefined>('probe-source');

export const serversInThread: ThreadFeature = context => {
  context.main.on(SOURCE_OUTCOMES, () =>
    Array.from(context.auth.servers, ([id, { name, server }]) => ({ ...server.takeOutcomes(), id, name })),
  );
  context.main.on(PROBE_SOURCE, id => context.auth.servers.get(id)?.server.probe());
};
