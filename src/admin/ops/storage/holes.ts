import {
  type ClusterView,
  eligible,
  leadersOf,
  serviceOf,
} from '../../../storage/kv/balance/cluster-view.js';
import { holesIn, knownReplicas } from '../../../storage/kv/balance/holes.js';
import { SERVICE } from '../../../storage/kv/keys.js';
import { type Boundary, overlap } from '../../../storage/kv/kv.js';
import { clean, type Finding, list, NAMES_MAX, wrong } from '../../control/finding.js';
import { type HoleRow, type KeysRow, keysRow, serviceWords, storeArgument, storeName } from './ranges.js';

/** Reports the keys that have lost all their replicas (kv/balance/holes.ts), and says whose data some keys are. */

/** Returns the holes of a service. `bootstrapped` are the services of which this node has ever seen a range. */
export function holesOf(
  view: ClusterView,
  bootstrapped: ReadonlySet<number>,
  service: number,
): readonly Boundary[] {
  return bootstrapped.has(service) || knownReplicas(view, service).length > 0 ? holesIn(view, service) : [];
}

export function holesReport(view: ClusterView, bootstrapped: ReadonlySet<number>): HoleRow[] {
  return Object.values(SERVICE)
    .flatMap(service => holesOf(view, bootstrapped, service))
    .map(hole => holeRow(view, hole));
}

export function holeRow(view: ClusterView, hole: Boundary): HoleRow {
  const stores = new Set<string>();
  const sessionsByRange = new Map<number, number>();
  for (const { store, replicas } of view.stores)
    for (const { range, boundary, load } of replicas) {
      if (!overlap(boundary, hole)) continue;
      stores.add(storeName(view, store).name);
      sessionsByRange.set(range, Math.max(load.sessions, sessionsByRange.get(range) ?? 0));
    }
  const sessions = [...sessionsByRange.values()].reduce((sum, count) => sum + count, 0);
  return { ...keysRow(hole), stores: [...stores].sort(), sessions: sessions || null };
}

/**
 * Returns the names of the nodes that are down and have sessions which no running node has. After a stop of all nodes,
 * these names are not known.
 */
export function absentHolders(view: ClusterView, bootstrapped: ReadonlySet<number>): string[] {
  return holesOf(view, bootstrapped, SERVICE.SESSIONS).flatMap(hole => {
    const { stores } = holeRow(view, hole);
    return stores.length === 0 ? ['(unknown)'] : stores.map(name => name.slice(name.indexOf('@') + 1));
  });
}

/** Says whose data lies in some keys, as in "the sessions of the tenant acme from pump-5 on, and of all later tenants". */
export function affectedWords({ service, from, to }: Pick<KeysRow, 'service' | 'from' | 'to'>): string {
  if (service === serviceWords(SERVICE.MAP))
    return clean(`the keys of the map${between(from, to)}, among which are API keys, bans, users and rules`);
  const data = service === serviceWords(SERVICE.SESSIONS) ? 'the sessions' : 'the retained messages';
  const [first, last] = [splitKey(from), splitKey(to)];
  if (first.tenant !== '' && first.tenant === last.tenant)
    return clean(`${data} of the tenant ${first.tenant}${between(first.rest, last.rest)}`);
  const lower = first.tenant && (first.rest === '' ? ` from ${first.tenant} on` : ` after ${first.tenant}`);
  const upper = last.tenant && ` before ${last.tenant}`;
  const parts = [
    first.rest && `of the tenant ${first.tenant}${between(first.rest, '')}`,
    `of all tenants${lower}${lower && upper && ' and'}${upper}`,
    last.rest && `of the tenant ${last.tenant}${between('', last.rest)}`,
  ];
  return clean(`${data} ${parts.filter(Boolean).join(', and ')}`);
}

function between(from: string, to: string): string {
  if (from === '') return to && ` before ${to}`;
  return to === '' ? ` from ${from} on` : ` from ${from} to before ${to}`;
}

/** Splits a boundary in the form TENANT, TENANT/CLIENT or TENANT/TOPIC. */
function splitKey(words: string): { readonly tenant: string; readonly rest: string } {
  const [tenant, ...rest] = words.split('/');
  return { tenant: tenant!, rest: rest.join('/') };
}

export function holeWords(hole: HoleRow): string {
  const count = hole.sessions === null ? '' : ` (${hole.sessions.toLocaleString('en')} at the last count)`;
  return affectedWords(hole) + count;
}

/** Reports the holes, with one finding for each service. */
export function holeFindings(view: ClusterView, bootstrapped: ReadonlySet<number>): Finding[] {
  return Object.values(SERVICE).flatMap(service => {
    const holes = holesOf(view, bootstrapped, service).map(hole => holeRow(view, hole));
    if (holes.length === 0) return [];
    const stores = [...new Set(holes.flatMap(hole => hole.stores))];
    const more = holes.length > NAMES_MAX ? `; and ${holes.length - NAMES_MAX} more intervals of keys` : '';
    const holders = stores.length === 0 ? 'the nodes that are missing' : `the nodes of ${list(stores)}`;
    const heir = heirOf(view, service);
    const command =
      heir === undefined
        ? 'start a node that stores such data, and ask the doctor again'
        : `"shoalmq kv recreate ${serviceWords(service)} ${heir}" puts an empty range in their place, which LOSES that data`;
    return [
      wrong(
        `No running store has ${holes.slice(0, NAMES_MAX).map(holeWords).join('; ')}${more}. These keys can be neither read nor written.`,
        `Start ${holders} again: service then resumes by itself, and nothing is lost. Only if their disks are gone for good: ${command}. "shoalmq backup FILE --partial" saves all other data meanwhile.`,
      ),
    ];
  });
}

/** Returns the store that should create the new ranges of a service, preferably one that has other ranges of it. */
function heirOf(view: ClusterView, service: number): string | undefined {
  const leaders = [...leadersOf(view).all].filter(({ replica }) => serviceOf(replica) === service);
  const stores = eligible(view, service);
  const heir = stores.find(status => leaders.some(leader => leader.status === status)) ?? stores[0];
  return heir && storeArgument(view, heir);
}
