import { createContext } from 'preact';
import { useContext } from 'preact/hooks';
import type { ResultOf } from '../api/calls.js';
import type { Caller } from '../control/route.js';
import type { Loaded } from './loading.js';
import type { Place } from './location.js';

export const DEFAULT_TENANT = 'default';

export interface LoginSession extends PageProps {
  readonly caller: Caller;
  /** The tenant that the operator has chosen, or to which the key is bound. Undefined means all tenants. */
  readonly tenant: string | undefined;
  /** True if the caller may change things. Pages leave out the controls that the node would refuse. */
  readonly mayChange: boolean;
  /** The state of health. It is not loaded for a key that may not see the cluster. */
  readonly health: Loaded<ResultOf<'GET /api/v1/status'>>;
}

export type PageProps = Pick<Place, 'params'>;

export const SessionContext = createContext<LoginSession | undefined>(undefined);

export function useSession(): LoginSession {
  return useContext(SessionContext)!;
}

/** Returns the tenant of a page that cannot show several, because topics of different tenants are unrelated. */
export function useOneTenant(): string {
  return useSession().tenant ?? DEFAULT_TENANT;
}

/** Returns whether lists name the node of each row. A key that may not see the cluster cannot count its nodes. */
export function useHasSeveralNodes(): boolean {
  const { caller, health } = useSession();
  return !seesCluster(caller) || (health.data?.nodes.length ?? 0) > 1;
}

export function seesCluster({ role, tenant }: Caller): boolean {
  return role !== 'publisher' && tenant === undefined;
}

export function administersCluster({ role, tenant }: Caller): boolean {
  return role === 'administrator' && tenant === undefined;
}
