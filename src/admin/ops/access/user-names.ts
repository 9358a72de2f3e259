import type { Subject } from '../../../broker/auth/chain/stored-rules.js';
import type { User } from '../../../broker/records/access.js';
import { ALL_TENANTS, splitLogin } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import type { ApiRequest } from '../../control/route.js';

export type UserName = Pick<User, 'tenant' | 'name'>;

/**
 * Reads a user's name as a login, so that `acme/bob` is the user bob of the tenant acme. Tokens and login servers can
 * give users names with a slash, so the name stays whole if the request names another tenant, or if `find` has a record
 * with the whole name.
 */
export function userNamed(
  { params: { name }, tenant }: Pick<ApiRequest<{ name: string }>, 'params' | 'tenant'>,
  find: (user: UserName) => unknown,
): UserName {
  const login = splitLogin(name);
  const whole = { tenant: tenant ?? DEFAULT_TENANT, name };
  if (login.tenant !== (tenant ?? login.tenant) || find(whole) !== undefined) return whole;
  return { tenant: login.tenant, name: login.user };
}

/** Returns the reason why the rules of a subject cannot have this `wholeNameTenant`. */
export function wholeNameError({ tenant, kind }: Subject, other: string | undefined): string | undefined {
  if (other === undefined) return undefined;
  return kind === 'user' && tenant !== ALL_TENANTS && [tenant, DEFAULT_TENANT].includes(other)
    ? undefined
    : `wholeNameTenant needs the rules of a user in one tenant, and must be that tenant or "${DEFAULT_TENANT}"`;
}
