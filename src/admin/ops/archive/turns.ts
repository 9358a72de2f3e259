import { Semaphore } from '../../../broker/auth/semaphore.js';
import { ok, type Response, refusal } from '../../control/response.js';

/** A query holds a page of every node, so only a few run at a time. */
const RUNNING_MAX = 4;
const WAITING_MAX = 64;
const TENANT_RUNNING_MAX = 2;
const TENANT_WAITING_MAX = 32;

/** Limits the queries that this node asks at once. One tenant gets half of the places, so it cannot make the others wait. */
export class QueryTurns {
  private readonly all = new Semaphore(RUNNING_MAX, WAITING_MAX);
  private readonly byTenant = new Map<string, { readonly places: Semaphore; queries: number }>();

  async run<Body>(tenant: string, signal: AbortSignal, query: () => Promise<Body>): Promise<Response<Body>> {
    const { all, byTenant } = this;
    const own = byTenant.getOrInsertComputed(tenant, () => ({
      places: new Semaphore(TENANT_RUNNING_MAX, TENANT_WAITING_MAX),
      queries: 0,
    }));
    own.queries++;
    try {
      return await inPlace(own.places, signal, () => inPlace(all, signal, async () => ok(await query())));
    } finally {
      if (--own.queries === 0) byTenant.delete(tenant);
    }
  }
}

async function inPlace<Body>(
  places: Semaphore,
  signal: AbortSignal,
  run: () => Promise<Response<Body>>,
): Promise<Response<Body>> {
  if (!(await places.enter())) return refusal(503, 'too many queries of the archive are waiting; try again');
  try {
    return signal.aborted ? refusal(503, 'the request was cancelled') : await run();
  } finally {
    places.leave();
  }
}
