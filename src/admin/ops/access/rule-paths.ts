import type { Subject } from '../../../broker/auth/chain/stored-rules.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';

/** Returns the API's path of a subject's rules, with its parameters. Without a tenant, the node chooses one. */
export function rulePathOf({
  tenant,
  kind,
  name,
}: Omit<Subject, 'tenant'> & { readonly tenant: string | undefined }) {
  const isForAllTenants = tenant === ALL_TENANTS;
  const base = `/api/v1/access-rules${isForAllTenants ? '/all-tenants' : ''}` as const;
  const scope = isForAllTenants ? {} : { tenant };
  return kind === 'all'
    ? ([`${base}/all`, scope] as const)
    : ([`${base}/${kind}s/:name`, { ...scope, name }] as const);
}
