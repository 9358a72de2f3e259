const PERIOD = 1024;

/**
 * Returns `map`, or a copy of it at every 1,024th `count` if it is small. The owner of a map with short-lived entries
 * replaces it by the result, at a point where nothing iterates over it.
 *
 * V8 links each outgrown hash table of a Map to its successor. Once one of them is in the old generation, all later
 * tables and their deleted entries survive scavenges too. A copy has no predecessor. Without it, each closed connection
 * had five times as many bytes promoted.
 */
export function renewedMap<Key, Value>(map: Map<Key, Value>, count: number): Map<Key, Value> {
  return count % PERIOD === 0 && map.size <= PERIOD ? new Map(map) : map;
}
