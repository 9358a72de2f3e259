/** A login is one text that names a tenant and a user: a name with a password, a common name, or the identity of a key. */

/** The tenant of every client that the authenticator does not assign to another. */
export const DEFAULT_TENANT = 'default';

/** Stands for all present and later tenants in access rules and sinks. No tenant has this name. */
export const ALL_TENANTS = '';

/**
 * Splits the login `tenant/user`. Any other text, also `default/user` and `tenant/`, is the whole name of a user of the
 * default tenant, so that no two logins name the same user.
 */
export function splitLogin(login: string): { tenant: string; user: string } {
  const at = login.indexOf('/');
  if (at <= 0 || at === login.length - 1 || login.startsWith(`${DEFAULT_TENANT}/`))
    return { tenant: DEFAULT_TENANT, user: login };
  return { tenant: login.slice(0, at), user: login.slice(at + 1) };
}

/** The reverse of {@link splitLogin}. */
export function joinLogin(tenant: string, user: string): string {
  return tenant === DEFAULT_TENANT ? user : `${tenant}/${user}`;
}

/** Accepts a client that has proved a login, by whatever means. */
export function acceptLogin(login: string): { kind: 'accept'; tenant: string; user: string } {
  return { kind: 'accept', ...splitLogin(login) };
}
