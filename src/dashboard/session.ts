import { createContext } from 'preact';
import { useContext } from 'preact/hooks';
import type { Caller } from '../control/route.js';
import type { Place } from './location.js';

export interface Session {
  readonly caller: Caller;
  /** The tenant that the pages show. Without one, lists of clients cover all tenants, and topics mean the default one. */
  readonly tenant: string | undefined;
  /** True if the caller may change things. Pages leave out the controls that the node would refuse. */
  readonly mayChange: boolean;
}

export type PageProps = Pick<Place, 'params'>;

export const SessionContext = createContext<Session | undefined>(undefined);

export function useSession(): Session {
  return useContext(SessionContext)!;
}
