/** Input beyond a stated limit is refused before it is expanded. */
import { expect, it } from 'vitest';
import { z } from 'zod';
import { BODY_DEPTH_MAX, BODY_VALUES_MAX, bodyShapeError } from '../../../../src/admin/api/body-shape.js';
import { routeTable } from '../../../../src/admin/api/table.js';
import { RECORDS_MAX } from '../../../../src/broker/records/budgets.js';
import { call } from '../../../support/unit/admin/api/calls.js';

const ROUTES = await routeTable({ context: { use: () => ({}) } } as never);
const routeOf = (path: string) => ROUTES.find(one => one.method === 'POST' && one.path === path)!;
const shapeErrorOf = (body: unknown, path: string) =>
  bodyShapeError(Buffer.from(JSON.stringify(body)), routeOf(path).bodyValuesMax);
const many = <T>(length: number, item: (at: number) => T) => Array.from({ length }, (_, at) => item(at));

/** Yields the places of the arrays and records in a JSON schema that take any number of entries. */
function* unboundedIn(schema: unknown, place: string): Iterable<string> {
  if (typeof schema !== 'object' || schema === null) return;
  const { type, items, maxItems, propertyNames, additionalProperties, maxProperties } = schema as Record<
    string,
    never
  >;
  const isList = type === 'array' && items;
  const isRecord = type === 'object' && additionalProperties && !Object.hasOwn(propertyNames ?? {}, 'enum');
  if ((isList && maxItems === undefined) || (isRecord && maxProperties === undefined)) yield place;
  for (const [key, inner] of Object.entries(schema)) yield* unboundedIn(inner, `${place}/${key}`);
}

const unboundedOf = (schema: z.ZodType | undefined, place: string) => [
  ...unboundedIn(schema && z.toJSONSchema(schema, { io: 'input', unrepresentable: 'any' }), place),
];

it('no route takes an array or a record without a maximum', () => {
  const open = z.object({ list: z.array(z.string()).optional(), map: z.record(z.string(), z.int()) });
  expect(unboundedOf(open, '')).toEqual(['/properties/list', '/properties/map']);
  const found = ROUTES.flatMap(({ method, path, params, query, body }) =>
    [params, query, body].flatMap(schema => unboundedOf(schema, `${method} ${path} `)),
  );
  expect(found).toEqual([]);
});

it('a body is refused for its values and its depth, and not for what its strings hold', () => {
  const errorOf = (text: string) => bodyShapeError(Buffer.from(text));
  const nested = (depth: number) => '['.repeat(depth) + ']'.repeat(depth);
  const zeros = (count: number) => JSON.stringify(many(count, () => 0));
  const texts = ['[{,'.repeat(BODY_VALUES_MAX), `"${'['.repeat(99)}`, '\\'];
  for (const text of [nested(BODY_DEPTH_MAX), zeros(BODY_VALUES_MAX), JSON.stringify([...texts, ...texts])])
    expect(errorOf(text)).toBeUndefined();
  expect(errorOf(zeros(BODY_VALUES_MAX + 1))).toContain('more than 100000 elements');
  expect(errorOf(`["\\\\",${nested(BODY_DEPTH_MAX)}]`)).toContain('nested more than 32');
});

it('the largest legal bodies pass', { tags: 'slow' }, () => {
  const userProperties = many(25, at => [`${at}`, '']);
  const properties = { contentType: 't', responseTopic: 'r', correlationDataBase64: '', userProperties };
  const bulk = {
    messages: many(1000, () => ({ topic: 't', payload: '[]', qos: 1, retain: true, properties })),
  };
  expect(shapeErrorOf(bulk, '/api/v1/publish/bulk')).toBeUndefined();
  expect(routeOf('/api/v1/publish/bulk').body!.safeParse(bulk).error).toBeUndefined();
  const users = many(RECORDS_MAX, () => ({ tenant: 't', name: 'n', hash: 'h', password: 'p' }));
  expect(shapeErrorOf({ users }, '/api/v1/users/import')).toBeUndefined();
});

/** Returns a list that counts the reads of its elements. */
function watched(length: number) {
  const reads = { count: 0 };
  const list = new Proxy(Array(length).fill({}), {
    get(target, key) {
      if (typeof key === 'string' && /^\d/.test(key)) reads.count++;
      return Reflect.get(target, key);
    },
  });
  return { list, reads };
}

it.each([
  ['/api/v1/publish/bulk', 1001, (messages: unknown) => ({ messages }), 0],
  ['/api/v5/publish/bulk', 1001, (messages: unknown) => messages, 0],
  ['/api/v1/publish', 1001, (userProperties: unknown) => ({ topic: 't', properties: { userProperties } }), 0],
  ['/api/v1/users/import', 1000, (users: unknown) => ({ users }), 1],
])('%s does not read all of %i bad elements', async (path, length, bodyOf, count) => {
  const { list, reads } = watched(length);
  const { status } = await call(ROUTES, `POST ${path}`, { body: bodyOf(list) });
  expect([status, reads.count]).toEqual([400, count]);
});

it('a record is counted before its values are checked', async () => {
  const user_properties = Object.fromEntries(many(1001, at => [at, 0]));
  const body = { topic: 't', payload: '', properties: { user_properties } };
  expect((await call(ROUTES, 'POST /api/v5/publish', { body })).body).toEqual({
    error: 'the body is invalid: properties.user_properties: has more than 1000 keys',
  });
});
