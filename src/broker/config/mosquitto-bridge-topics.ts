import { overlaps } from '../../common/topic/topic.js';
import { splitShare } from './bridge-filter.js';
import { type Directive, isOn } from './mosquitto-conf.js';

/**
 * Translates the `topic` lines of a mosquitto bridge. mosquitto treats their parts separately: each line subscribes, so
 * the last one for a filter sets its QoS, and the first matching line that has a prefix maps a message. Here the first
 * matching entry does both.
 */

interface Entry {
  readonly filter: string;
  readonly direction: string;
  readonly qos: number;
  readonly localPrefix?: string;
  readonly remotePrefix?: string;
  readonly retain?: false;
}

/** Parses `topic PATTERN [[[DIRECTION] QOS] LOCAL-PREFIX REMOTE-PREFIX]`, where `""` stands for an empty word. */
function parse({ value }: Directive): Entry {
  const [pattern = '', ...rest] = value.match(/"[^"]*"|\S+/g) ?? [];
  const comment = rest.findIndex(word => word.startsWith('#'));
  const words = [pattern, ...(comment < 0 ? rest : rest.slice(0, comment))];
  const [filter = '', way = 'out', qos = '0', localPrefix, remotePrefix] = words.map(word =>
    word.replace(/^"(.*)"$/, '$1'),
  );
  const entry = { filter, direction: way.toLowerCase(), qos: Number(qos) };
  // mosquitto compares a message's topic with the whole shared filter, so such a line's prefixes never apply.
  const remoteFilter = (remotePrefix ?? '') + filter;
  if (entry.direction === 'in' && splitShare(remoteFilter)[0] !== '')
    return { ...entry, filter: remoteFilter };
  return { ...entry, ...(localPrefix && { localPrefix }), ...(remotePrefix && { remotePrefix }) };
}

const linesOf = (options: readonly Directive[]) => options.filter(({ name }) => name === 'topic').map(parse);
const hasPrefix = ({ localPrefix, remotePrefix }: Entry) => (localPrefix ?? remotePrefix) !== undefined;
const goes = (entry: Entry, direction: string) => entry.direction === direction || entry.direction === 'both';

/** Returns the filter to which an entry subscribes at the sending broker. */
function sourceFilter({ filter, localPrefix = '', remotePrefix = '' }: Entry, direction: string): string {
  return (direction === 'in' ? remotePrefix : localPrefix) + filter;
}

/** Returns the QoS of each filter at the sending broker. */
function subscriptionsOf(entries: readonly Entry[], direction: string): Map<string, number> {
  return new Map(
    entries.filter(one => goes(one, direction)).map(one => [sourceFilter(one, direction), one.qos]),
  );
}

export function translateTopics(options: readonly Directive[]): Entry[] {
  const entries = linesOf(options);
  const keepsRetain = isOn(options, 'bridge_outgoing_retain', true);
  const oneWay = (entry: Entry, direction: string): Entry => ({
    ...entry,
    direction,
    qos: subscriptionsOf(entries, direction).get(sourceFilter(entry, direction))!,
    ...(direction === 'out' && !keepsRetain && { retain: false }),
  });
  return [...entries.filter(hasPrefix), ...entries.filter(entry => !hasPrefix(entry))].flatMap(entry => {
    if (entry.direction !== 'both') return [oneWay(entry, entry.direction)];
    const [outgoing, incoming] = [oneWay(entry, 'out'), oneWay(entry, 'in')];
    return keepsRetain && outgoing.qos === incoming.qos
      ? [{ ...entry, qos: outgoing.qos }]
      : [outgoing, incoming];
  });
}

/** Names the pairs of outgoing filters that overlap with different QoS. */
export function unequalOverlaps(options: readonly Directive[]): string[] {
  const subscriptions = [...subscriptionsOf(linesOf(options), 'out')];
  return subscriptions.flatMap(([filter, qos], at) => {
    const other = subscriptions.slice(0, at).find(([one, itsQos]) => itsQos !== qos && overlaps(one, filter));
    return other === undefined ? [] : `${other[0]} and ${filter}`;
  });
}
