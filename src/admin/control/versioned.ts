/** Carries the versions of stored settings (records/versions.ts) over HTTP. */

import { ANY_VERSION, type VersionConflict } from '../../broker/records/versions.js';
import { version } from '../../common/base/data.js';
import { isObject } from '../../common/base/json.js';
import { NO_VERSION } from '../../common/base/no-version.js';
import { ALL_TENANTS } from '../../common/plugin/login-name.js';
import { shapeOf } from './extras.js';
import type { ApiRequest, Reply, Route } from './route.js';

/** The quotes are optional. A proxy that compresses a response marks its tag as weak, which changes nothing here. */
export function expectedVersion(headers: ApiRequest['headers']): string | undefined {
  if (headers['if-none-match'] === ANY_VERSION) return NO_VERSION;
  return headers['if-match']?.toString().replace(/^(?:W\/)?"(.*)"$/, '$1');
}

/**
 * Leaves out the fields that a GET has added to the settings. Only a body with `version` is such a row, so a request that
 * tries to set the state by itself is still refused.
 */
export function withoutState({ isVersioned, scope, body: schema, response }: Route, body: unknown): unknown {
  if (!isVersioned || !isObject(body) || body.version === undefined) return body;
  // Any other tenant stays, so that one tenant's row is not stored for all by mistake.
  const isForAllTenants = scope === 'cluster' && body.tenant === ALL_TENANTS;
  const isState = (key: string) =>
    (key !== 'tenant' || isForAllTenants) &&
    Object.hasOwn(shapeOf(response), key) &&
    !Object.hasOwn(shapeOf(schema), key);
  return Object.fromEntries(Object.entries(body).filter(([key]) => !isState(key)));
}

export function withEntityTag({ response }: Route, reply: Reply): Reply {
  const hasVersion = 'body' in reply && reply.status === 200 && shapeOf(response).version === version;
  return hasVersion ? { ...reply, headers: entityTag((reply.body as { version: string }).version) } : reply;
}

export function versionRefusal(conflict: VersionConflict): Reply {
  const body = { error: conflict.message, version: conflict.version };
  return { status: 412, body, headers: entityTag(conflict.version) };
}

function entityTag(tag: string): Reply['headers'] & object {
  return { ETag: `"${tag}"` };
}
