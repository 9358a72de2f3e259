import { hashText } from '../../base/hash.js';
import type { InsertReader } from '../../contract/inbox-messages.js';
import { WANTS, type Want } from '../../contract/interest.js';
import { OPTION, type Subscription } from '../../contract/subscription.js';
import type { HashKeys } from '../../topic/hash.js';
import {
  groupKey,
  matches,
  type ParsedFilter,
  PROTOCOL_TOPIC_LIMITS,
  parseFilter,
} from '../../topic/topic.js';
import { TopicTrie } from '../../topic/trie.js';
import { type Chunk, SubscriberChunks } from './subscriber-chunks.js';

/** Who of a shared group has a persistent session. */
interface Group {
  readonly filter: string;
  readonly group: string;
  readonly ordered: boolean;
  /** What they wrote, by client id. */
  readonly members: Map<string, string>;
}

/** What a session gets of one message. */
export class Wanted {
  readonly clientId: string;
  qos = 0;
  retain = false;
  readonly ids: number[] = [];

  constructor(clientId: string) {
    this.clientId = clientId;
  }

  /** One more of its subscriptions matches. */
  add(options: number, id: number, isRetained: boolean, qos: number): void {
    const effective = Math.min(qos, options & OPTION.QOS);
    if (effective > this.qos) this.qos = effective;
    if (id !== 0 && this.ids.length < IDS_MAX) this.ids.push(id);
    if ((options & OPTION.RETAIN_AS_PUBLISHED) !== 0 && isRetained) this.retain = true;
  }
}

/** Their count is a byte where they are kept. */
const IDS_MAX = 255;

/**
 * What the stored sessions of a tenant subscribe to, in memory: made from the entries, the same in every replica.
 *
 * A subscription is a text, `options id U+0000 client id`: among a million the cheapest form, and a set compares it.
 */
export class Subscribers {
  private readonly tenant: string;
  private readonly trie: TopicTrie<string>;
  private readonly groups = new Map<string, Group>();
  /** By topic, from the first share of a message to its last. */
  private audiences: Map<string, SubscriberChunks> | undefined;
  private readonly changed: FilterSink;
  private readonly want: Want;

  /** `changed` hears of the first and the last subscription to a filter. */
  constructor(tenant: string, keys: HashKeys, want: Want, changed: FilterSink) {
    this.tenant = tenant;
    this.trie = new TopicTrie(keys);
    this.want = want;
    this.changed = changed;
  }

  get isEmpty(): boolean {
    return this.trie.sizeFilters === 0 && this.groups.size === 0;
  }

  add(clientId: string, subscription: Subscription): void {
    const parsed = parseFilter(subscription.filter, PROTOCOL_TOPIC_LIMITS);
    if (parsed.kind === 'invalid') return;
    const text = textOf(clientId, subscription);
    if (parsed.kind === 'shared') return this.join(parsed, clientId, text);
    const { sizeFilters } = this.trie;
    if (this.trie.add(parsed.filter, text))
      for (const audience of this.audiencesOf(parsed.filter)) audience.add(text);
    if (this.trie.sizeFilters > sizeFilters) this.tell(parsed.filter, WANTS.STORED);
  }

  /** `subscription` as it was added. */
  remove(clientId: string, subscription: Subscription): void {
    const parsed = parseFilter(subscription.filter, PROTOCOL_TOPIC_LIMITS);
    if (parsed.kind === 'invalid') return;
    if (parsed.kind === 'shared') return this.leave(parsed, clientId);
    const { sizeFilters } = this.trie;
    const text = textOf(clientId, subscription);
    if (this.trie.remove(parsed.filter, text))
      for (const audience of this.audiencesOf(parsed.filter)) audience.remove(text);
    if (this.trie.sizeFilters < sizeFilters) this.tell(parsed.filter, 0);
  }

  private audiencesOf(filter: string): readonly SubscriberChunks[] {
    if (this.audiences === undefined) return NOBODY;
    return [...this.audiences].filter(([topic]) => matches(filter, topic)).map(([, audience]) => audience);
  }

  private join(shared: Shared, clientId: string, text: string): void {
    const key = groupKey(shared.group, shared.ordered, shared.filter);
    let group = this.groups.get(key);
    if (group === undefined) {
      this.groups.set(key, (group = { ...shared, members: new Map() }));
      this.tell(shared.filter, WANTS.STORED, shared);
    }
    group.members.set(clientId, text);
  }

  private leave(shared: Shared, clientId: string): void {
    const key = groupKey(shared.group, shared.ordered, shared.filter);
    const group = this.groups.get(key);
    if (group === undefined || !group.members.delete(clientId) || group.members.size > 0) return;
    this.groups.delete(key);
    this.tell(shared.filter, 0, shared);
  }

  private tell(filter: string, wants: number, shared?: Shared): void {
    const { want } = this;
    want.filter = filter;
    want.wants = wants;
    want.group = shared?.group ?? '';
    want.ordered = shared?.ordered ?? false;
    this.changed(this.tenant, want);
  }

  /** Says all filters as if they were new. */
  tellAll(): void {
    for (const [filter] of this.trie.entries()) this.tell(filter, WANTS.STORED);
    for (const { filter, group, ordered } of this.groups.values())
      this.tell(filter, WANTS.STORED, { kind: 'shared', filter, group, ordered });
  }

  /** False where nearly each filter is one client's: no topic leads to as many as `count` then, but by chance. */
  mayReach(count: number): boolean {
    return this.trie.sizeValues - this.trie.sizeFilters >= count;
  }

  /** Client ids that divide those whom the topic leads to into shares of about `count`; none if they are hardly more. */
  divide(topic: string, count: number): readonly string[] {
    const matched: string[] = [];
    this.trie.match(topic, matched);
    return boundsOf(matched, count);
  }

  /** Each session once that wants the message, of those that ordinary subscriptions lead to. */
  match(insert: InsertReader, share: Chunk, isMeant?: (clientId: string) => boolean): readonly Wanted[] {
    const { qos, retain: isRetained, topicStart, topicEnd } = insert.message;
    let matched: string[] = [];
    if (share.from === '' && share.to === '')
      this.trie.matchBytes(insert.bytes, topicStart, topicEnd, matched);
    else matched = this.matchShare(insert.topic, share);
    if (isMeant !== undefined) matched = matched.filter(text => isMeant(clientOf(text)));
    if (matched.length === 0) return NOBODY;
    if (matched.length === 1) {
      const wanted = wantedOf(matched[0]!, qos, isRetained, insert);
      return wanted === undefined ? NOBODY : [wanted];
    }
    const byClient = new Map<string, Wanted>();
    for (const text of matched) {
      const wanted = wantedOf(text, qos, isRetained, insert, byClient);
      if (wanted !== undefined) byClient.set(wanted.clientId, wanted);
    }
    return [...byClient.values()].filter(wanted => wanted.qos > 0);
  }

  private matchShare(topic: string, share: Chunk): string[] {
    const audiences = (this.audiences ??= new Map());
    const audience = audiences.get(topic) ?? this.gather(topic);
    // The rest of some may never come.
    if (audiences.size > AUDIENCES_MAX) audiences.clear();
    if (share.to !== '') audiences.set(topic, audience);
    else audiences.delete(topic);
    if (audiences.size === 0) this.audiences = undefined;
    return audience.within(share);
  }

  private gather(topic: string): SubscriberChunks {
    const matched: string[] = [];
    this.trie.match(topic, matched);
    const audience = new SubscriberChunks(boundsOf(matched, SECTION_SUBSCRIPTIONS), clientOf);
    for (const text of matched) audience.add(text);
    return audience;
  }

  /** One member of a group; of all that have equal chances the one that `source` draws. */
  pick(key: string, source: number, qos: number, isRetained: boolean): Wanted | undefined {
    const members = this.groups.get(key)?.members;
    if (members === undefined) return undefined;
    // By whole numbers alone, and of equal draws by name: the same in every replica.
    let best: string | undefined;
    let bestDraw = -1;
    for (const clientId of members.keys()) {
      const draw = hashText(clientId, source) >>> 0;
      if (draw < bestDraw || (draw === bestDraw && clientId > best!)) continue;
      best = clientId;
      bestDraw = draw;
    }
    return best === undefined ? undefined : wantedOf(members.get(best)!, qos, isRetained);
  }
}

/** Topics whose messages go in shares at the same time: each node has one under way. */
const AUDIENCES_MAX = 16;
const SECTION_SUBSCRIPTIONS = 1000;
const SAMPLES_A_SHARE = 32;
/** Without it a bound parts ids by their code units just as it parts their keys by bytes, which a DeliveredSet goes by. */
const HIGH_REST = /[\ud800-\uffff].*/s;

function boundsOf(texts: readonly string[], count: number): readonly string[] {
  if (texts.length < 2 * count) return [];
  // By a sample: to sort them all takes longer than a share.
  const step = Math.ceil(count / SAMPLES_A_SHARE);
  const sample: string[] = [];
  for (let i = 0; i < texts.length; i += step) sample.push(clientOf(texts[i]!).replace(HIGH_REST, ''));
  sample.sort();
  const bounds: string[] = [];
  const share = Math.ceil(count / step);
  // The first is small: with it each replica gathers the audience.
  for (let i = 1; i < sample.length; i += share)
    if (sample[i] !== (bounds.at(-1) ?? '')) bounds.push(sample[i]!);
  return bounds;
}

/** What the stored sessions want of a filter is now this; valid during the call. */
export type FilterSink = (tenant: string, want: Want) => void;

type Shared = Extract<ParsedFilter, { kind: 'shared' }>;

const NOBODY: readonly never[] = [];

/** Options have four bits; the letters behind `@` stand for them. */
const OPTIONS_AT = 0x40;

function textOf(clientId: string, { options, subscriptionId }: Subscription): string {
  const first = String.fromCharCode(OPTIONS_AT | (options & 15));
  return `${first}${subscriptionId === 0 ? '' : subscriptionId.toString(36)}\0${clientId}`;
}

function clientOf(text: string): string {
  return text.slice(text.indexOf('\0') + 1);
}

function wantedOf(
  text: string,
  qos: number,
  isRetained: boolean,
  from?: Pick<InsertReader, 'publisher'>,
  known?: ReadonlyMap<string, Wanted>,
): Wanted | undefined {
  const options = text.charCodeAt(0) & 15;
  const end = text.indexOf('\0');
  const clientId = text.slice(end + 1);
  if ((options & OPTION.NO_LOCAL) !== 0 && clientId === from?.publisher) return undefined; // [MQTT-3.8.3-3]
  if (known === undefined && Math.min(qos, options & OPTION.QOS) === 0) return undefined;
  const wanted = known?.get(clientId) ?? new Wanted(clientId);
  wanted.add(options, end === 1 ? 0 : Number.parseInt(text.slice(1, end), 36), isRetained, qos);
  return wanted;
}
