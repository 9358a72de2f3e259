/**
 * Defines how dead letters are kept. Those of one *source*, a bridge, a sink or a queue, are the queue of a stored session
 * that has no connection and no subscription. They are thus replicated, bounded, backed up, moved and deleted with their tenant as
 * any session is, also by the stores of earlier releases.
 *
 * A kept letter is the original Message without its expiry. Two user properties precede its own: the reason, and the time
 * at which it was given up. The entry's subscription identifiers hold its record id (connector/sink-record.ts).
 */
import { bufferOf } from '../base/bytes.js';
import { BRIDGE_ID_PREFIX } from './bridges.js';
import type { Message } from './message.js';
import { decodeOrigin, encodeUserProperty, originEnd } from './origin.js';

/** The source follows: the name of a bridge or a sink, or `queue/` and the name of a queue. */
export const DEAD_LETTERS_ID_PREFIX = `${BRIDGE_ID_PREFIX}dead/`;
export const QUEUE_SOURCE_PREFIX = 'queue/';
export const REASON_PROPERTY = 'dead-letter-reason';
const TIME_PROPERTY = 'dead-letter-time';

/** A source renews the limits and the expiry of that session at this interval, while it adds letters. */
export const RENEW_SECONDS = 60;

export interface DeadLetter {
  readonly message: Message;
  readonly reason: string;
  readonly givenUpAtMs: number;
}

export interface LetterAge {
  readonly deadLetterSecondsMax?: number | undefined;
}

const NEVER = 0xffff_ffff;

/** With an age limit, the session outlives its newest letter, and takes the letters of a source that is gone with it. */
export function expirySecondsFor({ deadLetterSecondsMax = NEVER }: LetterAge): number {
  return Math.min(NEVER, deadLetterSecondsMax + 2 * RENEW_SECONDS);
}

export function wrapLetter({ message, reason, givenUpAtMs }: DeadLetter): Message {
  const properties = Buffer.concat([
    encodeUserProperty(REASON_PROPERTY, reason),
    encodeUserProperty(TIME_PROPERTY, String(givenUpAtMs)),
    message.properties,
  ]);
  return { ...message, properties, expirySeconds: -1 };
}

export function unwrapLetter(kept: Message): DeadLetter {
  let properties = bufferOf(kept.properties);
  // An origin is encoded as a user property.
  const takeValue = () => {
    const property = properties.subarray(0, originEnd(properties, 0));
    properties = properties.subarray(property.length);
    return decodeOrigin(property).user;
  };
  return { reason: takeValue(), givenUpAtMs: Number(takeValue()), message: { ...kept, properties } };
}
