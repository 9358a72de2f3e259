/**
 * Finds the data that release 0.8.0 has stored for a tenant from a `char(n)` column. That release kept the padding in the
 * name, and later ones remove it. Either name may have data by now, so the operator must choose.
 */
import { clean, type Finding, list, note } from '../../control/finding.js';
import type { UsageExchange } from '../../tenants/exchange.js';
import { holdsAnything, RATE, STATISTIC } from '../../tenants/tenants.js';

export function paddedTenantFindings(usage: Pick<UsageExchange, 'tenants' | 'ofCluster'>): Finding[] {
  const names = [...usage.tenants].filter(name => {
    if (!name.endsWith(' ')) return false;
    const statistics = usage.ofCluster(name);
    return holdsAnything(statistics) && !statistics[STATISTIC.TOTAL + RATE.CONNECTS];
  });
  if (names.length === 0) return [];
  const quoted = list(names.sort().map(name => clean(JSON.stringify(name))));
  return [
    note(
      `These tenants have stored data under a name that ends with blanks, and no client has connected to them since the start: ${quoted}. Release 0.8.0 took such names from a char(n) column.`,
      'To reach that data again, select "concat(tenant) AS tenant" in the login query, which keeps the blanks. To give it up, run "shoalmq tenants delete" with the quoted name.',
    ),
  ];
}
