import { z } from 'zod';
import type { Records } from '../../../broker/records/records.js';
import type { Frozen } from '../../../common/base/data.js';
import type { Clock } from '../../../common/base/env.js';
import { refusal } from '../../control/response.js';
import type { BodyOf, Definition, Method, Route, Signature, TypedRoute } from '../../control/route.js';
import type { KvContext, KvSource, Timers } from './ranges-commands.js';

export interface StoreSources {
  readonly env: { readonly clock: Pick<Clock, 'monotonicMs' | 'wallMs'> };
  readonly timers: Timers;
  readonly records: Pick<Records, 'stored' | 'keys'>;
  readonly groups: ReadonlyMap<string, KvSource>;
}

/** A route about the stores of one group. */
interface StoreRoute<Body, Result>
  extends Omit<Definition<unknown, unknown, Body, Result>, 'scope' | 'handle'> {
  handle(
    context: KvContext & Pick<StoreSources, 'records'>,
    body: Body,
    bytes: Uint8Array | undefined,
  ): ReturnType<Definition<unknown, unknown, Body, Result>['handle']>;
}

const GROUP = z.object({ group: z.string().min(1).describe('A name from storage.groups.') });

/** Returns a route's two rows for the table: one for the default group, and one under `/groups/:group`. */
export function storeRoute<Verb extends Method, Path extends `/${string}`, Body, BodyInput, Result>(
  definition: StoreRoute<Body, Result> & Signature<Verb, Path, unknown, BodyInput>,
) {
  return (sources: StoreSources) => {
    const handle: Definition['handle'] = ({ params, body, bytes }) => {
      const { env, timers, records, groups } = sources;
      const kv = groups.get((params as z.infer<typeof GROUP> | undefined)?.group ?? '');
      if (kv === undefined) return refusal(404, 'storage.groups of the asked node has no such group');
      return definition.handle({ kv, clock: env.clock, timers, records }, body as Body, bytes);
    };
    const row: Definition = { ...definition, scope: 'cluster', handle };
    const rows = [row, { ...row, path: `/groups/:group${row.path}`, params: GROUP }];
    return rows as TypedRoute<`${Verb} ${Path}`, BodyOf<BodyInput>, Frozen<Result>>[];
  };
}

/** Returns the rows of several results of `storeRoute`. */
export function rowsOf<One extends (sources: StoreSources) => readonly unknown[]>(
  routes: readonly One[],
  sources: StoreSources,
) {
  return routes.flatMap(rows => rows(sources) as Route[]) as ReturnType<One>[number][];
}
