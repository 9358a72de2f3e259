import { isValidMqttUtf8 } from '../base/utf8.js';
import { DOLLAR, PLUS, POUND, SEPARATOR, TextScratch } from './level-key.js';

/**
 * # The `topic` component: topic names, topic filters, and finding one by the other
 *
 * A topic name is what is published to; a topic filter is what is subscribed to, and may hold wildcards. Both are
 * cut into levels by `/`; levels may be empty (`a//b` has three, `/` has two). This component knows nothing of
 * sessions or packets. A trie serves one tenant, and a table serves all of them.
 *
 * | file | abstraction |
 * | --- | --- |
 * | topic.ts | what is a valid name or filter; shared subscriptions; `matches`, the oracle of all the rest |
 * | trie.ts | `TopicTrie`: filters in; a topic yields the values of the filters that match it |
 * | filter-table.ts | `FilterTable`: the same by fingerprints, in a fraction of the memory and time, with changes for its copies |
 * | fingerprint.ts, fingerprint-slots.ts | the shape and the fingerprint of a filter; the hash table under `FilterTable` |
 * | value-list.ts | the result of a look-up in the table |
 * | level-tree.ts | the tree under the trie: nodes in typed arrays, one hash table for all children |
 * | paged.ts, level-arena.ts | growing arrays of numbers, values and bytes that never copy themselves whole |
 * | level-key.ts, hash.ts | a level as numbers; the keyed hash |
 *
 * ## Invariants
 *
 * - `TopicTrie.match`, `matchesBytes` and `matches` agree on every valid filter and topic (property tests).
 * - `FilterTable.match` yields at least their values, and more only if two fingerprints of 64 bits are equal.
 * - Matching holds no state between calls and calls nobody, so scratch memory is shared by all structures of a thread.
 * - A structure that has become empty has given its memory back; otherwise only the pages of long levels are given back.
 * - Nothing here recurses, and each loop is bounded by the bytes of the topic or by the size of the structure.
 * - Bytes, not strings, are compared: two names are the same topic only if their UTF-8 is identical [MQTT-4.7.3-4].
 *   No normalisation is done, U+FEFF is kept [MQTT-1.5.4-3].
 *
 * ## Why typed arrays
 *
 * The garbage collector visits every object of a trie in every full collection of every shard. Here a node is 32
 * bytes that it never visits, and a short filter takes 50 to 90 bytes in total (test/unit/common/topic/memory.test.ts holds the bound).
 *
 * ## Hash flooding
 *
 * Topics are chosen by clients, so every table is keyed with secret random words (hash.ts); the seed comes from the
 * process (`hashKeys(env.random.u32())`), nothing here draws random numbers.
 *
 * ## Limits
 *
 * `TopicLimits`, per tenant settings. The protocol's own limit of 65,535 bytes holds always. Matching visits at most
 * the nodes of the tree, and at most 2^levels of them: `levelsMax` is what bounds a hostile set of filters.
 *
 * ## Where it differs from BifroMQ
 *
 * BifroMQ's defaults allow 40 bytes a level and 255 a topic, and count UTF-16 units; ours allow 256 and 1,024, in
 * bytes, as a client id in a topic may well be longer than 40.
 */
export interface TopicLimits {
  /** Most levels of a name or filter; `$share/group/` is not counted. */
  readonly levelsMax: number;
  /** Most bytes of one level. */
  readonly levelBytesMax: number;
  /** Most bytes of the whole, at most 65,535. */
  readonly topicBytesMax: number;
}

const DEFAULT_TOPIC_LIMITS: TopicLimits = { levelsMax: 16, levelBytesMax: 256, topicBytesMax: 1024 };

/** The most generous limits that the protocol allows. */
export const PROTOCOL_TOPIC_LIMITS: TopicLimits = {
  levelsMax: 65_536,
  levelBytesMax: 65_535,
  topicBytesMax: 65_535,
};

const PROTOCOL_BYTES_MAX = 65_535;

/** The faults of a name or filter, where 0 means none. They are numbers because names are checked on the data path. */
export const TOPIC_ERROR = {
  none: 0,
  empty: 1,
  illFormed: 2,
  wildcard: 3,
  plusMisplaced: 4,
  poundMisplaced: 5,
  tooLong: 6,
  tooManyLevels: 7,
  levelTooLong: 8,
  shareGroup: 9,
  shareFilter: 10,
} as const;

export type TopicError = (typeof TOPIC_ERROR)[keyof typeof TOPIC_ERROR];

/** A readable description of each fault. */
export const TOPIC_ERROR_TEXT: readonly string[] = [
  'valid',
  'is empty [MQTT-4.7.3-1]',
  'is not valid UTF-8 or holds U+0000 [MQTT-1.5.4-1] [MQTT-1.5.4-2]',
  'has a + or #, which only a filter may have [MQTT-3.3.2-2]',
  'has a + that does not fill its level [MQTT-4.7.1-2]',
  'has a # that is not its last level [MQTT-4.7.1-1]',
  'is longer than allowed',
  'has more levels than allowed',
  'has a level longer than allowed',
  'has a share name that is empty or holds a wildcard [MQTT-4.8.2-1] [MQTT-4.8.2-2]',
  'has no topic filter after the share name [MQTT-4.8.2-2]',
];

/**
 * Returns true if the name or filter is well-formed, but exceeds a limit of this broker. It is then refused with 0x90 or
 * 0x8F, and the connection stays open.
 */
export function isLimitError(error: TopicError): boolean {
  return error >= TOPIC_ERROR.tooLong && error <= TOPIC_ERROR.levelTooLong;
}

export type TopicCheck =
  { readonly kind: 'ok' } | { readonly kind: 'invalid'; readonly fault: TopicError; readonly why: string };

const OK: TopicCheck = { kind: 'ok' };

/** Checks the topic name of a PUBLISH or will in UTF-8 at `bytes[start, end)`; allocates nothing. */
export function topicNameError(
  bytes: Uint8Array,
  start: number,
  end: number,
  limits: TopicLimits,
): TopicError {
  if (start >= end) return TOPIC_ERROR.empty;
  if (isSimpleName(bytes, start, end, limits)) return TOPIC_ERROR.none;
  if (!isValidMqttUtf8(bytes, start, end)) return TOPIC_ERROR.illFormed;
  for (let at = start; at < end; at++) {
    const code = bytes[at];
    if (code === PLUS || code === POUND) return TOPIC_ERROR.wildcard;
  }
  return limitError(bytes, start, end, limits);
}

/** Accepts in one pass the usual name, which is ASCII and too short to have a level that is too long. */
function isSimpleName(bytes: Uint8Array, start: number, end: number, limits: TopicLimits): boolean {
  if (end - start > limits.levelBytesMax || end - start > limits.topicBytesMax) return false;
  let levels = 1;
  for (let at = start; at < end; at++) {
    const code = bytes[at]!;
    if (code > SEPARATOR && code < 0x80) continue;
    if (code === SEPARATOR) levels++;
    else if (code === 0 || code >= 0x80 || code === PLUS || code === POUND) return false;
  }
  return levels <= limits.levelsMax && end - start <= PROTOCOL_BYTES_MAX;
}

/** Checks a plain topic filter (no share prefix) in UTF-8 at `bytes[start, end)`; allocates nothing. */
function topicFilterError(bytes: Uint8Array, start: number, end: number, limits: TopicLimits): TopicError {
  if (start >= end) return TOPIC_ERROR.empty;
  if (!isValidMqttUtf8(bytes, start, end)) return TOPIC_ERROR.illFormed;
  for (let at = start; at < end; at++) {
    const code = bytes[at];
    if (code !== PLUS && code !== POUND) continue;
    const opens = at === start || bytes[at - 1] === SEPARATOR;
    if (code === POUND) {
      if (!opens || at + 1 !== end) return TOPIC_ERROR.poundMisplaced;
    } else if (!opens || (at + 1 < end && bytes[at + 1] !== SEPARATOR)) return TOPIC_ERROR.plusMisplaced;
  }
  return limitError(bytes, start, end, limits);
}

function limitError(bytes: Uint8Array, start: number, end: number, limits: TopicLimits): TopicError {
  if (end - start > limits.topicBytesMax || end - start > PROTOCOL_BYTES_MAX) return TOPIC_ERROR.tooLong;
  let levels = 1;
  let levelStart = start;
  for (let at = start; at < end; at++) {
    if (bytes[at] !== SEPARATOR) continue;
    if (at - levelStart > limits.levelBytesMax) return TOPIC_ERROR.levelTooLong;
    levelStart = at + 1;
    levels++;
  }
  if (end - levelStart > limits.levelBytesMax) return TOPIC_ERROR.levelTooLong;
  return levels > limits.levelsMax ? TOPIC_ERROR.tooManyLevels : TOPIC_ERROR.none;
}

/** Checks a topic name that is given as a string, like {@link topicNameError}. */
export function checkTopicName(text: string, limits: TopicLimits = DEFAULT_TOPIC_LIMITS): TopicCheck {
  return checkText(text, limits, topicNameError);
}

/** Checks a filter without a share prefix that is given as a string. */
function checkTopicFilter(text: string, limits: TopicLimits = DEFAULT_TOPIC_LIMITS): TopicCheck {
  return checkText(text, limits, topicFilterError);
}

const LONE_SURROGATE = /\p{Surrogate}/u;
/** This scratch memory is used within one synchronous call only. The annotation keeps it out of the dashboard, which has no `Buffer`. */
const TEXT = /* @__PURE__ */ new TextScratch();

function checkText(text: string, limits: TopicLimits, errorOf: typeof topicNameError): TopicCheck {
  if (text.length > PROTOCOL_BYTES_MAX) return invalid(TOPIC_ERROR.tooLong);
  if (LONE_SURROGATE.test(text)) return invalid(TOPIC_ERROR.illFormed);
  const end = TEXT.encode(text);
  const error = errorOf(TEXT.bytes, 0, end, limits);
  return error === TOPIC_ERROR.none ? OK : invalid(error);
}

function invalid(error: TopicError): Extract<TopicCheck, { kind: 'invalid' }> {
  return { kind: 'invalid', fault: error, why: TOPIC_ERROR_TEXT[error]! };
}

export type ParsedFilter =
  | { readonly kind: 'plain'; readonly filter: string }
  | { readonly kind: 'shared'; readonly group: string; readonly ordered: boolean; readonly filter: string }
  | { readonly kind: 'invalid'; readonly fault: TopicError; readonly why: string };

const SHARE = '$share/';
const ORDERED_SHARE = '$oshare/';

/**
 * Checks the filter of a SUBSCRIBE or UNSUBSCRIBE and takes a share prefix off it. `$share/group/filter` spreads
 * messages over the group; `$oshare/group/filter` keeps one publisher's messages with one member. `limits` apply to
 * the filter without its prefix, `levelBytesMax` to the group too.
 */
export function parseFilter(text: string, limits: TopicLimits = DEFAULT_TOPIC_LIMITS): ParsedFilter {
  const ordered = isOrderedKey(text);
  if (!ordered && !text.startsWith(SHARE)) {
    const check = checkTopicFilter(text, limits);
    return check.kind === 'ok' ? { kind: 'plain', filter: text } : check;
  }
  const groupStart = ordered ? ORDERED_SHARE.length : SHARE.length;
  const groupEnd = text.indexOf('/', groupStart);
  const group = text.slice(groupStart, groupEnd < 0 ? text.length : groupEnd);
  const groupCheck = checkTopicName(group, limits);
  if (groupCheck.kind === 'invalid') {
    const { fault: error } = groupCheck;
    return error === TOPIC_ERROR.empty || error === TOPIC_ERROR.wildcard
      ? invalid(TOPIC_ERROR.shareGroup)
      : groupCheck;
  }
  if (groupEnd < 0) return invalid(TOPIC_ERROR.shareFilter);
  const filter = text.slice(groupEnd + 1);
  const check = checkTopicFilter(filter, limits);
  if (check.kind === 'ok') return { kind: 'shared', group, ordered, filter };
  return check.fault === TOPIC_ERROR.empty ? invalid(TOPIC_ERROR.shareFilter) : check;
}

/** Returns whether a text is a valid filter without a share prefix, whatever the configured limits are. */
export function isPlainFilter(text: string): boolean {
  return parseFilter(text, PROTOCOL_TOPIC_LIMITS).kind === 'plain';
}

/** Returns whether a subscription's filter, or the key of a group, names an ordered group. */
export function isOrderedKey(text: string): boolean {
  return text.startsWith(ORDERED_SHARE);
}

/** Names a shared group: `filter` without its prefix. */
export function groupKey(group: string, ordered: boolean, filter: string): string {
  return `${ordered ? ORDERED_SHARE : SHARE}${group}/${filter}`;
}

/**
 * Returns whether a valid plain filter matches a valid topic name (section 4.7). It is slow but simple, and is the oracle
 * for the trie. A filter that starts with a wildcard does not match a topic that starts with `$` [MQTT-4.7.2-1].
 */
export function matches(filter: string, topic: string): boolean {
  const wanted = filter.split('/');
  const levels = topic.split('/');
  if (topic.charCodeAt(0) === DOLLAR && (wanted[0] === '+' || wanted[0] === '#')) return false;
  for (let i = 0; i < wanted.length; i++) {
    if (wanted[i] === '#') return true;
    if (i >= levels.length || (wanted[i] !== '+' && wanted[i] !== levels[i])) return false;
  }
  return wanted.length === levels.length;
}

/** Like {@link matches}, for a topic in UTF-8 at [start, end). It allocates nothing. */
export function matchesBytes(filter: string, topic: Uint8Array, start = 0, end = topic.length): boolean {
  let at = start;
  for (let i = 0; i < filter.length; i++) {
    const code = filter.charCodeAt(i);
    if (code === PLUS || code === POUND) {
      if (i === 0 && topic[start] === DOLLAR) return false;
      if (code === POUND) return true;
      while (at < end && topic[at] !== SEPARATOR) at++;
    } else if (at === end) return code === SEPARATOR && filter.charCodeAt(i + 1) === POUND;
    else if (code < 0x80) {
      if (topic[at++] !== code) return false;
    } else {
      const point = filter.codePointAt(i)!;
      if (point > 0xffff) i++;
      at = skipCodePoint(topic, at, point);
      if (at < 0) return false;
    }
  }
  return at === end;
}

/** Returns the position after a code point beyond ASCII, or -1 if the valid UTF-8 at `start` is another one. */
function skipCodePoint(bytes: Uint8Array, start: number, point: number): number {
  const more = point < 0x800 ? 1 : point < 0x1_0000 ? 2 : 3;
  if (bytes[start] !== (((0xff80 >> more) & 0xff) | (point >> (6 * more)))) return -1;
  for (let i = 1; i <= more; i++)
    if (bytes[start + i] !== (0x80 | ((point >> (6 * (more - i))) & 0x3f))) return -1;
  return start + more + 1;
}

/** Returns whether some topic matches both of two valid plain filters. */
export function overlaps(one: string, other: string): boolean {
  const isWild = (level: string | undefined) => level === '+' || level === '#';
  const [left, right] = [one.split('/'), other.split('/')];
  if ((one[0] === '$' && isWild(right[0])) || (other[0] === '$' && isWild(left[0]))) return false;
  for (let i = 0; i < left.length || i < right.length; i++) {
    if (left[i] === '#' || right[i] === '#') return true;
    if (i >= left.length || i >= right.length) return false;
    if (left[i] !== right[i] && left[i] !== '+' && right[i] !== '+') return false;
  }
  return true;
}

/**
 * Returns whether clients may not publish to a topic. That holds for a node's own status topics, and below `$share/`, where
 * mosquitto refuses it too. The exception is the topic on which a mosquitto bridge reports its connection state, by a
 * message and by its will, because monitoring tools expect it there.
 */
export function isReserved(topic: string): boolean {
  if (topic.startsWith('$share/')) return true;
  return (
    topic.startsWith('$SYS/') && !(topic.startsWith('$SYS/broker/connection/') && topic.endsWith('/state'))
  );
}

export const EVENT_TOPICS = '$SYS/brokers/';

/** Returns whether a topic's messages stay on their node. That holds for all reserved topics but the events of clients. */
export function isLocal(topic: string): boolean {
  return isReserved(topic) && !topic.startsWith(EVENT_TOPICS);
}

/** Returns whether a topic is that of the event `delivered` or `undelivered`. */
export function isReceipt(topic: string): boolean {
  return topic.startsWith(EVENT_TOPICS) && (topic.endsWith('/delivered') || topic.endsWith('/undelivered'));
}

/** Returns whether no store gets a topic's messages. That holds for all reserved topics but those of receipts. */
export function isUnstored(topic: string): boolean {
  return isReserved(topic) && !isReceipt(topic);
}

/** True when every topic that matches `filter` (a topic, too, is a filter) also matches `rule`. */
export function covers(rule: readonly string[], filter: readonly string[]): boolean {
  const isDollar = filter[0]!.startsWith('$');
  for (let at = 0; at < rule.length; at += 1) {
    const level = rule[at]!;
    const isWild = level === '#' || level === '+';
    if (at === 0 && isWild && isDollar) return false;
    if (level === '#') return true;
    const wanted = filter[at];
    if (wanted === undefined || wanted === '#') return false;
    if (level !== '+' && level !== wanted) return false;
  }
  return rule.length === filter.length;
}
