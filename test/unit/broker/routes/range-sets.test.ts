import { beforeEach, describe, expect, it } from 'vitest';
import { Origin } from '../../../../src/broker/routes/origin.js';
import { ALL_SESSIONS, keysOf } from '../../../../src/broker/routes/range-sets.js';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { CounterBlock } from '../../../../src/common/base/metrics.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { FRAME_VERSION, HOST_PEER, MODULE } from '../../../../src/common/contract/hosts.js';
import { ChangesWriter, WANTS, Want } from '../../../../src/common/contract/interest.js';
import { RANGE_EVENT, type RangeSetId, writeRangeSetId } from '../../../../src/common/contract/range-sets.js';
import { STORE_HOST, writeKeySpace } from '../../../../src/common/contract/routes.js';
import { readSpans } from '../../../../src/common/contract/spans.js';
import { RangeAnnouncer } from '../../../../src/storage/inbox/announce/range-announcer.js';
import { InboxKeys } from '../../../../src/storage/inbox/format/keys.js';
import { Subscribers } from '../../../../src/storage/inbox/state/subscribers.js';
import { KEYS, MatchThread, STORE_PEER, TENANT } from '../../../support/unit/broker/routes/route-calls.js';

const KEY_SPACE_ID = 5;
const NO_LOG = { debug() {}, info() {}, warn() {}, error() {} };

const keyOf = (clientId: string) => Buffer.from(new InboxKeys().client(TENANT, clientId));

/** `words` are the first client ids of the range and of the next one, such as `c-m`. Either may be empty. */
function range(words: string, epoch = 1, term = 1, keySpaceId = KEY_SPACE_ID): RangeSetId {
  const [from, to] = words.split('-');
  const boundary = { start: from ? keyOf(from) : ALL_SESSIONS.start, end: to ? keyOf(to) : ALL_SESSIONS.end };
  return { keySpaceId, epoch, term, boundary };
}

/** The match thread of a node, and the announcer of its store. */
class Node {
  readonly thread: MatchThread;
  /** The frames for the other node, if there is one, and whether the link to it is full. */
  readonly outgoing: Buffer[] = [];
  isLinkFull = false;
  readonly subscribers = new Subscribers(KEYS);
  isConfirming = true;
  /** True once the mqtt threads were told to forget their answers. */
  hasForgotten = false;
  readonly announcer = new RangeAnnouncer({
    send: ({ bytes, length }) => this.thread.service.handleFrame(STORE_PEER, bytes, 0, length),
    congested: () => false,
    tenants: () => new Map([[TENANT, { span: keysOf(TENANT), subscribers: this.subscribers }]]),
    confirm: (_, done) => done(this.isConfirming),
  });

  /** A node with an `id` is in a cluster. */
  constructor(id?: number) {
    const env = { clock: { wallMs: () => 0, monotonicMs: () => 0 }, random: { u32: () => 1 }, log: NO_LOG };
    const wire = {
      send: (_, bytes, start, end) => this.outgoing.push(Buffer.from(bytes.subarray(start, end))) > 0,
      congested: () => this.isLinkFull,
    };
    const cluster = id && { env, wire, counters: new CounterBlock(), origin: new Origin(id) };
    this.thread = new MatchThread([1, 2], 1000, cluster || undefined);
  }

  meet(id: number): void {
    const hosts = [{ number: 1, id, name: `n${id}`, modules: MODULE.MQTT, frameVersion: FRAME_VERSION }];
    this.thread.service.hosts({ kind: 'hosts', self: { id: 3 - id, name: '' }, newest: 1, hosts });
    this.thread.service.interest!.onRoutesSynced();
  }

  sendTo(other: Node): void {
    for (const frame of this.outgoing.splice(0))
      other.thread.service.interest!.onFrame(HOST_PEER + 1, frame, 0, frame.length);
    other.settle();
  }

  nameKeySpace(keySpaceId = KEY_SPACE_ID): void {
    this.thread.ask(STORE_PEER, OP.ROUTES_STORED, writer => writeKeySpace(writer, keySpaceId));
  }

  lead(...ids: RangeSetId[]): void {
    this.announcer.lead(ids);
    this.settle();
  }

  subscribe(filter: string, clientIds: readonly string[], by = 1): void {
    for (const clientId of clientIds) {
      this.subscribers[by > 0 ? 'add' : 'remove'](clientId, { filter, options: 1, subscriptionId: 0 });
      this.announcer.changed({ tenant: TENANT, clientId }, filter, by);
    }
    this.settle();
  }

  settle(): void {
    const { thread, announcer } = this;
    for (let hasWork = true; hasWork;) {
      announcer.flush();
      thread.service.endTurn();
      const frames = thread.take(OP.ROUTES_RANGE);
      for (const { body } of frames) announcer.handle(new ByteReader(body));
      const asked = thread.confirmChanges();
      this.hasForgotten ||= asked.some(({ forgets }) => forgets);
      hasWork = frames.length + asked.length > 0 || announcer.isPending || thread.service.isPending;
    }
  }

  /** Describes the spans of a topic's ordinary subscribers, or of one shared group. */
  spans(topic: string, group = ''): string | undefined {
    const route = this.thread.match(topic).hosts.find(one => one.host === STORE_HOST && one.group === group);
    if (route?.spans === undefined) return route && 'whole tenant';
    const words = (key: Uint8Array) => Buffer.from(key).toString('latin1', keyOf('').length);
    return readSpans(new ByteReader(route.spans))
      .map(({ start, end, weight }) => `${words(start)}-${words(end)} ${weight}`)
      .join(', ');
  }
}

const clients = (letter: string, count: number) => Array.from({ length: count }, (_, n) => `${letter}${n}`);
const THREE = ['-c', 'c-m', 'm-'].map(words => range(words, 3));

let node: Node;
beforeEach(() => {
  node = new Node();
});

describe('the spans of a topic', () => {
  beforeEach(() => node.nameKeySpace());

  it('are the ranges with subscribers, with neighbours joined', () => {
    node.subscribe('before', ['a', 'x']);
    node.lead(...THREE);
    node.subscribe('t/+', ['d']);
    node.subscribe('t/1', ['x']);
    node.subscribe('all', ['a', 'd', 'x']);
    expect(['before', 't/1', 't/2', 'all', 'other'].map(topic => node.spans(topic))).toEqual([
      '-c 1, m- 1',
      'c- 2',
      'c-m 1',
      'whole tenant',
      undefined,
    ]);
    node.subscribe('all', ['d'], -1);
    expect(node.spans('all')).toBe('-c 1, m- 1');
  });

  it('are not named for a tenant in one range, unless the topic has many subscribers', () => {
    node.lead(range('-'));
    node.subscribe('t', clients('a', 255));
    expect(node.spans('t')).toBe('whole tenant');
    node.subscribe('t', clients('b', 900));
    expect(node.spans('t')).toBe('- 1024');
  });

  it('follow the count of a filter that has many subscribers in other ranges', () => {
    node.lead(...THREE);
    node.subscribe('t', [...clients('a', 600), 'x', 'y']);
    node.subscribe('t', [...clients('a', 300), 'x'], -1);
    expect(node.spans('t')).toBe('-c 256, m- 1');
    node.subscribe('t', ['y'], -1);
    expect(node.spans('t')).toBe('-c 256');
  });

  it('are one for each range with members of a shared group, weighted by them', () => {
    node.subscribe('$share/g/t', clients('a', 3));
    node.lead(...THREE);
    node.subscribe('$share/g/t', clients('d', 101));
    expect([node.spans('t', 'g'), node.spans('t')]).toEqual(['-c 3, c-m 96', undefined]);
  });

  it('include the keys that no complete set has covered', () => {
    node.lead(THREE[0]!);
    node.isConfirming = false;
    node.lead(THREE[0]!, THREE[1]!);
    expect([node.spans('t'), node.thread.service.isReady]).toEqual(['c- 1', false]);
    node.isConfirming = true;
    node.announcer.tick();
    node.lead(...THREE);
    expect([node.spans('t'), node.thread.service.isReady]).toEqual([undefined, true]);
  });

  it('list every filter of a large range', () => {
    for (let n = 0; n < 1500; n++)
      node.subscribers.add('d', { filter: `t/${n}`, options: 1, subscriptionId: 0 });
    node.lead(...THREE);
    expect(node.thread.service.index.stored.trie.size).toBe(1500);
  });
});

describe('a new range set', () => {
  beforeEach(() => {
    node.nameKeySpace();
    node.lead(range('-'));
    node.subscribe('a', ['a']);
    node.subscribe('x', ['x']);
  });

  it('of a new leader changes only the signatures of the topics whose spans change', () => {
    node.lead();
    node.subscribe('x', ['x'], -1);
    node.subscribe('new', ['x']);
    const signatures = () => ['a', 'new', 'x'].map(topic => node.thread.signatureAt(1, topic));
    const [kept] = signatures();
    node.hasForgotten = false;
    node.lead(range('-', 1, 2));
    expect([node.hasForgotten, signatures()]).toEqual([false, [kept, kept, []]]);
    expect(node.thread.service.index.stored.trie.size).toBe(2);
  });

  it('replaces the set of a split range only together with its sibling', () => {
    node.lead(range('-m', 2));
    expect([node.spans('a'), node.spans('x')]).toEqual(['whole tenant', 'whole tenant']);
    node.lead(range('-m', 2), range('m-', 2));
    expect([node.spans('a'), node.spans('x')]).toEqual(['-m 1', 'm- 1']);
  });

  it('counts even if its term has fallen, as after a restore of all stores', () => {
    node.lead(range('-', 1, 9));
    node.lead(range('-', 1, 2));
    node.subscribe('new', ['x']);
    expect(node.spans('new')).toBe('whole tenant');
  });

  it('of another bootstrap replaces the old sets once the store uses it', () => {
    node.subscribe('x', ['x'], -1);
    node.lead();
    node.subscribe('a', ['a'], -1);
    node.lead(range('-', 1, 1, KEY_SPACE_ID + 1));
    expect(node.spans('a')).toBe('whole tenant');
    node.nameKeySpace(KEY_SPACE_ID + 1);
    node.settle();
    expect(node.spans('a')).toBeUndefined();
  });
});

describe('a barrier', () => {
  it.each([[['t']], [undefined]])('for the filters %j ends when all mqtt threads have them', filters => {
    const { thread, announcer } = node;
    node.nameKeySpace();
    node.lead(range('-'));
    node.subscribers.add('c', { filter: 't', options: 1, subscriptionId: 0 });
    announcer.changed({ tenant: TENANT, clientId: 'c' }, 't', 1);
    announcer.whenSeen(range('-'), TENANT, filters, () => undefined);
    thread.service.endTurn();
    expect(thread.take(OP.ROUTES_RANGE)).toEqual([]);
    expect(thread.confirmChanges().map(({ peer }) => thread.signatureAt(peer, 't').length)).toEqual([1, 1]);
    expect(thread.take(OP.ROUTES_RANGE).map(({ body }) => body[0])).toEqual([RANGE_EVENT.SEEN]);
  });
});

describe('a filter of another node', () => {
  it('is not confirmed while it is on its way to the caches for an earlier leader', () => {
    const confirmed: number[] = [];
    for (const term of [1, 2]) {
      const part = writeRangeSetId(new ByteWriter(), range('-', 1, term)).u8(0);
      const changes = new ChangesWriter(part);
      changes.add(TENANT, Object.assign(new Want(), { filter: 't', wants: WANTS.STORED }));
      changes.end();
      node.thread.service.takeRange(term, new ByteReader(part.view()), () => confirmed.push(term));
    }
    expect(confirmed).toEqual([]);
    node.settle();
    expect(confirmed).toHaveLength(2);
  });
});

describe('a barrier in a cluster', () => {
  let [leader, other] = [] as unknown as [Node, Node];
  let isSeen = false;
  beforeEach(() => {
    [leader, other, isSeen] = [new Node(1), new Node(2), false];
    for (const one of [leader, other]) one.nameKeySpace();
    leader.lead(range('-'));
  });

  function connect(): void {
    leader.meet(2);
    other.meet(1);
    while (leader.outgoing.length + other.outgoing.length > 0) {
      leader.sendTo(other);
      other.sendTo(leader);
    }
  }

  function subscribe(): void {
    leader.subscribe('t', ['c']);
    leader.announcer.whenSeen(range('-'), TENANT, ['t'], () => (isSeen = true));
    leader.settle();
  }

  it('waits until a new match thread knows the other nodes', () => {
    subscribe();
    expect(isSeen).toBe(false);
    connect();
    expect([isSeen, other.spans('t'), other.spans('other')]).toEqual([true, 'whole tenant', undefined]);
  });

  it('reaches a node whose link was full, before that node has the whole set again', () => {
    connect();
    leader.isLinkFull = true;
    subscribe();
    leader.isLinkFull = false;
    leader.thread.service.interest!.drained(HOST_PEER + 1);
    leader.sendTo(other);
    expect(isSeen).toBe(false);
    other.sendTo(leader);
    expect([isSeen, other.spans('t')]).toEqual([true, 'whole tenant']);
  });
});
