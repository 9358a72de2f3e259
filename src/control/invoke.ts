import { z } from 'zod';
import { RecordsError } from '../records/records.js';
import { TENANT_PREFIX_LENGTH_MAX } from '../rpc/traffic.js';
import { type Refusal, refusal } from './answer.js';
import { clean } from './finding.js';
import type { ApiRequest, Caller, Reply, Route } from './route.js';

/** A request as it arrives, before any schema has checked it. */
export type RawRequest = Omit<ApiRequest, 'tenant'>;

export const tenantId = z
  .string()
  .min(1)
  .max(TENANT_PREFIX_LENGTH_MAX)
  .refine(text => !/[\0\p{Cs}]/u.test(text), 'a tenant must not contain U+0000 or an unpaired surrogate');

/** The query parameter that every route with the scope `tenant` takes. */
export const TENANT_QUERY = z.object({
  tenant: tenantId.optional().describe('The tenant to act on. A key that is bound to a tenant needs none.'),
});

const RECORDS_STATUS = { invalid: 400, full: 409, unavailable: 503 } as const;
const ISSUES_SHOWN_MAX = 3;
const ISSUE_LENGTH_MAX = 200;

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

/** Runs a route's handler if the caller may call it and the request fits its schemas. */
export async function invoke(route: Route, raw: RawRequest): Promise<Reply> {
  const refused = forbidden(route, raw.caller);
  if (refused !== undefined) return refused;
  let tenant = raw.caller?.tenant;
  if (route.scope === 'tenant') {
    const named = TENANT_QUERY.safeParse(raw.query);
    if (!named.success) return invalid('query', named.error);
    tenant ??= named.data.tenant;
    if ((named.data.tenant ?? tenant) !== tenant) return refusal(403, 'the key is bound to another tenant');
  }
  const params = route.params?.safeParse(raw.params);
  if (params?.success === false) return invalid('path', params.error);
  const query = route.query?.safeParse(raw.query);
  if (query?.success === false) return invalid('query', query.error);
  const body = route.body?.safeParse(raw.body ?? {});
  if (body?.success === false) return invalid('body', body.error);
  try {
    return await route.handle({ ...raw, tenant, params: params?.data, query: query?.data, body: body?.data });
  } catch (error) {
    if (!(error instanceof RecordsError)) throw error;
    return refusal(RECORDS_STATUS[error.kind], error.message);
  }
}

function invalid(part: string, { issues }: z.ZodError): Refusal {
  const faults = issues.slice(0, ISSUES_SHOWN_MAX).map(({ path, message }) => {
    const fault = message
      .replace(/^Invalid input: /, '')
      .replace(/^[A-Z](?=[a-z])/, first => first.toLowerCase());
    return clean(path.length === 0 ? fault : `${path.join('.')}: ${fault}`).slice(0, ISSUE_LENGTH_MAX);
  });
  return refusal(400, `the ${part} is invalid: ${faults.join('; ')}`);
}

/** Returns a string schema that refuses the strings for which `faultOf` gives a reason. */
export function checkedText(faultOf: (text: string) => string | undefined): z.ZodString {
  return z.string().superRefine((text, context) => {
    const message = faultOf(text);
    if (message !== undefined) context.addIssue({ code: 'custom', message });
  });
}
