import type { Dates } from '../../../common/base/dates.js';
import type { Clients } from '../../../common/clients/clients.js';

/** The fields of a query that hold dates. */
const BOUNDS = ['connectedFromMs', 'connectedToMs', 'publishedBeforeMs'] as const;
type Bounds = { [Name in (typeof BOUNDS)[number]]?: number | undefined };
type Method = (query: Bounds, ...rest: unknown[]) => Promise<Bounds | undefined>;

/** Returns a `Clients` that takes and returns dates, given one that works in cluster time (base/dates.ts). */
export function datedClients(clients: Clients, datesNow: () => Dates): Clients {
  const dated =
    (method: Method): Method =>
    async (query, ...rest) => {
      const dates = datesNow();
      const inClusterTime = { ...query };
      for (const name of BOUNDS)
        if (query[name] !== undefined) inClusterTime[name] = dates.timeOf(query[name]);
      const result = dates.within(await method(inClusterTime, ...rest));
      if (result?.publishedBeforeMs !== undefined)
        result.publishedBeforeMs = query.publishedBeforeMs ?? dates.dateOf(result.publishedBeforeMs);
      return result;
    };
  const methods = Object.entries(clients).map(([name, method]) => [name, dated(method)]);
  // A message has no dates, and its many requests are spared the copies.
  return { ...Object.fromEntries(methods), publish: clients.publish };
}
