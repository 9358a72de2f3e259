import { z } from 'zod';
import type { Frozen } from '../../common/base/data.js';
import { type Forecast, forecast } from './consequences.js';
import { ok, refusal } from './response.js';
import { type ApiRequest, NO_CONTENT, type Route, type RowOf, type Schema, type Signature } from './route.js';
import { change, type Outcome, type Setting, type Wish } from './setting.js';

export const CONSENT = z.object({
  dryRun: z.stringbool().default(false).describe('Change nothing, and return the consequences.'),
  accept: z
    .string()
    .optional()
    .describe(
      'The ids of the consequences that you accept, with commas between them. Status 409 lists all if there is another, or if a count has more than doubled.',
    ),
});

export const force = z
  .boolean()
  .optional()
  .describe('Accept all consequences, unless the request has accept.');

interface SettingDefinition<Stored, Params, Query, Body, Result>
  extends Pick<Route, 'method' | 'path' | 'summary' | 'hasSecretBody'> {
  readonly setting: Setting<Stored, unknown>;
  readonly params?: Schema<Params>;
  readonly query?: Schema<Query>;
  readonly body?: Schema<Body>;
  /** Without it, the route answers 204, except in a dry run. */
  readonly response?: Schema<Result>;
  /** The refusal of a deletion that finds no record. */
  readonly missing?: string;
  /** The first wish is for `setting`. @throws RecordsError to refuse the request. */
  wishes(request: ApiRequest<Params, Query, Body>): Wish | Promise<Wish | readonly Wish[]>;
  /** Describes the setting as it is now, or in a dry run as it would be. It may replace the outcome's fields. */
  respond?(outcome: Outcome<Stored>, request: ApiRequest<Params, Query, Body>): unknown;
}

/** Returns a route that changes a stored setting. It has versions, a dry run and consent. */
export function settingRoute<
  Verb extends Route['method'],
  Path extends `/${string}`,
  Scope extends Route['scope'],
  Stored,
  Params,
  Query,
  QueryInput,
  Body,
  BodyInput,
  Result,
>(
  definition: SettingDefinition<Stored, Params, Query, Body, Result> &
    Signature<Verb, Path, QueryInput, BodyInput> & { readonly scope: Scope },
): RowOf<
  Verb,
  Path,
  Scope,
  Params & { readonly dryRun?: boolean | undefined; readonly accept?: string | undefined },
  Query,
  QueryInput,
  BodyInput,
  Frozen<Result> & Forecast
> {
  const { query, response, missing, wishes, respond, ...others } = definition;
  const handle = async (request: ApiRequest<Params, Query & z.output<typeof CONSENT>, Body>) => {
    const { dryRun, accept } = request.query;
    const { force } = (request.body ?? {}) as { readonly force?: boolean };
    const conditions = { ifMatch: request.ifMatch, dryRun, accept: accept?.split(','), force };
    const outcome = (await change([await wishes(request)].flat(), conditions)) as Outcome<Stored>;
    if (missing !== undefined && outcome.text === undefined && !dryRun) return refusal(404, missing);
    const body = { ...outcome.fields, ...((await respond?.(outcome, request)) as object) };
    return response === undefined && !dryRun ? NO_CONTENT : ok(body);
  };
  return {
    ...others,
    role: 'administrator',
    isVersioned: true,
    mayBeEmpty: response === undefined,
    query: (query as z.ZodObject | undefined)?.extend(CONSENT.shape) ?? CONSENT,
    response: (response as z.ZodObject | undefined)?.extend(forecast.shape) ?? forecast,
    handle,
  } as never;
}
