/** Converts the scalars and arrays of section 6.4.16 and 6.4.17 of the specification to JSON. */
import type { Uint64, WireValue } from './schema.js';
import type { Integer, Value } from './sparkplug.js';

/** The data types by their numbers, from 1. */
const TYPES = [
  'Int8 Int16 Int32 Int64 UInt8 UInt16 UInt32 UInt64 Float Double Boolean String DateTime Text',
  'UUID DataSet Bytes File Template PropertySet PropertySetList',
  'Int8Array Int16Array Int32Array Int64Array UInt8Array UInt16Array UInt32Array UInt64Array',
  'FloatArray DoubleArray BooleanArray StringArray DateTimeArray',
].flatMap(line => line.split(' '));

/** The arrays whose elements have a fixed size: that size, and the reader of an element. */
const PACKED: Readonly<Record<string, readonly [number, (bytes: Buffer, at: number) => Value]>> = {
  Int8Array: [1, (bytes, at) => bytes.readInt8(at)],
  Int16Array: [2, (bytes, at) => bytes.readInt16LE(at)],
  Int32Array: [4, (bytes, at) => bytes.readInt32LE(at)],
  Int64Array: [8, (bytes, at) => String(bytes.readBigInt64LE(at))],
  UInt8Array: [1, (bytes, at) => bytes.readUInt8(at)],
  UInt16Array: [2, (bytes, at) => bytes.readUInt16LE(at)],
  UInt32Array: [4, (bytes, at) => bytes.readUInt32LE(at)],
  UInt64Array: [8, (bytes, at) => String(bytes.readBigUInt64LE(at))],
  FloatArray: [4, (bytes, at) => singleOf(bytes.readFloatLE(at))],
  DoubleArray: [8, (bytes, at) => doubleOf(bytes.readDoubleLE(at))],
  DateTimeArray: [
    8,
    (bytes, at) => integerOf({ low: bytes.readInt32LE(at), high: bytes.readInt32LE(at + 4) }),
  ],
};

const SIGNED_BITS: Readonly<Record<string, number>> = { Int8: 8, Int16: 16, Int32: 32, Int64: 64 };

/** Returns undefined for a number that the specification does not define. */
export function typeOf(number: number | undefined): string | undefined {
  return number === undefined ? undefined : TYPES[number - 1];
}

/** Returns the type that the field of a value implies. The other fields serve several types each. */
export function impliedTypeOf({ single, double, boolean }: WireValue): string | undefined {
  if (single !== undefined) return 'Float';
  if (double !== undefined) return 'Double';
  return boolean === undefined ? undefined : 'Boolean';
}

export function integerOf(long: Uint64): Integer {
  const number = (long.high >>> 0) * 2 ** 32 + (long.low >>> 0);
  return Number.isSafeInteger(number) ? number : String(bigintOf(long));
}

function bigintOf({ low, high }: Uint64): bigint {
  return (BigInt(high >>> 0) << 32n) | BigInt(low >>> 0);
}

/** Returns a scalar, bytes or an array. It is undefined if the field that holds the value does not fit the type. */
export function plainValueOf(
  wire: WireValue,
  type: string | undefined,
  count: (values: number) => void,
): Value | undefined {
  const { int, long, single, double, bytes } = wire;
  if (int !== undefined || long !== undefined) return wholeNumberOf(wire, type);
  const fits = (...types: string[]) => type === undefined || types.includes(type);
  if (single !== undefined) return fits('Float', 'Double') ? singleOf(single) : undefined;
  if (double !== undefined) return fits('Float', 'Double') ? doubleOf(double) : undefined;
  if (wire.boolean !== undefined) return fits('Boolean') ? wire.boolean : undefined;
  if (wire.string !== undefined) return fits('String', 'Text', 'UUID') ? wire.string : undefined;
  if (bytes === undefined) return null;
  return fits('Bytes', 'File') ? bytes.toString('base64') : arrayOf(bytes, type!, count);
}

/**
 * Either field may hold any integer, because encoders differ: some put a UInt32 into the long one. They also extend the sign
 * of a negative number either to the size of its type or to that of the field.
 */
function wholeNumberOf({ int, long }: WireValue, type: string | undefined): Value | undefined {
  if (type === undefined) return int ?? String(bigintOf(long!));
  if (type === 'DateTime' || /^UInt(8|16|32)$/.test(type)) return int ?? integerOf(long!);
  const unsigned = int === undefined ? bigintOf(long!) : BigInt(int);
  if (type === 'UInt64') return String(unsigned);
  const bits = SIGNED_BITS[type];
  if (bits === undefined) return undefined;
  const fieldBits = int === undefined ? 64 : 32;
  const signed = BigInt.asIntN(unsigned >> BigInt(bits) === 0n ? bits : fieldBits, unsigned);
  return bits === 64 || !Number.isSafeInteger(Number(signed)) ? String(signed) : Number(signed);
}

function doubleOf(number: number): Value {
  return Number.isFinite(number) ? number : String(number);
}

/** Returns a short decimal that rounds to the same 32 bits, such as 1.23 for 1.2300000190734863. */
function singleOf(number: number): Value {
  if (!Number.isFinite(number)) return String(number);
  for (let digits = 6; ; digits++) {
    const short = Number(number.toPrecision(digits));
    if (Math.fround(short) === number) return short;
  }
}

function arrayOf(bytes: Buffer, type: string, count: (values: number) => void): Value | undefined {
  if (type === 'StringArray') return stringsOf(bytes, count);
  const elements = (length: number, at: (index: number) => Value) => {
    count(length);
    return Array.from({ length }, (_, index) => at(index));
  };
  if (type === 'BooleanArray') {
    if (bytes.length < 4 || bytes.readUInt32LE(0) > 8 * (bytes.length - 4)) return undefined;
    return elements(bytes.readUInt32LE(0), index => (bytes[4 + (index >> 3)]! & (0x80 >> (index & 7))) !== 0);
  }
  const packed = PACKED[type];
  if (packed === undefined) return undefined;
  const [size, read] = packed;
  if (bytes.length % size !== 0) return undefined;
  return elements(bytes.length / size, index => read(bytes, index * size));
}

function stringsOf(bytes: Buffer, count: (values: number) => void): string[] | undefined {
  const strings: string[] = [];
  for (let start = 0; start < bytes.length;) {
    const end = bytes.indexOf(0, start);
    if (end < 0) return undefined;
    count(1);
    strings.push(bytes.toString('utf8', start, end));
    start = end + 1;
  }
  return strings;
}
