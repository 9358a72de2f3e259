/**
 * The JSON that features exchange between nodes. Writer and reader share a schema, so the golden file has each field of
 * each schema. A new question or field needs an entry, and one that is renamed or removed leaves its entry unchecked.
 */
import { vi } from 'vitest';
import { z } from 'zod';
import type { ChannelSpec, NodeRequestSpec } from '../../src/admin/control/nodes.js';
import { eventsFeature } from '../../src/admin/ops/events/feature.js';
import { FEATURES } from '../../src/admin/ops/ops.js';
import { recordsFeature } from '../../src/admin/ops/records/feature.js';
import { ticketsFeature } from '../../src/admin/ops/tickets/feature.js';
import { AMOUNT, RATE, RESOURCES, STATISTIC } from '../../src/broker/tenants/tenants.js';
import type { Codec } from '../../src/cluster/rpc/service.js';
import { Golden } from '../support/golden/golden.js';
import { NOW_MS, utf8 } from '../support/golden/values.js';

const golden = new Golden('features');

interface JsonSchema {
  readonly type?: string;
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly properties?: Readonly<Record<string, JsonSchema>>;
  readonly required?: readonly string[];
  readonly additionalProperties?: JsonSchema | boolean;
  readonly items?: JsonSchema | boolean;
  readonly prefixItems?: readonly JsonSchema[];
  readonly anyOf?: readonly JsonSchema[];
  readonly oneOf?: readonly JsonSchema[];
}

/** Yields the path and the type of each value of a schema. A `?` marks an optional field. */
function* fieldsOf(
  path: string,
  schema: JsonSchema | boolean | undefined,
): Generator<readonly [string, string]> {
  if (typeof schema !== 'object') return;
  const choices = schema.anyOf ?? schema.oneOf;
  if (choices === undefined) yield [path, schema.type ?? 'any'];
  for (const choice of choices ?? [])
    yield* fieldsOf(`${path}(${choice.properties?.kind?.const ?? choice.type})`, choice);
  for (const word of schema.enum ?? []) yield [`${path} = ${word}`, typeof word];
  for (const [name, field] of Object.entries(schema.properties ?? {}))
    yield* fieldsOf(`${path}.${name}${schema.required?.includes(name) ? '' : '?'}`, field);
  for (const [at, item] of (schema.prefixItems ?? []).entries()) yield* fieldsOf(`${path}[${at}]`, item);
  yield* fieldsOf(`${path}[]`, schema.items);
  yield* fieldsOf(`${path}.*`, schema.additionalProperties);
}

const schemas = new Map<string, z.ZodType>();

/** Stands for every part of a node that a feature touches while it starts. */
const anything: never = new Proxy(() => undefined, {
  apply: () => anything,
  get(_, name) {
    if (name === Symbol.toPrimitive) return () => 0;
    if (name === Symbol.iterator) return () => [].values();
    return name === 'then' ? undefined : anything;
  },
}) as never;

const withMembers = (members: object) =>
  new Proxy(members, { get: (own, name) => Reflect.get(own, name) ?? anything });

const nodes = withMembers({
  serve(service: string, questions: Record<string, NodeRequestSpec<object, unknown>>) {
    for (const [name, { request, response: answer }] of Object.entries(questions))
      schemas.set(`${service}/${name} request`, request).set(`${service}/${name} answer`, answer);
    return anything;
  },
  channel({ agent, member, message }: ChannelSpec<unknown>) {
    schemas.set(`${agent}/${member} message`, message);
    return anything;
  },
});

interface Service {
  readonly name: string;
  readonly methods: Readonly<Record<string, { readonly request: Codec<unknown> }>>;
}

let tickets!: Service;

vi.useFakeTimers({ toFake: ['setTimeout', 'setInterval'] });
try {
  // These two would open a file and a connection, and send no JSON to other nodes.
  const skipped: unknown[] = [recordsFeature, eventsFeature];
  for (const feature of FEATURES)
    if (!skipped.includes(feature)) await feature.start(withMembers({ nodes }) as never);
  vi.clearAllTimers();
  // A node with a TLS listener serves its ticket secrets after a while.
  const client = () => ({ exchange: { request: async () => ({}) } });
  const rpc = { client, serve: (service: Service) => void (tickets = service) };
  const withTls = {
    nodes: withMembers({ context: withMembers({ rpc }) }),
    node: { listeners: () => [{ kind: 'tls' }] },
  };
  await ticketsFeature.start(withMembers(withTls) as never);
  vi.advanceTimersToNextTimer();
} finally {
  vi.useRealTimers();
}

for (const [name, schema] of schemas)
  for (const [path, type] of new Map(
    fieldsOf(name, z.toJSONSchema(schema, { io: 'input', unrepresentable: 'any' }) as JsonSchema),
  ))
    golden.value(path, () => type);

for (const [name, { request }] of Object.entries(tickets.methods))
  golden.format(`${tickets.name}/${name} request`, { write: request.encode, read: request.decode }, [
    { day: 3, createdMs: NOW_MS, hex: utf8('thirty-two bytes of an open text').toString('hex') },
  ]);

golden.codes("position of a tenant's amount", AMOUNT);
golden.codes("position of a tenant's rate", RATE);
golden.codes("position of a tenant's figure", STATISTIC);
for (const [at, name] of RESOURCES.entries()) golden.value(`position of the resource ${name}`, () => at);
