import { z } from 'zod';
import { ok } from '../control/answer.js';
import { TENANT_QUERY } from '../control/invoke.js';
import { type Route, route } from '../control/route.js';

/** Generates the OpenAPI 3.1 document from the table of routes. */

export const STREAM_TYPE = 'application/x-ndjson';

const REFUSAL = z.object({ error: z.string().describe('A sentence that says what was wrong.') });
const EMQX_REFUSAL = z.object({ code: z.string(), message: z.string() });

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
  const paths: Record<string, Record<string, object>> = {};
  for (const one of routes) {
    const path = one.path.replace(/:(\w+)/g, '{$1}').replace(/\*$/, '{*}');
    paths[path] = { ...paths[path], [one.method.toLowerCase()]: operationOf(one) };
  }
  return {
    openapi: '3.1.0',
    info: { title: 'ShoalMQ', version },
    security: [{ key: [] }, { token: [] }],
    paths,
    components: {
      securitySchemes: {
        key: { type: 'http', scheme: 'basic', description: 'An API key and its secret.' },
        token: {
          type: 'http',
          scheme: 'bearer',
          description: "The file admin.token in the node's data directory.",
        },
      },
      schemas: { Refusal: schemaOf(REFUSAL), EmqxRefusal: schemaOf(EMQX_REFUSAL) },
    },
  };
}

function operationOf({
  method,
  path,
  summary,
  role,
  scope,
  params,
  query,
  body,
  response,
  isStream,
}: Route): object {
  const refusal = { $ref: `#/components/schemas/${isEmqxPath(path) ? 'EmqxRefusal' : 'Refusal'}` };
  const result = response && content(schemaOf(response), isStream ? STREAM_TYPE : undefined);
  return {
    operationId: `${method.toLowerCase()}${path.replace(/\W+/g, '_')}`,
    summary,
    'x-role': role,
    'x-scope': scope,
    ...(role === 'public' && { security: [] }),
    parameters: [
      ...parametersOf('path', params),
      ...parametersOf('query', query),
      ...parametersOf('query', scope === 'tenant' ? TENANT_QUERY : undefined),
    ],
    ...(body && { requestBody: content(schemaOf(body)) }),
    responses: {
      '2XX': { description: 'The request succeeded.', ...result },
      default: { description: 'The request was refused.', ...content(refusal) },
    },
  };
}

function parametersOf(place: 'path' | 'query', object: z.ZodType | undefined): object[] {
  if (object === undefined) return [];
  const { properties = {}, required = [] } = schemaOf(object);
  return Object.entries(properties).map(([name, schema]) => ({
    name,
    in: place,
    required: place === 'path' || required.includes(name),
    schema,
  }));
}

function content(schema: object, type = 'application/json'): object {
  return { content: { [type]: { schema } } };
}

/** Responses are described as inputs too, because that leaves objects open for the fields of later releases. */
function schemaOf(type: z.ZodType): z.core.JSONSchema.BaseSchema {
  const { $schema: _, ...schema } = z.toJSONSchema(type, { io: 'input', unrepresentable: 'any' });
  return schema;
}
