/** Decodes a payload. This file loads the protobuf library, so import it with `import()`. */
import type { Birth } from './birth.js';
import {
  readPayload,
  type Uint64,
  type WireDataSet,
  type WireMetric,
  type WirePayload,
  type WirePropertySet,
  type WireTemplate,
  type WireValue,
} from './schema.js';
import { type Metric, type Payload, PayloadError, type Template, type Value } from './sparkplug.js';
import { integerOf, plainValueOf, typeOf } from './values.js';

export const PAYLOAD_BYTES_MAX = 16 * 1024 * 1024;
export const VALUES_MAX = 1_000_000;
/** A name counts as one value for this many characters, because an alias of two bytes can stand for a long name. */
const CHARACTERS_PER_VALUE = 64;
/** Eclipse Tahu marks a compressed payload with this UUID. The specification has no compression. */
const COMPRESSED = 'SPBV1.0_COMPRESSED';

const optional = (long: Uint64 | undefined) => long && integerOf(long);

/** One payload, in two steps: its sequence number decides whether a birth may be used for its metrics. */
export class PayloadDecoder {
  private readonly valuesMax: number;
  private readonly wire: WirePayload;
  private values = 0;

  /** @throws PayloadError. */
  constructor(bytes: Buffer, valuesMax = VALUES_MAX) {
    if (bytes.length > PAYLOAD_BYTES_MAX) throw new PayloadError('it is larger than 16 MiB');
    this.valuesMax = valuesMax;
    this.wire = readPayload(bytes, this.count);
    if (this.wire.uuid === COMPRESSED)
      throw new PayloadError('it is compressed; switch compression off at the edge node');
  }

  /** Undefined unless the payload has a sequence number from 0 to 255. */
  get seq(): number | undefined {
    const { seq } = this.wire;
    return seq?.high === 0 && seq.low >>> 8 === 0 ? seq.low : undefined;
  }

  /** Takes the names and types that the payload omits from `birth`. @throws PayloadError. */
  decode(birth?: Birth): Payload {
    const { timestamp, seq, uuid, body, metrics } = this.wire;
    return {
      timestamp: optional(timestamp),
      seq: optional(seq),
      uuid,
      body: body?.toString('base64'),
      metrics: metrics.map(metric => this.metricOf(metric, birth, 0)),
    };
  }

  private readonly count = (values: number): void => {
    this.values += values;
    if (this.values > this.valuesMax) throw new PayloadError(`it has more than ${this.valuesMax} values`);
  };

  /** `parentLength` is the length of the enclosing templates' names, which `flatMetrics` repeats. */
  private metricOf(wire: WireMetric, birth: Birth | undefined, parentLength: number): Metric {
    const { template, metadata, properties } = wire;
    const alias = optional(wire.alias);
    const defined = birth?.find(wire.name || undefined, alias);
    const name = wire.name || defined?.name;
    const type = typeOf(wire.type) ?? defined?.type;
    const length = parentLength + (name?.length ?? 0) + 1;
    this.count(length / CHARACTERS_PER_VALUE);
    const isTemplate = template !== undefined && !wire.isNull && (type ?? 'Template') === 'Template';
    return {
      name,
      alias,
      timestamp: optional(wire.timestamp),
      type,
      value: isTemplate ? this.templateOf(template, defined?.members, length) : this.valueOf(wire, type),
      isHistorical: wire.isHistorical,
      isTransient: wire.isTransient,
      metadata: metadata && { ...metadata, size: optional(metadata.size), seq: optional(metadata.seq) },
      properties: properties && this.propertiesOf(properties),
    };
  }

  private valueOf(wire: WireValue, type: string | undefined): Value {
    const value = wire.isNull ? null : this.fittingValueOf(wire, type);
    if (value === undefined) throw new PayloadError(`a value does not fit its type ${type}`);
    return value;
  }

  private fittingValueOf(wire: WireValue, type: string | undefined): Value | undefined {
    const { dataSet, set, list } = wire;
    const is = (wanted: string) => (type ?? wanted) === wanted;
    if (dataSet !== undefined) return is('DataSet') ? this.dataSetOf(dataSet) : undefined;
    if (set !== undefined) return is('PropertySet') ? this.propertiesOf(set) : undefined;
    if (list !== undefined)
      return is('PropertySetList') ? list.sets.map(one => this.propertiesOf(one)) : undefined;
    return wire.template === undefined ? plainValueOf(wire, type, this.count) : undefined;
  }

  private typedValueOf(wire: WireValue & { readonly type?: number }): object {
    const type = typeOf(wire.type);
    return { type, value: this.valueOf(wire, type) };
  }

  private propertiesOf({ keys, values }: WirePropertySet): object {
    if (keys.length !== values.length)
      throw new PayloadError('a PropertySet does not have one value for each key');
    return Object.fromEntries(keys.map((key, at) => [key, this.typedValueOf(values[at]!)]));
  }

  private dataSetOf({ columns, types: numbers, rows }: WireDataSet): object {
    if (numbers.length !== columns.length || rows.some(({ cells }) => cells.length !== columns.length))
      throw new PayloadError('a DataSet does not have one type, and one value in each row, for each column');
    const types = numbers.map(typeOf);
    return {
      columns,
      types,
      rows: rows.map(({ cells }) => cells.map((cell, at) => this.valueOf(cell, types[at]))),
    };
  }

  private templateOf(wire: WireTemplate, members: Birth | undefined, nameLength: number): Template {
    const { version, templateRef, isDefinition, parameters, metrics } = wire;
    return {
      version,
      templateRef,
      isDefinition,
      parameters: parameters.map(one => ({ name: one.name, ...this.typedValueOf(one) })),
      metrics: metrics.map(metric => this.metricOf(metric, members, nameLength)),
    };
  }
}
