/**
 * The topics below `$SYS/` describe one node, which keeps them in memory. The states of bridges are the exception in a
 * cluster: a bridge may change its node, so the ranges store them.
 */
import { ByteWriter } from '../../common/base/bytes.js';
import type { KvReader } from '../kv/engine/engine.js';
import { KIND_TOPIC, kindAt, prefixEnd, SERVICE } from '../kv/keys.js';
import { topicKey, writeLevels } from './topic-key.js';

const SYS = Buffer.from('$SYS/');
const BRIDGE_STATES = Buffer.from('$SYS/broker/connection/');
const BRIDGE_STATE_LEVELS = writeLevels(new ByteWriter(32), BRIDGE_STATES).copy();

/** No wildcard matches `$SYS`, so a filter matches only such topics or none. */
export function isSys(topicOrFilter: Uint8Array): boolean {
  return startsWith(topicOrFilter, SYS);
}

export function isBridgeState(topicOrFilter: Uint8Array): boolean {
  return startsWith(topicOrFilter, BRIDGE_STATES);
}

/** Takes the key of a stored topic. */
export function isBridgeStateKey(key: Uint8Array): boolean {
  return startsWith(key, BRIDGE_STATE_LEVELS, kindAt(key) + 1);
}

/** Returns a reader that takes a tenant's states of bridges from `stored`, and all else from `own`. It scans only forwards. */
export function withBridgeStates(own: KvReader, stored: KvReader, tenant: string): KvReader {
  const first = topicKey(new ByteWriter(256), SERVICE.RETAINED, tenant, KIND_TOPIC, BRIDGE_STATES).view();
  return {
    get: key => (startsWith(key, first) ? stored : own).get(key),
    scan(start, end, visit) {
      const within = (key: Uint8Array) => (isBelow(key, start) ? start : isBelow(end, key) ? end : key);
      const [statesStart, statesEnd] = [within(first), within(prefixEnd(first))];
      let goesOn = true;
      const scan = (reader: KvReader, from: Uint8Array, to: Uint8Array) => {
        if (goesOn && isBelow(from, to)) reader.scan(from, to, (key, value) => (goesOn = visit(key, value)));
      };
      scan(own, start, statesStart);
      scan(stored, statesStart, statesEnd);
      scan(own, statesEnd, end);
    },
  };
}

function isBelow(key: Uint8Array, other: Uint8Array): boolean {
  return Buffer.compare(key, other) < 0;
}

function startsWith(bytes: Uint8Array, prefix: Uint8Array, at = 0): boolean {
  return bytes[at] === prefix[0] && Buffer.compare(bytes.subarray(at, at + prefix.length), prefix) === 0;
}
