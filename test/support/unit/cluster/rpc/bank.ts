import type { RpcResult } from '../../../../../src/cluster/rpc/failure.js';
import type { Handlers } from '../../../../../src/cluster/rpc/handler.js';
import {
  bidiStream,
  type Codec,
  defineService,
  opaque,
  unary,
} from '../../../../../src/cluster/rpc/service.js';

/** JSON, for values of tests; what is no object of the kind is refused. */
export function json<T>(isValue: (value: unknown) => boolean): Codec<T> {
  return {
    encode: value => Buffer.from(JSON.stringify(value)),
    decode: bytes => {
      try {
        const value: unknown = JSON.parse(Buffer.from(bytes).toString());
        return isValue(value) ? (value as T) : undefined;
      } catch {
        return undefined;
      }
    },
  };
}

export const number = json<number>(value => typeof value === 'number');
export const textual = json<string>(value => typeof value === 'string');
export const entry = json<{ key: string; value: number }>(
  value => typeof value === 'object' && value !== null,
);

/** A service with a method of every kind and mode. */
/** The codec for an empty request or response. */
export const nothing: Codec<null> = {
  encode: () => new Uint8Array(),
  decode: bytes => (bytes.length === 0 ? null : undefined),
};

export const bank = defineService('bank', {
  get: unary({ request: textual, response: number, idempotent: true, balance: 'weighted-round-robin' }),
  turn: unary({ request: textual, response: textual, idempotent: true, balance: 'weighted-round-robin' }),
  at: unary({ request: textual, response: textual, balance: 'direct', key: request => request }),
  pay: unary({ request: entry, response: nothing, balance: 'weighted-round-robin', messageBytesMax: 64 }),
  talk: bidiStream({ request: number, response: number, balance: 'weighted-round-robin' }),
  blob: bidiStream({ request: opaque, response: opaque, balance: 'direct' }),
});

export type Bank = typeof bank.methods;

const unused = () => {
  throw new Error('this test does not use it');
};

/** Handlers of which a test writes those that it needs. */
export function handlers(some: Partial<Handlers<Bank>>): Handlers<Bank> {
  const none: Handlers<Bank> = {
    get: unused,
    turn: unused,
    at: unused,
    pay: unused,
    talk: unused,
    blob: unused,
  };
  return { ...none, ...some };
}

export function kinds(results: readonly RpcResult<unknown>[]): string[] {
  return results.map(({ kind }) => kind);
}
