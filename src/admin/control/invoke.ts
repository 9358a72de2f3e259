import { z } from 'zod';
import { RecordsError } from '../../broker/records/records.js';
import { VersionConflict } from '../../broker/records/versions.js';
import { TENANT_PREFIX_LENGTH_MAX } from '../../cluster/rpc/traffic.js';
import { isObject } from '../../common/base/json.js';
import { PLAIN_ERRORS } from '../../common/base/schema-errors.js';
import { ClientsError } from '../../common/clients/clients.js';
import { describeExtra, extrasOf, findLimit, shapeOf } from './extras.js';
import { clean } from './finding.js';
import { type Refusal, refusal } from './response.js';
import type { ApiRequest, Caller, Reply, Route } from './route.js';
import { isChange } from './route.js';
import { ConsentError } from './setting.js';
import { expectedVersion, versionRefusal, withEntityTag, withoutState } from './versioned.js';

/** A request as it arrives, before any schema has checked it. */
export type RawRequest = Omit<ApiRequest, 'tenant' | 'ifMatch'>;

export const tenantId = z
  .string()
  .min(1)
  .max(TENANT_PREFIX_LENGTH_MAX)
  .refine(text => !/[\0\p{Cs}]/u.test(text), 'a tenant must not contain U+0000 or an unpaired surrogate');

/** Refuses to create the tenant `*`, with which an operator would mean all tenants. */
export function refuseWildcardTenant(tenant: string | undefined): Refusal | undefined {
  if (tenant !== '*') return undefined;
  return refusal(
    400,
    '"*" does not stand for all tenants; name one tenant, or use --all-tenants for access rules',
  );
}

/** The query parameter that every route with the scope `tenant` takes. */
export const TENANT_QUERY = z.object({
  tenant: tenantId.optional().describe('The tenant to act on. A key that is bound to a tenant needs none.'),
});

type Fields = Readonly<Record<string, unknown>>;

const STATUS_OF = {
  invalid: 400,
  forbidden: 403,
  'not-found': 404,
  conflict: 409,
  full: 409,
  unavailable: 503,
} as const;
const ISSUES_SHOWN_MAX = 3;
const ISSUE_LENGTH_MAX = 200;
/** An issue takes about a kilobyte, so the check of a large body stops at its first element of a wrong type. */
const FIRST_ISSUE: z.core.ParseContextInternal<z.core.$ZodIssue> = { ...PLAIN_ERRORS, abortEarly: true };

/** Returns the refusal for a caller whose role or tenant does not permit the route, or undefined if both do. */
export function forbidden({ role, scope }: Route, caller: Caller | undefined): Refusal | undefined {
  if (role === 'public') return undefined;
  if (caller === undefined) return refusal(401, 'this route needs a login');
  if (role !== 'any' && caller.role !== role && caller.role !== 'administrator')
    return refusal(403, `this route needs the role ${role}, and the key has the role ${caller.role}`);
  if (scope === 'cluster' && caller.tenant !== undefined)
    return refusal(403, 'this route concerns the whole cluster, and the key is bound to one tenant');
  return undefined;
}

/**
 * Runs a route's handler if the caller may call it and the request fits its schemas. A parameter that the route does
 * not use gets a warning, or stops a change that might otherwise reach more than was meant.
 */
export async function invoke(route: Route, raw: RawRequest): Promise<Reply> {
  const refused = forbidden(route, raw.caller);
  if (refused !== undefined) return refused;
  const given = withTenantInPlace(route, { ...raw, body: withoutState(route, raw.body) });
  if ('status' in given) return given;
  const params = route.params?.safeParse(raw.params, PLAIN_ERRORS);
  if (params?.success === false) return invalidParameter(params.error);
  const query = route.query?.safeParse(given.query, PLAIN_ERRORS);
  if (query?.success === false) return invalid('query', query.error);
  const body = route.body?.safeParse(
    given.body ?? {},
    route.bodyBytesMax === undefined ? PLAIN_ERRORS : FIRST_ISSUE,
  );
  if (body?.success === false) return invalid('body', body.error);
  const request = {
    ...raw,
    tenant: given.tenant,
    ifMatch: expectedVersion(raw.headers),
    params: params?.data,
    query: query?.data,
    body: body?.data,
  };
  const extras = extrasOf(given, request);
  const limit = extras.length > 0 && isChange(route) && findLimit(extras, route, given, request);
  if (limit) return refusal(400, describeExtra(limit, route));
  try {
    const reply = withEntityTag(route, await route.handle(request));
    return extras.length === 0 ? reply : withWarning(reply, route, describeExtra(extras[0]!, route));
  } catch (error) {
    if (error instanceof RecordsError || error instanceof ClientsError)
      return refusal(STATUS_OF[error.kind], error.message);
    if (error instanceof VersionConflict) return versionRefusal(error);
    if (error instanceof ConsentError)
      return { status: 409, body: { error: error.message, consequences: error.consequences } };
    throw error;
  }
}

/**
 * Every route that concerns a tenant takes it from the caller's key, from `?tenant=` or from the body's field `tenant`.
 * Returns that tenant, and the query and body as the route's schemas expect them.
 */
function withTenantInPlace(
  route: Route,
  { query, body, caller }: RawRequest,
): Pick<ApiRequest, 'query' | 'body' | 'tenant'> | Refusal {
  const isField = Object.hasOwn(shapeOf(route.body), 'tenant');
  if (route.scope !== 'tenant' && !isField) return { query, body, tenant: caller?.tenant };
  const { tenant: inQuery, ...otherQuery } = query as Fields;
  const { tenant: inBody, ...otherBody } = isObject(body) ? body : ({} as Fields);
  if (inQuery !== undefined && inBody !== undefined && inQuery !== inBody)
    return refusal(400, 'the query and the body name different tenants');
  const named = TENANT_QUERY.safeParse({ tenant: inQuery ?? inBody }, PLAIN_ERRORS);
  if (!named.success) return invalid(inQuery === undefined ? 'body' : 'query', named.error);
  const tenant = named.data.tenant ?? caller?.tenant;
  if (tenant !== (caller?.tenant ?? tenant)) return refusal(403, 'the key is bound to another tenant');
  const wildcard =
    caller?.tenant === undefined && ['PUT', 'POST'].includes(route.method) && refuseWildcardTenant(tenant);
  if (wildcard) return wildcard;
  const fields = isField ? { ...otherBody, tenant } : otherBody;
  return { query: otherQuery, body: isObject(body) ? fields : body, tenant };
}

/** Adds the warning as a header, which every route can have, and as a field for callers that read only the body. */
function withWarning(reply: Reply, { response }: Route, warning: string): Reply {
  const headers = { ...reply.headers, Warning: `299 - ${JSON.stringify(warning.replace(/[^ -~]/g, '?'))}` };
  if (!('body' in reply) || !isObject(reply.body) || reply.status >= 400) return { ...reply, headers };
  const isList = 'items' in reply.body;
  if (!isList && !('warnings' in shapeOf(response))) return { ...reply, headers };
  const warnings = [
    `${isList ? 'The list ignores a condition' : 'A part of the request was ignored'}: ${warning}.`,
    ...((reply.body.warnings as string[] | undefined) ?? []),
  ];
  return { ...reply, headers, body: { ...reply.body, warnings } };
}

/** Names the parameter, because the user of a command or a form knows of no path. */
function invalidParameter({ issues: [issue] }: z.ZodError): Refusal {
  return invalid(String(issue!.path[0] ?? 'path'), { issues: [{ ...issue!, path: [] }] });
}

function invalid(part: string, { issues }: Pick<z.ZodError, 'issues'>): Refusal {
  const errors = issues
    .slice(0, ISSUES_SHOWN_MAX)
    .map(({ path, message }) =>
      clean(path.length === 0 ? message : `${path.join('.')}: ${message}`).slice(0, ISSUE_LENGTH_MAX),
    );
  return refusal(400, `the ${part} is invalid: ${errors.join('; ')}`);
}

/** Returns a string schema that refuses the strings for which `errorOf` gives a reason. */
export function checkedText(errorOf: (text: string) => string | undefined): z.ZodString {
  return z.string().superRefine((text, context) => {
    const message = errorOf(text);
    if (message !== undefined) context.addIssue({ code: 'custom', message });
  });
}
