import { BRIDGE_ID_PREFIX } from '../contract/bridges.js';
import { useLoad } from './loading.js';

const SESSIONS_MAX = 1_000;
const REFRESH_MS = 15_000;

/** Returns a function that counts the running sessions of a tenant's bridges, sinks and queues. */
export function useInternalSessions(only?: string): (tenant: string) => number {
  const query = { prefix: BRIDGE_ID_PREFIX, tenant: only, limit: SESSIONS_MAX };
  const items = useLoad('GET /api/v1/clients', query, REFRESH_MS).data?.items ?? [];
  return tenant => items.filter(session => session.connected && session.tenant === tenant).length;
}
