/** Encodes payloads with Eclipse Tahu's library for JavaScript, which shares no schema with the product. */
import { createRequire } from 'node:module';

const require = createRequire(import.meta.url);

export const tahu = require('sparkplug-payload').get('spBv1.0');
export const { Long } = createRequire(require.resolve('sparkplug-payload'))('protobufjs').util;
const { Payload } = require('sparkplug-payload/lib/sparkplugPayloadProto.js').org.eclipse.tahu.protobuf;

export function encode(payload: object): Buffer {
  return Buffer.from(tahu.encodePayload(payload));
}

/** Takes the fields of the protobuf schema, and so can omit a type or encode what `encode` lacks. */
export function encodeFields(payload: object): Buffer {
  return Buffer.from(Payload.encode(payload).finish());
}

/** Returns a birth that gives the aliases 1, 2, ... to metrics of the type Int32. */
export function birthOf(seq: number, names: readonly string[]): Buffer {
  return encode({
    seq,
    metrics: names.map((name, at) => ({ name, alias: at + 1, type: 'Int32', value: 0 })),
  });
}

/** Returns data with an alias and without a type, as the specification recommends. */
export function dataOf(seq: number | undefined, alias: number, value: number): Buffer {
  return encodeFields({ seq, metrics: [{ alias, intValue: value }] });
}
