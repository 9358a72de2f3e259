/**
 * Reads the protobuf messages of a payload. The numbers and types of the fields are those of the Sparkplug specification
 * 3.0, section 6.4.1. Extensions are skipped as unknown fields.
 */
import protobuf from 'protobufjs';
import { PayloadError } from './sparkplug.js';

/** The six scalar fields have consecutive numbers wherever they appear. */
const scalars = (first: number) =>
  ['uint32 int', 'uint64 long', 'float single', 'double double', 'bool boolean', 'string string']
    .map((field, at) => `${field} = ${first + at};`)
    .join(' ');

const SCHEMA = `syntax = "proto2";
message Payload {
  optional uint64 timestamp = 1; repeated Metric metrics = 2; optional uint64 seq = 3; optional string uuid = 4;
  optional bytes body = 5;
}
message Metric {
  optional string name = 1; optional uint64 alias = 2; optional uint64 timestamp = 3; optional uint32 type = 4;
  optional bool isHistorical = 5; optional bool isTransient = 6; optional bool isNull = 7;
  optional Metadata metadata = 8; optional PropertySet properties = 9;
  oneof value { ${scalars(10)} bytes bytes = 16; DataSet dataSet = 17; Template template = 18; }
}
message Metadata {
  optional bool isMultiPart = 1; optional string contentType = 2; optional uint64 size = 3; optional uint64 seq = 4;
  optional string fileName = 5; optional string fileType = 6; optional string md5 = 7; optional string description = 8;
}
message PropertySet { repeated string keys = 1; repeated Property values = 2; }
message PropertySetList { repeated PropertySet sets = 1; }
message Property {
  optional uint32 type = 1; optional bool isNull = 2;
  oneof value { ${scalars(3)} PropertySet set = 9; PropertySetList list = 10; }
}
message DataSet { repeated string columns = 2; repeated uint32 types = 3; repeated Row rows = 4; }
message Row { repeated Cell cells = 1; }
message Cell { oneof value { ${scalars(1)} } }
message Template {
  optional string version = 1; repeated Metric metrics = 2; repeated Parameter parameters = 3;
  optional string templateRef = 4; optional bool isDefinition = 5;
}
message Parameter { optional string name = 1; optional uint32 type = 2; oneof value { ${scalars(3)} } }`;

const { root } = protobuf.parse(SCHEMA);
const PAYLOAD = root.resolveAll().lookupType('Payload');
// An absent field must read as undefined, because 0 is an alias like any other.
for (const type of root.nestedArray as protobuf.Type[])
  for (const { name, repeated } of type.fieldsArray) if (!repeated) type.ctor.prototype[name] = undefined;

/** An unsigned integer of 64 bits, as two signed halves. */
export interface Uint64 {
  readonly low: number;
  readonly high: number;
}

/** A metric, a property, a parameter or a cell. At most one of the value fields is defined. */
export interface WireValue {
  readonly isNull?: boolean;
  readonly int?: number;
  readonly long?: Uint64;
  readonly single?: number;
  readonly double?: number;
  readonly boolean?: boolean;
  readonly string?: string;
  readonly bytes?: Buffer;
  readonly dataSet?: WireDataSet;
  readonly template?: WireTemplate;
  readonly set?: WirePropertySet;
  readonly list?: { readonly sets: readonly WirePropertySet[] };
}

export interface WireMetric extends WireValue {
  readonly name?: string;
  readonly alias?: Uint64;
  readonly timestamp?: Uint64;
  readonly type?: number;
  readonly isHistorical?: boolean;
  readonly isTransient?: boolean;
  readonly metadata?: { readonly size?: Uint64; readonly seq?: Uint64 };
  readonly properties?: WirePropertySet;
}

export interface WirePropertySet {
  readonly keys: readonly string[];
  readonly values: readonly (WireValue & { readonly type?: number })[];
}

export interface WireDataSet {
  readonly columns: readonly string[];
  readonly types: readonly number[];
  readonly rows: readonly { readonly cells: readonly WireValue[] }[];
}

export interface WireTemplate {
  readonly version?: string;
  readonly metrics: readonly WireMetric[];
  readonly parameters: readonly (WireValue & { readonly name?: string; readonly type?: number })[];
  readonly templateRef?: string;
  readonly isDefinition?: boolean;
}

export interface WirePayload {
  readonly timestamp?: Uint64;
  readonly metrics: readonly WireMetric[];
  readonly seq?: Uint64;
  readonly uuid?: string;
  readonly body?: Buffer;
}

/** Counts the fields while they are read, because two bytes can make an object of a hundred. */
class CountingReader extends protobuf.BufferReader {
  private readonly count: (values: number) => void;

  constructor(bytes: Buffer, count: (values: number) => void) {
    super(bytes);
    this.count = count;
  }

  override tag(): number {
    this.count(1);
    return super.tag();
  }

  /** A packed list has at most one number in each byte. */
  override uint32s(into?: number[]): number[] {
    const { pos } = this;
    this.count(Math.min(this.size(), this.len - pos));
    this.pos = pos;
    return super.uint32s(into);
  }
}

/** `count` is told of each field, and may throw a PayloadError. The library limits the nesting. @throws PayloadError. */
export function readPayload(bytes: Buffer, count: (values: number) => void): WirePayload {
  try {
    return PAYLOAD.decode(new CountingReader(bytes, count)) as unknown as WirePayload;
  } catch (error) {
    if (error instanceof PayloadError) throw error;
    throw new PayloadError(`it is not valid protobuf (${(error as Error).message})`);
  }
}
