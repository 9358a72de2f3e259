import { z } from 'zod';
import { model } from '../../common/base/data.js';
import { isObject } from '../../common/base/json.js';
import { TENANT_QUERY } from '../control/invoke.js';
import { ok } from '../control/response.js';
import { type Route, route } from '../control/route.js';

/** Generates the OpenAPI 3.1 document from the table of routes. */

export const STREAM_TYPE = 'application/x-ndjson';

type Schema = z.core.JSONSchema.BaseSchema;
type Schemas = Record<string, Schema>;

const REFERENCE = '#/components/schemas/';

/** The first words of the paths that share a tag. Any other path has its first word as its tag. */
const TAGS: Readonly<Record<string, readonly string[]>> = {
  clients: [
    'kick',
    'pass-sessions',
    'abandoned-sessions',
    'subscriptions',
    'largest-queues',
    'slowest-subscribers',
    'devices',
  ],
  messages: ['publish', 'request', 'receivers', 'retained'],
  access: ['users', 'access-rules', 'bans', 'keys', 'session', 'login-links', 'sign-on'],
  monitoring: ['stats', 'history', 'alarms', 'trace', 'status', 'health'],
  cluster: ['node', 'services', 'traffic', 'config'],
  storage: ['kv', 'groups', 'records'],
  dashboard: ['', 'websocket-listeners', 'openapi.json'],
};

const REFUSAL = model('Refusal', { error: z.string().describe('A sentence that says what was wrong.') });
const CONDITION = z.object({
  'If-Match': z
    .string()
    .optional()
    .describe('The version that the settings must have. Another one gives status 412.'),
});
const EMQX_REFUSAL = model('EmqxRefusal', { code: z.string(), message: z.string() });

/** Returns whether a path belongs to the routes that imitate EMQX, whose refusals have another format. */
export function isEmqxPath(path: string): boolean {
  return path.startsWith('/api/v5/');
}

/** Returns the route that serves the document of `table`, which includes that route. */
export function openApiRoute(table: () => readonly Route[], version: string) {
  let document: object | undefined;
  return route({
    method: 'GET',
    path: '/api/v1/openapi.json',
    summary: 'Get this document',
    role: 'any',
    scope: 'none',
    response: z.unknown(),
    handle: () => ok((document ??= openApiDocument(table(), version))),
  });
}

export function openApiDocument(routes: readonly Route[], version: string): object {
  const schemas: Schemas = {};
  const paths: Record<string, Record<string, object>> = {};
  for (const one of routes) {
    const path = one.path.replace(/:(\w+)/g, '{$1}').replace(/\*$/, '{*}');
    paths[path] = { ...paths[path], [one.method.toLowerCase()]: operationOf(one, schemas) };
  }
  const securitySchemes = {
    key: { type: 'http', scheme: 'basic', description: 'An API key and its secret.' },
    token: {
      type: 'http',
      scheme: 'bearer',
      description: "The file admin.token in the node's data directory.",
    },
  };
  return {
    openapi: '3.1.0',
    info: { title: 'ShoalMQ', version },
    security: [{ key: [] }, { token: [] }],
    tags: [...new Set(routes.map(tagOf))].sort().map(name => ({ name })),
    paths,
    components: { securitySchemes, schemas },
  };
}

function tagOf({ path }: Route): string {
  if (isEmqxPath(path)) return 'emqx';
  const subject = path.replace(/^\/api\/v1/, '').split('/')[1]!;
  return Object.keys(TAGS).find(tag => TAGS[tag]!.includes(subject)) ?? subject;
}

function operationOf(one: Route, schemas: Schemas): object {
  const { method, path, summary, role, scope, params, query, body, response, isStream, contentType } = one;
  const operationId = `${method.toLowerCase()}${path.replace(/\W+/g, '_')}`;
  // The routes of a store group share the schemas of the default group's.
  const name = operationId
    .replace(/_api_v1|_groups_group/, '')
    .replace(/(?:^|_)(.)/g, (_, first: string) => first.toUpperCase());
  const content = (type: z.ZodType, suffix: string, media = 'application/json') => ({
    [media]: { schema: referenceTo(type, name + suffix, schemas, suffix !== 'Body') },
  });
  const results = {
    ...(response && content(response, 'Result', isStream ? STREAM_TYPE : undefined)),
    ...(contentType && { [contentType]: { schema: { type: 'string' } } }),
  };
  const isEmpty = response === undefined && method !== 'GET';
  const success = { description: 'The request succeeded.', ...(response && { content: results }) };
  return {
    operationId,
    summary,
    tags: [tagOf(one)],
    'x-role': role,
    'x-scope': scope,
    ...(role === 'public' && { security: [] }),
    parameters: [
      ...parametersOf('path', params),
      ...parametersOf('query', query),
      ...parametersOf('query', scope === 'tenant' ? TENANT_QUERY : undefined),
      ...parametersOf('header', one.isVersioned ? CONDITION : undefined),
    ],
    ...(body && { requestBody: { required: !body.safeParse({}).success, content: content(body, 'Body') } }),
    responses: {
      [isEmpty ? '204' : '200']: success,
      ...(one.mayBeEmpty && { '204': { description: 'The change was made.' } }),
      ...(path.startsWith('/api/v5/publish') && { '202': { ...success, description: 'Nobody subscribes.' } }),
      default: {
        description: 'The request was refused.',
        content: content(isEmqxPath(path) ? EMQX_REFUSAL : REFUSAL, ''),
      },
    },
  };
}

/** A parameter arrives as text, but a client is told the type into which the schema converts it. */
function parametersOf(place: 'path' | 'query' | 'header', object: z.ZodType | undefined): object[] {
  if (object === undefined) return [];
  const { properties = {}, required = [] } = schemaOf(object);
  const { properties: converted = {} } = schemaOf(object, 'output');
  return Object.entries(properties).map(([name, given]) => {
    const isBoolean = (converted[name] as Schema).type === 'boolean';
    const { description, ...schema } = (isBoolean ? converted[name] : given) as Schema;
    return { name, in: place, required: place === 'path' || required.includes(name), description, schema };
  });
}

/** Adds a schema and the named ones in it to `schemas`. An object without a name of its own gets `name`. */
function referenceTo(type: z.ZodType, name: string, schemas: Schemas, isResponse: boolean): Schema {
  const text = JSON.stringify(schemaOf(z.object({ root: type }))).replaceAll('"#/$defs/', `"${REFERENCE}`);
  const { $defs, properties } = JSON.parse(text, isResponse ? (_, part) => withOpenEnum(part) : undefined);
  Object.assign(schemas, $defs);
  if (properties.root.type !== 'object') return properties.root;
  schemas[name] = properties.root;
  return { $ref: REFERENCE + name };
}

/** A generated client fails on a name outside an `enum`, and later releases add states, reasons and other names. */
function withOpenEnum(part: unknown): unknown {
  if (!isObject(part) || part.type !== 'string' || part.enum === undefined) return part;
  const { enum: names, ...rest } = part;
  return { ...rest, 'x-extensible-enum': names };
}

/** Responses are described as inputs too, because that leaves objects open for the fields of later releases. */
function schemaOf(type: z.ZodType, io: 'input' | 'output' = 'input'): Schema {
  return z.toJSONSchema(type, {
    io,
    unrepresentable: 'any',
    override: ({ jsonSchema }) => simplify(jsonSchema),
  });
}

/** Generators know neither tuples nor the limits of JavaScript's integers. The items of the API's tuples are alike. */
function simplify(schema: Schema): void {
  if (schema.maximum === Number.MAX_SAFE_INTEGER) delete schema.maximum;
  if (schema.minimum === Number.MIN_SAFE_INTEGER) delete schema.minimum;
  // A generated client would refuse a response that exceeds such a maximum.
  if (schema.boundsRequestsOnly) delete schema.maxItems;
  delete schema.boundsRequestsOnly;
  if (schema.prefixItems === undefined) return;
  const { length } = schema.prefixItems;
  Object.assign(schema, { items: schema.prefixItems[0], minItems: length, maxItems: length });
  delete schema.prefixItems;
}
