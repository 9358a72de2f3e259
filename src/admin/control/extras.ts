import { z } from 'zod';
import { editDistance } from '../../common/base/edit-distance.js';
import { isObject } from '../../common/base/json.js';
import { DEFAULT_TENANT } from '../../common/plugin/plugin.js';
import { clean } from './finding.js';
import type { ApiRequest, Route } from './route.js';

/**
 * An extra is a parameter or field of a request that its route does not use. Most are harmless, such as the fields that
 * only EMQX knows. Some were meant to limit a change, which would reach further if they were ignored.
 */
export interface Extra {
  readonly kind: 'query parameter' | 'field' | 'header';
  /** The fields that contain it, such as `0.properties.`. */
  readonly parents: string;
  readonly name: string;
  readonly value: unknown;
}

type Fields = Readonly<Record<string, unknown>>;
type Input = Pick<ApiRequest, 'query' | 'body'>;

const NAME_LENGTH_MAX = 80;
/** These patterns match normalized names. EMQX calls a tenant a namespace. */
const TENANT_NAMES = /tenant|^(ns|namespace)$/;
const TRIAL_NAMES = /^(dry|dryrun|preview|simulate|validateonly)$/;
const CLUSTER_PART_NAMES = /^((node|host|group)(s|id|name)?|name|id)$/;
/** HTTP libraries add these to defeat caches. The name `_` is empty when it is normalized. */
const CACHE_NAMES = /^(|t|ts|cb|nocache|cachebust(er)?)$/;

/** Returns what the route's schemas have left out of a request. */
export function extrasOf(given: Input, parsed: ApiRequest): Extra[] {
  // BifroMQ's API takes the tenant in this header.
  const { tenant_id } = parsed.headers;
  return [
    ...leftOut('query parameter', given.query, parsed.query),
    ...leftOut('field', given.body, parsed.body),
    ...leftOut('header', { tenant_id }, undefined),
  ];
}

/** Returns the first extra that may have been meant to limit a change. */
export function findLimit(
  extras: readonly Extra[],
  route: Route,
  given: Input,
  { params, body, tenant }: ApiRequest,
): Extra | undefined {
  const { method, role, scope } = route;
  const takesTenant = scope === 'tenant' || 'tenant' in shapeOf(route.body);
  const deletesMany = method === 'DELETE' && scope === 'tenant' && route.params === undefined;
  const targets: unknown[] = [params, body].filter(isObject).flatMap(Object.values);
  // Only the topic and the tenant decide whom a message reaches.
  const options =
    role === 'publisher'
      ? []
      : [...omittedIn(route.query, given.query), ...omittedIn(route.body, given.body)];
  const omitted = [...new Set(options)];
  return extras.find(extra => {
    const name = normalized(extra.name);
    const repeatsTarget = targets.includes(extra.value);
    if (TENANT_NAMES.test(name) || resembles(name, 'tenant'))
      return takesTenant ? extra.value !== tenant : extra.value !== DEFAULT_TENANT && !repeatsTarget;
    if (TRIAL_NAMES.test(name)) return extra.value !== false && extra.value !== 'false';
    if (omitted.some(option => resembles(name, option))) return true;
    if (scope === 'cluster') return CLUSTER_PART_NAMES.test(name) && !repeatsTarget;
    return deletesMany && !CACHE_NAMES.test(name);
  });
}

/** Says that the route does not use an extra, and what it takes instead. */
export function describeExtra({ kind, parents, name }: Extra, { scope, query, body }: Route): string {
  const names = [
    ...Object.keys(shapeOf(query)),
    ...Object.keys(shapeOf(body)),
    ...(scope === 'tenant' ? ['tenant'] : []),
  ];
  const hint = names.length === 0 ? 'GET /api/v1/openapi.json describes it' : `it takes ${names.join(', ')}`;
  const path = JSON.stringify(clean(parents + name).slice(0, NAME_LENGTH_MAX));
  return `this route does not use the ${kind} ${path}; ${hint}`;
}

export function shapeOf(schema: unknown): Fields {
  return schema instanceof z.ZodObject ? schema.shape : {};
}

function leftOut(kind: Extra['kind'], given: unknown, parsed: unknown, parents = ''): Extra[] {
  if (typeof given !== 'object' || given === null || given === parsed) return [];
  const extras: Extra[] = [];
  for (const name of Object.keys(given)) {
    const value = (given as Fields)[name];
    if (value === undefined) continue;
    if (!Object.hasOwn(parsed ?? {}, name)) extras.push({ kind, parents, name, value });
    else if (typeof value === 'object')
      for (const extra of leftOut(kind, value, (parsed as Fields)[name], `${parents}${name}.`))
        extras.push(extra);
  }
  return extras;
}

/** Returns the normalized names of a schema's fields, at any depth, for which a request has no value. */
function omittedIn(schema: unknown, given: unknown): string[] {
  if (schema instanceof z.ZodOptional || schema instanceof z.ZodDefault)
    return omittedIn(schema.unwrap(), given);
  if (schema instanceof z.ZodArray && Array.isArray(given))
    return given.flatMap(item => omittedIn(schema.element, item));
  return Object.entries(shapeOf(schema)).flatMap(([name, field]) => {
    const value = isObject(given) ? given[name] : undefined;
    return value === undefined ? [normalized(name)] : omittedIn(field, value);
  });
}

function normalized(name: string): string {
  return name.slice(0, NAME_LENGTH_MAX).toLowerCase().replace(/[-_]/g, '');
}

function resembles(name: string, known: string): boolean {
  const editsMax = known.length >= 6 ? 2 : known.length >= 4 ? 1 : 0;
  return Math.abs(name.length - known.length) <= editsMax && editDistance(name, known) <= editsMax;
}
