import type { AuthRequest, Identity } from '../../../common/plugin/plugin.js';

/** Templates with placeholders such as `${clientid}`. The names are those of EMQX. */

const PLACEHOLDER = /\$\{([^}]*)\}/g;
const ATTRIBUTE = 'client_attrs.';

export const CLIENT_PLACEHOLDERS = ['clientid', 'username', 'peerhost', 'cert_common_name'];
export const LOGIN_PLACEHOLDERS = [...CLIENT_PLACEHOLDERS, 'password'];
export const IDENTITY_PLACEHOLDERS = [...CLIENT_PLACEHOLDERS, 'tenant', `${ATTRIBUTE}NAME`];
export const ACTION_PLACEHOLDERS = ['topic', 'action', 'access', 'qos', 'retain'];
export const RIGHTS_PLACEHOLDERS = [...IDENTITY_PLACEHOLDERS, ...ACTION_PLACEHOLDERS];

/** Returns the value of a placeholder, which is empty if the client has none. */
export type Values = (name: string) => string;

export function placeholdersOf(template: string): string[] {
  return [...template.matchAll(PLACEHOLDER)].map(([, name]) => name!);
}

/** Describes the first of `names` that is not allowed, if there is one. */
export function placeholderError(names: readonly string[], allowed: readonly string[]): string | undefined {
  const unknown = names.find(
    name => !allowed.includes(name.startsWith(ATTRIBUTE) ? `${ATTRIBUTE}NAME` : name),
  );
  if (unknown === undefined) return undefined;
  return `has the placeholder ${JSON.stringify(unknown)}, allowed are ${allowed.join(', ')}`;
}

/** Replaces the placeholders in one pass, so that a value which looks like a placeholder stays text. */
export function fill(template: string, values: Values): string {
  return template.replace(PLACEHOLDER, (_, name: string) => values(name));
}

export function requestValues(request: AuthRequest): Values {
  const values: Record<string, string | undefined> = {
    clientid: request.clientId,
    username: request.userName,
    password: request.password && Buffer.from(request.password).toString(),
    peerhost: request.remoteAddress,
    cert_common_name: request.certificate?.commonName,
  };
  return name => values[name] ?? '';
}

export function identityValues({ tenant, user, clientId, attributes, grant }: Identity): Values {
  const values: Record<string, string | undefined> = {
    clientid: clientId,
    username: user,
    tenant,
    peerhost: grant?.peer.remoteAddress,
    cert_common_name: grant?.peer.commonName,
  };
  return name => {
    const value = name.startsWith(ATTRIBUTE) ? attributes[name.slice(ATTRIBUTE.length)] : values[name];
    return typeof value === 'string' ? value : '';
  };
}
