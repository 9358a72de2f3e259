import { describe, expect, it } from 'vitest';
import { NO_BYTES } from '../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import {
  aliveMsWithoutDevice,
  departureFence,
  hasStatuses,
  readStatusHead,
  SET_BY,
  writeClearUnlessLater,
  writeRetain,
  writeStatusLookup,
} from '../../../../src/common/contract/retain.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import {
  DUE_ORDER_VERSION,
  FENCE_VERSION,
  SUCCESSOR_VERSION,
  UNCERTAIN_WILL_VERSION,
} from '../../../../src/storage/kv/migrate/old-rules.js';
import { RANGE_VERSION, WILL_ORDER_VERSION } from '../../../../src/storage/kv/replicated/records.js';
import { StoreCluster } from '../../../support/unit/storage/kv/store-cluster.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';
import { page, setRequest } from '../../../support/unit/storage/retain/retain-calls.js';

const { CLIENT, WILL, LATE_WILL } = SET_BY;
const FIRST = { client: 1, nonce: 1, connectedMs: 100_000, atMs: 101_000, setBy: CLIENT as number };
type Setter = Partial<
  typeof FIRST & { sentMs: number; aliveMs: number; dueMs: number; uncertaintyMs: number }
>;

function set(store: StoreHarness, payload: string, setter: Setter, topic = 'state'): number {
  const { atMs, setBy, sentMs = atMs, aliveMs, dueMs, uncertaintyMs, ...stamp } = { ...FIRST, ...setter };
  const sent = message(topic, payload, { publishedAtMs: atMs });
  return store
    .call(1, OP.RETAIN_SET, writer =>
      writeRetain(writer, TENANT, sent, 0, undefined, {
        stamp,
        setBy,
        sentMs,
        aliveMs,
        dueMs,
        uncertaintyMs,
      }),
    )
    .u8();
}

const retainedIn = (store: StoreHarness, filter = '#') =>
  page(store, filter).messages.map(one => Buffer.from(one.payload).toString());

function decidedMsOf(store: StoreHarness, topic: string): number {
  const request = { tenant: TENANT, nowMs: 0, messagesMax: 1, bytesMax: 1000, cursor: NO_BYTES };
  const reply = store.call(1, OP.RETAIN_LOOKUP, writer => writeStatusLookup(writer, request, [topic]));
  expect([reply.u8(), hasStatuses(reply)]).toEqual([STATUS.OK, true]);
  return readStatusHead(reply)!.decidedMs;
}

const permutations = items =>
  items.length === 0
    ? [[]]
    : items.flatMap(first => permutations(items.filter(one => one !== first)).map(rest => [first, ...rest]));

describe('the topic of a retained will', () => {
  const older = { nonce: 2, connectedMs: 90_000 };
  const formerId = { ...older, client: 2, aliveMs: 99_000 };

  it.each<[string, Setter, Setter, number, string]>([
    ['refuses the will of an older connection', {}, { ...older, setBy: WILL }, STATUS.GONE, 'first'],
    ['refuses a message of an older connection', { setBy: WILL }, older, STATUS.GONE, 'first'],
    ['refuses a message behind the will of its connection', { setBy: WILL }, {}, STATUS.GONE, 'first'],
    ['takes the will of the same connection', {}, { setBy: WILL }, STATUS.OK, 'second'],
    [
      'takes the next connection from a node whose clock lags',
      { setBy: WILL },
      { nonce: 2, connectedMs: 99_900 },
      STATUS.OK,
      'second',
    ],
    [
      'takes any connection after the time has gone back',
      {},
      { nonce: 2, connectedMs: 1000, atMs: 2000 },
      STATUS.OK,
      'second',
    ],
    ['takes the will of another client', {}, { ...older, client: 2, setBy: WILL }, STATUS.OK, 'second'],
    [
      'keeps its status against the will of a former id',
      {},
      { ...formerId, setBy: WILL },
      STATUS.OK,
      'first',
    ],
    ['keeps its will against a late message of a former id', { setBy: WILL }, formerId, STATUS.OK, 'first'],
    ['takes one will after another', { setBy: WILL }, { ...formerId, setBy: WILL }, STATUS.OK, 'second'],
    ['takes a new message of an older client', {}, { ...formerId, aliveMs: 101_000 }, STATUS.OK, 'second'],
    [
      'keeps what another client has published while a will waited',
      {},
      { ...older, client: 2, atMs: 95_000, sentMs: 105_000, setBy: LATE_WILL },
      STATUS.OK,
      'first',
    ],
  ])('%s', (_, first, second, status, payload) => {
    const store = new StoreHarness();
    expect([set(store, 'first', first), set(store, 'second', second)]).toEqual([STATUS.OK, status]);
    expect(retainedIn(store)).toEqual([payload]);
  });

  it('stays with the newer connection when the same status of a former id is read late', () => {
    const store = new StoreHarness();
    set(store, 'online', {});
    set(store, 'online', { ...formerId, aliveMs: 101_000 });
    set(store, 'offline', { ...formerId, aliveMs: 101_000, setBy: WILL });
    expect(retainedIn(store)).toEqual(['online']);
  });

  it.each([
    { keepsId: true, willBy: WILL },
    { keepsId: false, willBy: WILL },
    { keepsId: false, willBy: LATE_WILL },
  ])('ends true after the statuses of three connections in any order (%o)', ({ keepsId, willBy }) => {
    const store = new StoreHarness();
    const all = [1, 2, 3].flatMap(nonce => {
      const connectedMs = 100_000 + nonce * 2000;
      // The second connection is read late, and its end is noticed last.
      const [aliveMs, endMs] = nonce === 2 ? [107_000, 120_000] : [connectedMs + 100, connectedMs + 1500];
      const stamp = { client: keepsId ? 1 : nonce, nonce, connectedMs, aliveMs, sentMs: 120_000 };
      return [
        { ...stamp, atMs: aliveMs, setBy: CLIENT },
        { ...stamp, atMs: endMs, setBy: willBy },
      ];
    });
    // The first connection only leaves its will.
    for (const [truth, statuses] of Object.entries({ offline: all.slice(1), online: all.slice(1, -1) }))
      for (const order of permutations(statuses)) {
        const topic = order.map(({ nonce, setBy }) => `${setBy === CLIENT ? 'on' : 'off'}${nonce}`).join(' ');
        for (const one of order) set(store, one.setBy === CLIENT ? 'online' : 'offline', one, topic);
        expect(retainedIn(store, topic), topic).toEqual([truth]);
      }
  });

  it.each([
    [SUCCESSOR_VERSION - 1, 'offline'],
    [SUCCESSOR_VERSION, 'online'],
  ])('is decided as by all other replicas of a range at version %i', (version, payload) => {
    const store = new StoreCluster(1, version).stores[0]!;
    set(store, 'online', {});
    set(store, 'offline', { ...formerId, setBy: WILL });
    expect(retainedIn(store)).toEqual([payload]);
  });

  it('has no fence in the log of an old storage format', () => {
    const store = new StoreCluster(1, FENCE_VERSION - 1).stores[0]!;
    expect([{}, older].map(setter => set(store, 'x', setter))).toEqual([STATUS.OK, STATUS.OK]);
  });
});

describe('a topic that clients share', () => {
  const event = (client, connectedMs, dueMs, setBy) => {
    const atMs = setBy === CLIENT ? dueMs : 120_000;
    const aliveMs = aliveMsWithoutDevice(dueMs);
    return { client, nonce: client, connectedMs, dueMs, atMs, setBy, sentMs: 120_000, aliveMs };
  };

  it.each([3, 4, 5])('ends with the last of %i events, in whatever order they arrive', count => {
    const store = new StoreHarness();
    const events = [
      event(1, 100_000, 100_100, CLIENT),
      event(2, 101_000, 101_100, CLIENT),
      event(1, 100_000, 101_150, WILL),
      event(3, 90_000, 101_200, CLIENT),
      event(2, 101_000, 101_250, WILL),
    ];
    for (const order of permutations([...events.keys()].slice(0, count))) {
      for (const at of order) set(store, `${at}`, events[at], order.join());
      expect(retainedIn(store, order.join()), order.join()).toEqual([`${count - 1}`]);
    }
  });

  // A subscriber that has got the will last gets the status again only when the store shows that it has decided on the will.
  it.each(['offline', ''])(
    'reports the time of the late will "%s" with the status that outdates it',
    will => {
      const store = new StoreHarness();
      const writes = {
        earlier: topic => set(store, 'earlier', event(1, 100_000, 100_100, CLIENT), topic),
        will: topic => set(store, will, event(1, 100_000, 101_000, WILL), topic),
        plain: topic => store.call(1, OP.RETAIN_SET, setRequest(topic, 'plain', { publishedAtMs: 101_500 })),
        deletion: topic => store.call(1, OP.RETAIN_SET, setRequest(topic, '', { publishedAtMs: 101_600 })),
      };
      for (const topic of new Set(
        permutations(Object.keys(writes)).flatMap(order => [1, 2, 3, 4].map(n => order.slice(0, n).join())),
      )) {
        for (const name of topic.split(',')) writes[name](topic);
        set(store, 'online', event(2, 119_000, 119_900, CLIENT), topic);
        expect(retainedIn(store, topic), topic).toEqual(['online']);
        expect(decidedMsOf(store, topic), topic).toBe(topic.includes('will') ? 120_000 : 119_900);
      }
    },
  );

  it('does not report the time of an empty will with a status that was due before it', () => {
    const store = new StoreHarness();
    set(store, '', event(1, 100_000, 119_950, WILL));
    set(store, 'online', event(2, 119_000, 119_900, CLIENT));
    expect(decidedMsOf(store, 'state')).toBe(119_900);
  });

  describe('and a will that was due between two times', () => {
    const will = { ...event(1, 100_000, 102_000, WILL), uncertaintyMs: 400 };

    it.each([
      ['replaces a status from that period', event(2, 101_000, 102_400, CLIENT), 'will'],
      ['yields to a later status', event(2, 101_000, 102_420, CLIENT), 'status'],
      ['yields to a connection that began in that period', event(2, 102_001, 102_100, CLIENT), 'status'],
    ])('%s', (_, status, payload) => {
      const store = new StoreHarness();
      set(store, 'status', status);
      set(store, 'will', will);
      expect(retainedIn(store)).toEqual([payload]);
    });

    it('yields to the status of a returned device that reaches the store after it', () => {
      const store = new StoreHarness();
      set(store, 'old', event(1, 100_000, 100_100, CLIENT));
      set(store, 'will', will);
      set(store, 'new', event(2, 102_050, 102_100, CLIENT));
      expect(retainedIn(store)).toEqual(['new']);
    });

    it.each([
      [UNCERTAIN_WILL_VERSION - 1, 'status'],
      [UNCERTAIN_WILL_VERSION, 'will'],
    ])('is applied as every replica of range version %i applies it', (version, payload) => {
      const store = new StoreCluster(1, version).stores[0];
      set(store, 'status', event(2, 101_000, 102_100, CLIENT));
      set(store, 'will', will);
      expect(retainedIn(store)).toEqual([payload]);
    });
  });

  describe.each(['status', 'message', 'deletion'])('and a %s between an early will and its status', kind => {
    /** Returns the reply to the status, and what the topic retains. */
    function outcomeOf(version: number, order: string): [number, ...string[]] {
      const [store] = new StoreCluster(1, version).stores;
      const between = setRequest(order, kind === 'message' ? 'between' : '', { publishedAtMs: 103_000 });
      const writes = {
        will: () =>
          set(
            store,
            'will',
            { ...event(1, 100_000, 102_000, WILL), atMs: 104_500, uncertaintyMs: 100 },
            order,
          ),
        between: () =>
          kind === 'status'
            ? set(store, 'between', event(2, 101_000, 103_000, CLIENT), order)
            : store.call(1, OP.RETAIN_SET, between).u8(),
        own: () => set(store, 'own', event(1, 100_000, 104_000, CLIENT), order),
      };
      const replies = Object.fromEntries(order.split(',').map(name => [name, writes[name]()]));
      return [replies.own, ...retainedIn(store, order)];
    }
    const between = kind === 'deletion' ? [] : ['between'];

    it('never ends with that status', () => {
      const version = WILL_ORDER_VERSION;
      expect(outcomeOf(version, 'will,between,own')).toEqual([STATUS.GONE, ...between]);
      expect(outcomeOf(version, 'will,own,between')).toEqual([STATUS.GONE, 'will']);
      expect(outcomeOf(version, 'own,will,between')).toEqual([STATUS.OK, 'will']);
    });

    it('is applied as every replica of the previous range version applies it', () => {
      const version = WILL_ORDER_VERSION - 1;
      expect(outcomeOf(version, 'will,between,own')).toEqual([STATUS.OK, 'own']);
      expect(outcomeOf(version, 'will,own,between')).toEqual([STATUS.GONE, ...between]);
      expect(outcomeOf(version, 'own,will,between')).toEqual([STATUS.OK, ...between]);
    });
  });

  it.each([SUCCESSOR_VERSION, DUE_ORDER_VERSION])(
    'keeps the status of a connection that began after a will was due, at range version %i',
    version => {
      const store = new StoreCluster(1, version).stores[0];
      set(store, 'online', event(2, 102_001, 102_100, CLIENT));
      set(store, 'offline', event(1, 100_000, 102_000, WILL));
      expect(retainedIn(store)).toEqual(['online']);
    },
  );

  it.each([FENCE_VERSION, SUCCESSOR_VERSION, DUE_ORDER_VERSION])(
    'takes the will of an older client, and survives a departure, at range version %i',
    version => {
      const store = new StoreCluster(1, version).stores[0];
      const depart = client =>
        store.call(1, OP.RETAIN_SET, writer =>
          writeRetain(
            writer,
            TENANT,
            message('state', '', { publishedAtMs: 0 }),
            0,
            undefined,
            departureFence({ client, nonce: client }),
          ),
        );
      set(store, 'RUN', event(2, 101_000, 101_100, CLIENT));
      set(store, 'STOP', event(1, 100_000, 102_000, WILL));
      for (const client of [1, 2]) depart(client);
      expect(retainedIn(store)).toEqual(['STOP']);
      set(store, 'RUN', event(2, 101_000, 121_000, CLIENT));
      for (const client of [1, 2]) depart(client);
      expect(retainedIn(store)).toEqual(['RUN']);
    },
  );
});

it('a learner retains messages again when the leader that it had lost is back', () => {
  const cluster = new StoreCluster(3);
  const learner = cluster.add();
  cluster.join(SERVICE.RETAINED, learner);
  const { proposer } = learner.ranges.retain;
  cluster.until(() => proposer.hasLeaders);
  cluster.cutOff.add(3);
  cluster.until(() => !proposer.hasLeaders);
  proposer.changed(); // A change of any other range does this.
  cluster.settle();
  cluster.cutOff.clear();
  cluster.until(() => proposer.hasLeaders);
  const call = learner.ask(1, OP.RETAIN_SET, setRequest('state', 'online'));
  cluster.pass(1000);
  expect(learner.reply(call)?.u8()).toBe(STATUS.OK);
});

describe.each([FENCE_VERSION, SUCCESSOR_VERSION, RANGE_VERSION])(
  'a deletion by age at range version %i',
  version => {
    it.each([
      ['deletes the message that it has found', 0, []],
      ['keeps a message that is a millisecond later', 1, ['kept', 'kept', 'kept']],
      ['keeps a message that is a year later', 365 * 86_400_000, ['kept', 'kept', 'kept']],
    ])('%s', (_, laterMs, kept) => {
      const store = new StoreCluster(1, version).stores[0];
      const atMs = FIRST.atMs + laterMs;
      store.call(1, OP.RETAIN_SET, setRequest('plain', 'kept', { publishedAtMs: atMs }));
      set(store, 'kept', { atMs }, 'status');
      set(store, 'kept', { atMs, setBy: WILL }, 'will');
      for (const topic of ['plain', 'status', 'will', 'absent']) {
        const found = { topic, publishedAtMs: FIRST.atMs };
        expect(
          store.call(1, OP.RETAIN_SET, writer => writeClearUnlessLater(writer, TENANT, found)).u8(),
        ).toBe(STATUS.OK);
      }
      expect(retainedIn(store)).toEqual(kept);
    });
  },
);
