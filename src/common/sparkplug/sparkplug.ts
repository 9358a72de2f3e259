/**
 * Component `sparkplug` reads Sparkplug B, as version 3.0 of the Eclipse Sparkplug specification defines it. This file has
 * the decoded form of a payload, which is JSON.
 *
 * | file | contents |
 * | --- | --- |
 * | topics.ts | the topics |
 * | decode.ts, schema.ts, values.ts | a payload from its bytes; only these load the protobuf library |
 * | compression.ts | the bytes of a compressed payload |
 * | birth.ts | the names and types that a birth defines |
 * | edge-nodes.ts | the births that are valid at one place in a stream of messages |
 * | message-counts.ts | the counts by which the reader of a stream recognises a lost birth |
 * | rebirths.ts | the edge nodes that lack a valid birth, and the command that asks for one |
 * | words.ts | metrics as text |
 *
 * | type | JSON |
 * | --- | --- |
 * | Int64, UInt64 | a string of digits |
 * | other integers, DateTime; times and aliases | a number, or a string of digits above 2^53 - 1 |
 * | Float, Double | a number, or the string NaN, Infinity or -Infinity |
 * | Bytes, File | Base64 |
 * | an array | an array of these |
 * | DataSet | `columns`, `types` and `rows` |
 * | PropertySet | an object that has `type` and `value` for each key |
 * | unknown | the field as it was sent, so an integer has no sign |
 *
 * Invariants
 * - A wrong name is worse than a number. An alias is resolved only from the birth of the same edge node or device that was
 *   valid when the message was published. In any doubt it stays a number.
 * - The bytes of a payload and the number of its values are bounded, and so are the time and the memory for decoding it.
 * - Nothing here knows tenants, so a caller must keep their births apart.
 */

export type Integer = number | string;
export type Value = null | boolean | number | string | object;

export interface Metric {
  /** Undefined if the alias is unknown. */
  readonly name?: string | undefined;
  readonly alias?: Integer | undefined;
  readonly timestamp?: Integer | undefined;
  /** Undefined if neither the message nor a birth tells it, or if the value does not fit it. */
  readonly type?: string | undefined;
  readonly value: Value;
  /** Says that the value, or a part of the metric, is malformed. That part is kept as it was sent. */
  readonly error?: string | undefined;
  /** The type that the value does not fit. */
  readonly declaredType?: string | undefined;
  readonly isHistorical?: boolean | undefined;
  readonly isTransient?: boolean | undefined;
  readonly metadata?: object | undefined;
  readonly properties?: object | undefined;
}

export interface Template {
  readonly version?: string | undefined;
  readonly templateRef?: string | undefined;
  readonly isDefinition?: boolean | undefined;
  readonly parameters: readonly object[];
  readonly metrics: readonly Metric[];
}

export interface Payload {
  readonly timestamp?: Integer | undefined;
  readonly seq?: Integer | undefined;
  readonly uuid?: string | undefined;
  readonly body?: string | undefined;
  readonly metrics: readonly Metric[];
}

/** Says why a payload cannot be decoded. */
export class PayloadError extends Error {
  constructor(reason: string) {
    super(`the payload cannot be decoded as Sparkplug B: ${reason}`);
  }
}

/**
 * Replaces each instance of a template with its members, which are named `INSTANCE/MEMBER`. An instance stays whole if one
 * of those names is unknown.
 */
export function flatMetrics(metrics: readonly Metric[], parent?: Metric, flat: Metric[] = []): Metric[] {
  for (const own of metrics) {
    const metric = parent === undefined ? own : memberOf(parent, own);
    const template = metric.type === 'Template' ? (metric.value as Template | null) : null;
    const members = template === null || template.isDefinition ? [] : template.metrics;
    if (members.length > 0 && [metric, ...members].every(({ name }) => name !== undefined))
      flatMetrics(members, metric, flat);
    else flat.push(metric);
  }
  return flat;
}

function memberOf(parent: Metric, member: Metric): Metric {
  return {
    ...member,
    name: `${parent.name}/${member.name}`,
    timestamp: member.timestamp ?? parent.timestamp,
    error: member.error ?? parent.error,
    isHistorical: member.isHistorical || parent.isHistorical,
    isTransient: member.isTransient || parent.isTransient,
  };
}
