import { clean } from '../../../admin/control/finding.js';
import { duration } from '../../../common/base/duration.js';
import type { RefusalsReport, RefusedClient } from '../../../common/clients/refusals.js';
import { counted, quote, silenceOf } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { alignedTable } from './table.js';

const CELL_MAX = 160;

const COLUMNS: Readonly<Record<string, (client: RefusedClient) => string | undefined>> = {
  TIMES: ({ count }) => String(count),
  LAST: ({ lastAtMs }) => `${duration(Date.now() - lastAtMs)} ago`,
  CLIENT: ({ clientId }) => clientId,
  USER: ({ user }) => user,
  ADDRESS: ({ address }) => address,
  NODE: ({ node }) => node,
  TOPIC: ({ topic }) => topic,
  BECAUSE: ({ detail }) => detail,
};

export function refusalsText({ items, missing }: RefusalsReport): string {
  const parts = items.length === 0 ? ['no refusal was found in the last day'] : items.map(causeText);
  if (missing.length > 0) parts.push(clean(`The list is incomplete, because ${silenceOf(missing)}.`));
  return parts.join('\n\n');
}

function causeText(item: RefusalsReport['items'][number]): string {
  const { kind, tenant = DEFAULT_TENANT, count, cause, remedy, clients } = item;
  const columns = Object.entries(COLUMNS).filter(([, cell]) => clients.some(cell));
  const rows = clients.map(client => columns.map(([, cell]) => clean(cell(client) || '-')));
  const table = alignedTable([columns.map(([title]) => title), ...rows], new Set([0]), CELL_MAX);
  const ofTenant = tenant === DEFAULT_TENANT ? '' : ` of tenant ${quote(tenant)}`;
  return [clean(`${counted(count, kind)}${ofTenant}: ${cause}`), clean(remedy), ...table.split('\n')].join(
    '\n  ',
  );
}
