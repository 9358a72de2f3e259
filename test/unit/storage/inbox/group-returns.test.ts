import { describe, expect, it, vi } from 'vitest';
import { StoredSubscriptions } from '../../../../src/broker/routes/stored.js';
import { ByteWriter } from '../../../../src/common/base/bytes.js';
import { DROP } from '../../../../src/common/base/metrics.js';
import { TIMINGS } from '../../../../src/common/base/timings.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { groupOfEntry, writeTargetPart } from '../../../../src/common/contract/queue-entry.js';
import { DEFAULT_TENANT } from '../../../../src/common/plugin/plugin.js';
import { cases, SEED } from '../../../support/seed.js';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';
import type { ConnectOptions, TestClient } from '../../../support/unit/broker/mqtt/test-client.js';
import { insertRequest } from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message } from '../../../support/unit/storage/kv/store-harness.js';

const GROUP = '$share/g/jobs/+';
const AWAY_MS = TIMINGS.memberAwayMs + 2000;
/** This is more turns than a hand-over takes. */
const TURNS = 100;
const STEP = Math.ceil(4 / cases(1));

function stored(clientId: string, more: ConnectOptions = {}): ConnectOptions {
  return { clientId, expiry: 1000, clean: false, ...more };
}

function join(broker: Broker, options: ConnectOptions, filters: string | string[] = GROUP): TestClient {
  const member = broker.connect(options);
  member.subscribe(filters, { qos: 2 });
  return member;
}

function publish(broker: Broker, count: number, qos: 1 | 2 = 1, topic = 'jobs/a'): string[] {
  const publisher = broker.connect();
  const texts = Array.from({ length: count }, (_, at) => `${topic} ${qos} ${at}`);
  for (const text of texts) publisher.publish(topic, text, { qos });
  return texts;
}

const ONE_AT_A_TIME = { properties: { receiveMaximum: 1 } };
const MEMBERS: [kind: string, options: (clientId: string) => ConnectOptions][] = [
  ['persistent', clientId => stored(clientId, { shard: 1 })],
  ['clean', clientId => ({ clientId, shard: 1 })],
];

describe.each(MEMBERS)('a %s member of a shared group', (_, optionsOf) => {
  it.each<[string, (broker: Broker) => unknown]>([
    ['is discarded by a clean start', broker => broker.connect({ clientId: 'old' })],
    ['has expired', broker => broker.advance(4000)],
  ])('gets the messages of a session that %s, in order', { tags: 'slow' }, (_how, end) => {
    const broker = new Broker({ shards: 2 });
    join(broker, stored('old', { expiry: 2 })).cut();
    const texts = [...publish(broker, 300), ...publish(broker, 5, 2)];
    const heir = join(broker, optionsOf('new'));
    end(broker);
    expect(heir.receive()).toEqual(texts);
    expect(broker.drops(DROP.SESSION_GONE)).toBe(0);
    broker.close();
  });

  it('gets the messages of a member that is away, but neither its own ones nor a QoS 2 message that it was sent', {
    tags: 'slow',
  }, () => {
    const broker = new Broker({ shards: 2 });
    const away = join(broker, stored('away', { properties: { receiveMaximum: 2 } }), [GROUP, 'own']);
    const [sent, ...unsent] = publish(broker, 1, 2).concat(publish(broker, 600));
    const own = publish(broker, 300, 1, 'own');
    const later = publish(broker, 3, 2, 'jobs/b');
    away.cut();
    const heir = join(broker, optionsOf('new'));
    broker.advance(TIMINGS.memberAwayMs - 1000);
    heir.expectNothing();
    broker.advance(3000);
    expect(heir.receive()).toEqual([...unsent, ...later]);
    expect(broker.connect(stored('away')).receive()).toEqual([sent, ...own]);
    broker.close();
  });

  it('gives its unsent messages to another member when it unsubscribes', { tags: 'slow' }, () => {
    const broker = new Broker({ shards: 2 });
    const member = join(broker, { ...optionsOf('member'), ...ONE_AT_A_TIME });
    const [first, ...rest] = publish(broker, 200, 2);
    const heir = join(broker, stored('heir'));
    member.unsubscribe(GROUP);
    expect(heir.receive()).toEqual(rest);
    expect(member.receive()).toEqual([first]);
    broker.close();
  });

  it.each(MEMBERS)(
    'gives its unsent messages to an idle %s member while it is slow',
    (_kind, idleOptionsOf) => {
      const broker = new Broker({ shards: 2 });
      const slow = join(broker, { ...optionsOf('slow'), ...ONE_AT_A_TIME }, [GROUP, '$oshare/o/own', 'own']);
      const [first, ...rest] = publish(broker, 5, 2);
      const [own] = publish(broker, 1, 1, 'own');
      rest.push(...publish(broker, 5));
      const idle = join(broker, { ...idleOptionsOf('idle'), ...ONE_AT_A_TIME, shard: 0 }, [
        GROUP,
        '$oshare/o/own',
      ]);
      broker.advance(900);
      idle.expectNothing();
      broker.advance(1100);
      expect(idle.receive()).toEqual(rest);
      broker.advance(2000);
      idle.expectNothing();
      expect(slow.receive()).toEqual([first, own, own]);
      broker.close();
    },
  );

  it('keeps its messages while the other members are busy too', () => {
    const broker = new Broker({ shards: 2 });
    const busy = join(broker, ONE_AT_A_TIME, 'own');
    const own = publish(broker, 1, 1, 'own');
    const slow = join(broker, { ...optionsOf('slow'), ...ONE_AT_A_TIME });
    const texts = publish(broker, 10);
    busy.subscribe(GROUP, { qos: 1 });
    broker.advance(3000);
    expect([slow.receive(), busy.receive()]).toEqual([texts, own]);
    broker.close();
  });

  it('still gets its messages when it unsubscribes as the last member', () => {
    const broker = new Broker({ shards: 2 });
    const last = join(broker, { ...optionsOf('last'), ...ONE_AT_A_TIME });
    const texts = publish(broker, 100);
    last.unsubscribe(GROUP);
    expect(last.receive()).toEqual(texts);
    broker.close();
  });
});

describe('the messages of a clean member', () => {
  it('are not dropped by the limits of a member that is away', () => {
    const broker = new Broker({ limits: { queueMessagesMax: 5 } });
    join(broker, stored('away')).cut();
    const clean = join(broker, {});
    const texts = publish(broker, 12);
    clean.cut();
    expect(broker.connect(stored('away')).receive()).toEqual(texts);
  });

  it('are stored once if the store is restarted during their move', () => {
    const broker = new Broker();
    join(broker, stored('away')).cut();
    const clean = join(broker, {});
    const texts = publish(broker, 5);
    broker.kill(broker.storePeer);
    clean.cut();
    broker.replace(broker.storePeer);
    broker.advance(3000);
    expect(broker.connect(stored('away')).receive()).toEqual(texts);
  });

  it('go to an idle member only as far as its queue has room', () => {
    const broker = new Broker({ limits: { queueMessagesMax: 10, connectedQueuesBytesMax: 0 } });
    const slow = join(broker, ONE_AT_A_TIME);
    const texts = publish(broker, 11);
    const idle = join(broker, ONE_AT_A_TIME);
    broker.advance(2100);
    expect([idle.receive(), slow.receive()]).toEqual([texts.slice(1, 7), [texts[0], ...texts.slice(7)]]);
    broker.close();
  });
});

it('finds the group of a queue entry', () => {
  const entry = (group: string) =>
    writeTargetPart(new ByteWriter(), 2, true, [7], true, group).text('rest').copy();
  expect([groupOfEntry(entry(GROUP)), groupOfEntry(entry(''))]).toEqual([GROUP, '']);
});

describe('the stored messages of a shared group', () => {
  it('stay with an away member until another one has been connected for ten seconds, also across a crash', () => {
    const first = new Broker();
    join(first, stored('away')).cut();
    const texts = publish(first, 10);
    join(first, stored('other')).cut();
    first.advance(AWAY_MS);
    expect(first.store.inbox.memory.load(DEFAULT_TENANT, 'away', first.engine)?.queueMessages).toBe(10);
    const broker = first.crashed();
    const other = broker.connect(stored('other'));
    broker.advance(TIMINGS.memberAwayMs - 1000);
    other.expectNothing();
    broker.advance(3000);
    expect(other.receive()).toEqual(texts);
  });

  it('are not dropped by the full queue of a member that is away', () => {
    const broker = new Broker({ limits: { queueMessagesMax: 5 } });
    join(broker, stored('old')).cut();
    const texts = publish(broker, 5);
    join(broker, stored('full'), [GROUP, 'own']).cut();
    const own = publish(broker, 5, 1, 'own');
    broker.connect({ clientId: 'old' });
    expect(broker.connect(stored('full')).receive()).toEqual([...own, ...texts]);
  });

  it.each([GROUP, '$oshare/g/jobs/+'])(
    'of %s stay on disk while a clean member has no room',
    { tags: 'slow' },
    key => {
      const broker = new Broker({ shards: 2, limits: { queueMessagesMax: 8, connectedQueuesBytesMax: 0 } });
      // In an ordered group, this publisher prefers the second member.
      const publisher = broker.connect({ clientId: 'meter' });
      for (const clientId of ['first', 'second']) {
        const member = join(broker, stored(clientId, ONE_AT_A_TIME), key);
        for (let at = 0; at < 8; at++) publisher.publish('jobs/a', Buffer.alloc(70_000), { qos: 1 });
        member.cut();
      }
      const heir = join(broker, { ...ONE_AT_A_TIME, shard: 1 }, key);
      broker.advance(1000);
      broker.advance(key === GROUP ? AWAY_MS : TIMINGS.orderedMemberAwayMs);
      broker.advance(2000);
      let received = 0;
      for (let second = 0; second < 5; second++, broker.advance(1000)) received += heir.receive().length;
      expect([received, broker.drops(DROP.QUEUE_FULL)]).toEqual([16, 0]);
    },
  );

  it('go to their own group if a session is in several that match', () => {
    const broker = new Broker();
    join(broker, stored('both'), [GROUP, '$share/h/#']).cut();
    const texts = publish(broker, 5);
    const first = join(broker, stored('g'));
    broker.advance(AWAY_MS);
    expect(first.receive()).toEqual(texts);
    const second = join(broker, stored('h'), '$share/h/#');
    broker.advance(AWAY_MS);
    expect([first.receive(), second.receive()]).toEqual([[], texts]);
  });

  it('are neither retained again nor sent to other subscribers, and keep their expiry', () => {
    const broker = new Broker();
    join(broker, stored('old')).cut();
    const publisher = broker.connect();
    for (const messageExpiryInterval of [3, 100])
      publisher.publish('jobs/a', `${messageExpiryInterval}`, {
        qos: 1,
        retain: true,
        properties: { messageExpiryInterval },
      });
    publisher.publish('jobs/a', '', { retain: true });
    broker.advance(5500);
    const [heir, other] = [join(broker, stored('new')), join(broker, {}, 'jobs/+')];
    broker.connect({ clientId: 'old' });
    expect(heir.messages()).toMatchObject([{ properties: { messageExpiryInterval: 95 } }]);
    expect(broker.drops(DROP.EXPIRED)).toBe(1);
    other.expectNothing();
    join(broker, {}, 'jobs/+').expectNothing();
  });

  it('reach another member if the chosen session has ended before they are stored', () => {
    const broker = new Broker();
    const heir = join(broker, stored('heir'));
    const frame = new ByteWriter().u8(OP.INBOX_INSERT).u32(0);
    insertRequest(message('jobs/a', 'late'), {
      tenant: DEFAULT_TENANT,
      targets: [{ clientId: 'gone', group: GROUP }],
    })(frame);
    broker.store.handle(1, frame.bytes, 0, frame.length);
    broker.advance(100);
    expect(heir.receive()).toEqual(['late']);
  });

  it('arrive once at QoS 2, whenever the process dies during the hand-over', { tags: 'slow' }, () => {
    const wasDone = new Set<boolean>();
    for (let turns = SEED % STEP; turns < TURNS; turns += STEP) {
      const broker = new Broker({ pollFramesMax: 1 });
      join(broker, stored('old')).cut();
      const texts = publish(broker, 3, 2);
      join(broker, stored('a')).cut();
      join(broker, stored('b')).cut();
      broker.socket().sendConnect({ clientId: 'old' });
      for (let i = 0; i < turns; i++) broker.turn(broker.peers[i % broker.peers.length]!);
      wasDone.add(broker.store.inbox.memory.groupMessages.returners.size === 0);
      const successor = broker.crashed();
      successor.connect({ clientId: 'old' });
      successor.advance(2000);
      const got = ['a', 'b'].flatMap(id => successor.connect(stored(id)).receive());
      expect(got.sort(), `a crash after ${turns} turns`).toEqual(texts);
    }
    expect(wasDone.size).toBe(2);
  });
});

it('a returned message waits while the node does not know the groups of stored sessions', () => {
  const broker = new Broker();
  const replaceMatchThread = () => {
    broker.kill(broker.matchPeer);
    broker.replace(broker.matchPeer);
  };
  join(broker, stored('old')).cut();
  const texts = publish(broker, 3);
  join(broker, stored('heir')).cut();
  const lostReport = vi.spyOn(StoredSubscriptions.prototype, 'setKeySpace').mockReturnValue(false);
  replaceMatchThread();
  broker.connect({ clientId: 'old' });
  broker.advance(3000);
  lostReport.mockRestore();
  replaceMatchThread();
  broker.advance(3000);
  expect(broker.connect(stored('heir')).receive()).toEqual(texts);
  expect(broker.drops(DROP.SESSION_GONE)).toBe(0);
  broker.close();
});
