import { InvalidArgumentError } from 'commander';
import { clean } from '../../../admin/control/finding.js';
import type { ServiceRow, ServiceServer, ServicesReport } from '../../../admin/ops/members/services.js';
import type { TrafficReport } from '../../../admin/ops/members/traffic.js';
import { groupWords, type PlacesReport, type TenantPlace } from '../../../admin/ops/places/places.js';
import { type Directive, GROUP_WEIGHT_MAX, UNTAGGED } from '../../../cluster/rpc/traffic.js';
import { bytesText } from '../../../common/base/units.js';
import { counted } from '../../../common/clients/words.js';
import { loadText } from './cluster.js';
import { alignedTable, type Columns, tableOf } from './table.js';

/** Formats the reports on services, traffic directives and tenant placements. */

/** A service without a server has one line, which says so as its state. */
type ServerLine = Partial<Omit<ServiceServer, 'state'>> & {
  readonly service: string;
  readonly state: string;
};

const COLUMNS: Columns<ServerLine> = {
  SERVICE: ({ service }) => service,
  NODE: ({ host }) => host,
  ADDRESS: ({ address }) => address,
  GROUPS: ({ groups }) => groups?.join(', ') || undefined,
  STATE: ({ state }) => state,
  'UNDER WAY': { right: ({ underWay }) => underWay },
  CALLS: { right: ({ begun }) => begun },
  FAILED: { right: ({ failed }) => failed },
  HEALTH: { right: ({ health }) => health ?? undefined },
  LOAD: { right: ({ load = null }) => loadText(load) },
};

/** Formats one line per server. The counts are those of the queried node's own calls. */
export function servicesText({ services, self, standing }: ServicesReport): string {
  const name = clean(self.name);
  if (standing !== 'member')
    return `${name} is in no cluster any more (${standing}), so it knows no services.`;
  const table = tableOf(services.flatMap(linesOf), COLUMNS);
  const servers = services.reduce((sum, row) => sum + row.servers.length, 0);
  const directives = services.reduce((sum, row) => sum + row.traffic.length, 0);
  const traffic =
    directives === 0
      ? ''
      : `\n${counted(directives, 'traffic directive')}; "shoalmq traffic get" shows ${directives === 1 ? 'it' : 'them'}.`;
  const summary = `${counted(services.length, 'service')}, ${counted(servers, 'server')}`;
  return `${table}\n${summary}; the calls are those of ${name}, which was asked.${traffic}`;
}

function linesOf({ name: service, servers, hosts, isFollowed }: ServiceRow): ServerLine[] {
  if (servers.length > 0) return servers.map(server => ({ ...server, service }));
  return [{ service, host: hosts.join(', ') || '-', state: isFollowed ? 'no server' : 'not known here' }];
}

/** Formats the directives whose prefix begins with `prefix`, with the weights as an operator types them. */
export function trafficText({ services }: TrafficReport, prefix: string): string {
  const rows = services.flatMap(({ name, directives }) =>
    directives
      .filter(directive => directive.prefix.startsWith(prefix))
      .map(directive => [name, `${directive.prefix}*`, weightsText(directive.weights)]),
  );
  if (rows.length === 0)
    return prefix === ''
      ? 'No traffic directives.'
      : `No traffic directives for prefixes that begin with ${clean(prefix)}.`;
  return alignedTable([['SERVICE', 'TENANTS', 'GROUPS'], ...rows], new Set());
}

export function copiedText({ copied = 0, copiedBytes }: Pick<TenantPlace, 'copied' | 'copiedBytes'>): string {
  return `${copiedBytes === undefined ? '' : `${bytesText(copiedBytes)} in `}${copied.toLocaleString('en')} records so far`;
}

export function placesText({ groups, places }: PlacesReport): string {
  if (places.length === 0)
    return groups.length === 0
      ? 'No tenant is placed: there are no groups (storage.groups).'
      : `No tenant is placed; groups: ${groups.join(', ')}.`;
  const rows = places.map(({ tenant, group, to, ...progress }) => {
    const state = to === undefined ? 'kept there' : `moving to ${groupWords(to)}, ${copiedText(progress)}`;
    return [tenant, groupWords(group), state].map(clean);
  });
  return alignedTable([['TENANT', 'GROUP', 'STATE'], ...rows], new Set());
}

function weightsText(weights: Directive['weights']): string {
  return Object.entries(weights)
    .map(([group, weight]) => `${group === UNTAGGED ? '' : group}=${weight}`)
    .join(' ');
}

/**
 * Adds one argument such as `canary=10`, or `=1` for the untagged group, to the weights parsed so far.
 *
 * @throws InvalidArgumentError.
 */
export function addWeight(entry: string, weights: Directive['weights'] = {}): Directive['weights'] {
  const [, group, digits] = /^([a-z0-9_-]{0,32})=(\d{1,2})$/.exec(entry) ?? [];
  if (group === undefined || Number(digits) > GROUP_WEIGHT_MAX)
    throw new InvalidArgumentError(`It takes GROUP=0 to GROUP=${GROUP_WEIGHT_MAX}, or =WEIGHT for untagged.`);
  if (Object.hasOwn(weights, group)) throw new InvalidArgumentError('That group is named twice.');
  return { ...weights, [group]: Number(digits) };
}
