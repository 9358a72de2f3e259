/**
 * Converts between the messages of a bridge and its dead letters (contract/dead-letters.ts).
 *
 * A letter has its topic at this broker. The publisher of an incoming one is the bridge. A letter that is sent again joins
 * the bridge's outgoing queue, with a user property that names its direction and that the bridge removes.
 */
import { bufferOf } from '../../common/base/bytes.js';
import { BRIDGE_ID_PREFIX } from '../../common/contract/bridges.js';
import type { Message as StoredMessage } from '../../common/contract/message.js';
import { decodeOrigin, encodeOrigin, encodeUserProperty } from '../../common/contract/origin.js';
import type { Direction } from '../connector/connector.js';
import type { Message } from '../connector/packets.js';

const DIRECTIONS = ['in', 'out'] as const;
const MARKS: Readonly<Record<Direction, Buffer>> = {
  in: encodeUserProperty('shoalmq-resent', 'in'),
  out: encodeUserProperty('shoalmq-resent', 'out'),
};

/** `message` must have its topic at this broker. */
export function letterOf(
  bridge: string,
  direction: Direction,
  message: Message,
  nowMs: number,
): StoredMessage {
  const { topic, qos, properties, payload } = message;
  return {
    topic,
    qos,
    properties,
    payload,
    retain: message.retain === 1,
    publishedAtMs: nowMs,
    expirySeconds: -1,
    origin: direction === 'in' ? encodeOrigin({ clientId: BRIDGE_ID_PREFIX + bridge, user: '' }) : null,
  };
}

/** Returns a dead letter of `source` in the form in which a bridge's queue takes it. */
export function markResent(letter: StoredMessage, source: string): StoredMessage {
  const publisher = letter.origin === null ? undefined : decodeOrigin(bufferOf(letter.origin)).clientId;
  const mark = MARKS[publisher === BRIDGE_ID_PREFIX + source ? 'in' : 'out'];
  return { ...letter, properties: Buffer.concat([mark, letter.properties]) };
}

/** Reads the mark of a message of the local session. A publisher can add further marks, which must not reach another bridge. */
export function withResentDirection(message: Message): Message {
  let { properties } = message;
  const resent = message.qos === 0 ? undefined : markedDirection(properties);
  if (resent === undefined) return message;
  for (let next: Direction | undefined = resent; next !== undefined; next = markedDirection(properties))
    properties = properties.subarray(MARKS[next].length);
  return { ...message, properties, packet: undefined, resent };
}

function markedDirection(properties: Buffer): Direction | undefined {
  if (properties.length === 0) return undefined;
  return DIRECTIONS.find(one => MARKS[one].equals(properties.subarray(0, MARKS[one].length)));
}
