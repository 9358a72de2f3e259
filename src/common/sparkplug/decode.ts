/** Decodes a payload. This file loads the protobuf library, so import it with `import()`. */
import type { Birth } from './birth.js';
import { COMPRESSED, unpack } from './compression.js';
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
import { impliedTypeOf, integerOf, plainValueOf, typeOf } from './values.js';

export const PAYLOAD_BYTES_MAX = 16 * 1024 * 1024;
export const VALUES_MAX = 1_000_000;
/** A name counts as one value for this many characters, because an alias of two bytes can stand for a long name. */
const CHARACTERS_PER_VALUE = 64;

const optional = (long: Uint64 | undefined) => long && integerOf(long);

/** One payload, in two steps: its sequence number decides whether a birth may be used for its metrics. */
export class PayloadDecoder {
  private readonly valuesMax: number;
  private readonly wire: WirePayload;
  private values = 0;
  /** The first fault of the metric that is being decoded. */
  private fault: string | undefined;

  /** @throws PayloadError. */
  constructor(bytes: Buffer, valuesMax = VALUES_MAX) {
    if (bytes.length > PAYLOAD_BYTES_MAX) throw new PayloadError('it is larger than 16 MiB');
    this.valuesMax = valuesMax;
    const outer = (this.wire = readPayload(bytes, this.count));
    if (outer.uuid !== COMPRESSED) return;
    const inner = readPayload(unpack(outer.body, PAYLOAD_BYTES_MAX), this.count);
    if (inner.uuid === COMPRESSED) throw new PayloadError('it is compressed twice');
    this.wire = Object.assign(inner, {
      seq: inner.seq ?? outer.seq,
      timestamp: inner.timestamp ?? outer.timestamp,
    });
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
    const declared = typeOf(wire.type) ?? defined?.type ?? impliedTypeOf(wire);
    const length = parentLength + (name?.length ?? 0) + 1;
    this.count(length / CHARACTERS_PER_VALUE);
    const parentFault = this.fault;
    this.fault = undefined;
    const { type, value } =
      template === undefined || wire.isNull
        ? this.typedValueOf(wire, declared)
        : {
            type: (declared ?? 'Template') === 'Template' ? declared : this.noteMisfit(declared),
            value: this.templateOf(template, defined?.members, length),
          };
    const metric = {
      name,
      alias,
      timestamp: optional(wire.timestamp),
      type,
      value,
      isHistorical: wire.isHistorical,
      isTransient: wire.isTransient,
      metadata: metadata && { ...metadata, size: optional(metadata.size), seq: optional(metadata.seq) },
      properties: properties && this.propertiesOf(properties),
      error: this.fault,
      declaredType: type === declared ? undefined : declared,
    };
    this.fault = parentFault;
    return metric;
  }

  /** A value that does not fit its type is returned without one, so that readers can rely on each type. */
  private typedValueOf(wire: WireValue, type: string | undefined): Pick<Metric, 'type' | 'value'> {
    const value = wire.isNull ? null : this.fittingValueOf(wire, type);
    if (value !== undefined) return { type, value };
    this.noteMisfit(type);
    return { value: this.fittingValueOf(wire, undefined)! };
  }

  private noteMisfit(type: string | undefined): undefined {
    this.fault ??= `a value does not fit its type ${type}`;
  }

  private fittingValueOf(wire: WireValue, type: string | undefined): Value | undefined {
    const { dataSet, set, list } = wire;
    const is = (wanted: string) => (type ?? wanted) === wanted;
    if (dataSet !== undefined) return is('DataSet') ? this.dataSetOf(dataSet) : undefined;
    if (set !== undefined) return is('PropertySet') ? this.propertiesOf(set) : undefined;
    if (list !== undefined)
      return is('PropertySetList') ? list.sets.map(one => this.propertiesOf(one)) : undefined;
    return plainValueOf(wire, type, this.count);
  }

  private propertiesOf({ keys, values: wires }: WirePropertySet): object {
    const values = wires.map(one => this.typedValueOf(one, typeOf(one.type)));
    if (keys.length === values.length) return Object.fromEntries(keys.map((key, at) => [key, values[at]]));
    this.fault ??= 'a PropertySet does not have one value for each key';
    return { keys, values };
  }

  private dataSetOf({ columns, types: numbers, rows }: WireDataSet): object {
    if (numbers.length !== columns.length || rows.some(({ cells }) => cells.length !== columns.length))
      this.fault ??= 'a DataSet does not have one type, and one value in each row, for each column';
    const types = numbers.map(typeOf);
    return {
      columns,
      types,
      rows: rows.map(({ cells }) => cells.map((cell, at) => this.typedValueOf(cell, types[at]).value)),
    };
  }

  private templateOf(wire: WireTemplate, members: Birth | undefined, nameLength: number): Template {
    const { version, templateRef, isDefinition, parameters, metrics } = wire;
    return {
      version,
      templateRef,
      isDefinition,
      parameters: parameters.map(one => ({ name: one.name, ...this.typedValueOf(one, typeOf(one.type)) })),
      metrics: metrics.map(metric => this.metricOf(metric, members, nameLength)),
    };
  }
}
