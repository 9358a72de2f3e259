/** The room of sessions that have been offline for long, and the end of abandoned ones when something runs short. */

import { afterEach, describe, expect, it } from 'vitest';
import { OfflineSessions } from '../../../../src/admin/ops/monitor/offline-alarm.js';
import { fullQueuesProblem } from '../../../../src/admin/ops/monitor/queue-alarms.js';
import { append, editQueue } from '../../../../src/broker/mqtt/operator/stored-queues.js';
import { AMOUNT } from '../../../../src/broker/tenants/tenants.js';
import { DROP } from '../../../../src/common/base/metrics.js';
import { OP } from '../../../../src/common/contract/contract.js';
import type { FullQueue } from '../../../../src/common/contract/events.js';
import { WILL, writeDetach } from '../../../../src/common/contract/inbox.js';
import { ABANDONED_MS, type Shortage } from '../../../../src/common/contract/shortages.js';
import { acceptAll } from '../../../../src/common/plugin/plugin.js';
import { diskBytesOf } from '../../../../src/storage/inbox/state/backlog-capacity.js';
import { SESSION_BYTES } from '../../../../src/storage/inbox/state/session-memory.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { ROOM_VERSION } from '../../../../src/storage/kv/migrate/old-rules.js';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';
import { GatewayCluster } from '../../../support/unit/storage/inbox/gateway-cluster.js';
import { attachRequest, readAttachReply } from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message, TENANT } from '../../../support/unit/storage/kv/store-harness.js';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const LARGE = 'x'.repeat(100_000);
const DISK_BYTES = 40_000_000;
const OFFLINE_BYTES_MAX = (DISK_BYTES / 2) * (3 / 4);
const ANY_MEMORY: Shortage = { kind: 'memory', amount: 2 ** 40, amountMin: 1 };

describe('on one node', () => {
  let broker: Broker;
  afterEach(() => broker.close());

  function queuedBytes(): number {
    const { inbox, journal } = broker.store;
    const [{ tally }] = inbox.proposer.coprocessors;
    return diskBytesOf(tally.total.messages, tally.total.bytes - journal.bodies.savedBytes);
  }
  /** The free space of the disk follows the queues. */
  function open(limits = {}): void {
    let isOpen = false;
    broker = new Broker({
      limits: {
        queueMessagesMax: 1,
        backlogAwaySecondsMax: 0xffff_ffff,
        backlogWhileConnected: true,
        ...limits,
      },
      freeDiskBytes: () => DISK_BYTES - (isOpen ? queuedBytes() : 0),
    });
    broker.advance(200);
    isOpen = true;
  }
  const resume = (clientId: string) => broker.connect({ clientId, clean: false, version: 4, keepalive: 0 });
  function leave(clientId: string, ...filters: string[]): void {
    const client = resume(clientId);
    for (const filter of filters) client.subscribe(filter, { qos: 1 });
    client.cut();
    broker.advance(100);
  }
  function wait(ms: number): void {
    broker.serve(ms);
    broker.advance(1000);
  }
  /** Returns the number of messages that no queue has dropped. */
  function publish(topic: string, count: number): number {
    const publisher = broker.connect({ keepalive: 0 });
    let accepted = 0;
    for (let n = 0; n < count; n++) {
      const drops = broker.drops(DROP.QUEUE_FULL);
      publisher.publish(topic, n + LARGE, { qos: 1 });
      if (broker.drops(DROP.QUEUE_FULL) === drops) accepted++;
      if (n % 4 === 3) broker.advance(500);
    }
    return accepted;
  }
  const sessionOf = (clientId: string) =>
    broker.store.inbox.localSessions.load('default', clientId, broker.engine);
  const remaining = (clientIds: string[]) => clientIds.filter(clientId => sessionOf(clientId) !== undefined);
  function relieve(shortage: Shortage): void {
    broker.store.inbox.relieve(shortage);
    broker.advance(4000);
  }

  it('an MQTT 3 device finds its subscription and its commands after a month', () => {
    broker = new Broker();
    leave('device', 'commands');
    broker.connect().publish('commands', 'open', { qos: 1 });
    wait(30 * DAY_MS);
    broker.connect().publish('commands', 'close', { qos: 1 });
    expect(resume('device').payloads()).toEqual(['open', 'close']);
  });

  describe('a full queue', () => {
    /** Returns a function that publishes a message, and returns its reason code. */
    function fill(clientIds: string[], awayMs: number): () => number {
      broker = new Broker({ limits: { queueMessagesMax: 1 } });
      for (const clientId of clientIds) leave(clientId, '#');
      wait(awayMs);
      const publisher = broker.connect({ keepalive: 0 });
      const send = () => publisher.publish('reading', 'x', { qos: 1 }).reasonCode ?? 0;
      expect(send()).toBe(0);
      return send;
    }

    it('of an abandoned session refuses no publisher, counts the drop and is named', () => {
      const send = fill(['laptop'], ABANDONED_MS);
      const reports: FullQueue[] = [];
      broker.shards[0].dispatcher.dropLog.report = queue => reports.push(queue);
      expect([send(), send()]).toEqual([0x10, 0x10]);
      expect(broker.drops(DROP.QUEUE_FULL)).toBe(2);
      const { what, remedy } = fullQueuesProblem(reports);
      expect(what).toMatch(/The latest: "laptop" of the tenant default\.$/);
      expect(remedy).toContain('kick --end-session --tenant default laptop');
      expect(resume('laptop').payloads()).toEqual(['x']);
    });

    it('of a younger session refuses the publisher, however many abandoned ones precede it', () => {
      const abandoned = Array.from({ length: 40 }, (_, n) => `abandoned-${n}`);
      const send = fill(abandoned, 60_000);
      leave('younger', '#');
      wait(ABANDONED_MS - 30_000);
      expect([send(), send()]).toEqual([0, 0x97]);
      expect(broker.drops(DROP.QUEUE_FULL)).toBe(2 * abandoned.length + 1);
    });

    it("of an abandoned member takes no message from a shared group's younger member", () => {
      broker = new Broker({ limits: { queueMessagesMax: 20 } });
      for (let n = 0; n < 4; n++) leave(`abandoned-${n}`, '$share/workers/jobs');
      wait(ABANDONED_MS);
      const publisher = broker.connect({ keepalive: 0 });
      for (let n = 0; n < 200; n++) publisher.publish('jobs', 'early', { qos: 1 });
      expect(broker.drops(DROP.QUEUE_FULL)).toBe(120);
      const worker = resume('worker');
      worker.subscribe('$share/workers/jobs', { qos: 1 });
      worker.cut();
      for (let n = 0; n < 10; n++) publisher.publish('jobs', 'late', { qos: 1 });
      expect(broker.drops(DROP.QUEUE_FULL)).toBe(120);
    });
  });

  it('sessions that have been offline for over an hour leave a quarter of the share to all others', () => {
    open();
    const clientIds = Array.from({ length: 8 }, (_, n) => `old-${n}`);
    for (const clientId of clientIds) leave(clientId, clientId);
    wait(HOUR_MS);
    for (const [n, clientId] of clientIds.entries()) publish(clientId, n < 2 ? 80 : 20);
    expect(queuedBytes()).toBeGreaterThan(0.9 * OFFLINE_BYTES_MAX);
    expect(queuedBytes()).toBeLessThan(OFFLINE_BYTES_MAX + 2 * LARGE.length);
    expect(broker.offlineReports.at(-1)).toMatchObject({ full: { usedBytes: queuedBytes() } });
    leave('recent', 'recent');
    expect(publish('recent', 40)).toBe(40);
    expect(remaining(clientIds)).toEqual(clientIds);
  });

  it.each([2, 8])(
    'ten sessions on # that left %i days ago do not displace a backend with a smaller backlog',
    days => {
      open();
      const clientIds = Array.from({ length: 10 }, (_, n) => `old-${n}`);
      for (const clientId of clientIds) leave(clientId, '#');
      wait(days * DAY_MS);
      const held = publish('noise', 90);
      expect(held).toBeLessThan(90);
      expect(broker.offlineReports.at(-1)?.full).toBeDefined();
      // Nobody else needs their room yet.
      expect(remaining(clientIds)).toEqual(clientIds);
      leave('backend', 'readings');
      wait(2 * HOUR_MS);
      const count = days < 7 ? Math.floor(held * 0.45) : Math.floor(held * 0.9);
      // Each of the ten shares its messages with the others, so all must end, which takes several searches.
      for (let sent = 0; sent < count; sent += 3) {
        publish('readings', 3);
        if (days > 7) broker.advance(8000);
      }
      expect(sessionOf('backend')!.dropped).toBe(0);
      expect(sessionOf('backend')!.queueMessages).toBeGreaterThanOrEqual(count);
      expect(remaining(clientIds)).toEqual(days < 7 ? clientIds : []);
    },
  );

  /** Publishes at a rate at which the store has time to act. Returns the number of messages that no queue has dropped. */
  function trickle(topic: string, count: number): number {
    let accepted = 0;
    for (let n = 0; n < count; n++) {
      accepted += publish(topic, 1);
      broker.advance(2000);
    }
    return accepted;
  }
  const evictions = () => broker.offlineReports.flatMap(({ evicted }) => evicted ?? []);
  /** Leaves sessions whose commands take 5 MB together. */
  function leaveSleepers(): string[] {
    const sleepers = Array.from({ length: 50 }, (_, n) => `sleeper-${n}`);
    for (const clientId of sleepers) {
      leave(clientId, clientId);
      publish(clientId, 1);
    }
    return sleepers;
  }

  it('a short disk ends the largest abandoned session, and only as many as it needs', () => {
    open();
    const counts = { empty: 0, tiny: 1, older: 40, largest: 50 };
    for (const [clientId, count] of Object.entries(counts)) {
      wait(DAY_MS);
      leave(clientId, clientId);
      expect(publish(clientId, count)).toBe(count);
    }
    wait(ABANDONED_MS);
    leave('backend', 'backend');
    wait(2 * HOUR_MS);
    expect(trickle('backend', 15)).toBe(15);
    expect(evictions()).toEqual([]);
    expect(trickle('backend', 25)).toBe(25);
    expect(evictions()).toEqual([{ count: 1, kind: 'disk', tenant: 'default', clientId: 'largest' }]);
    expect(remaining(Object.keys(counts))).toEqual(['empty', 'tiny', 'older']);
    expect(broker.drops(DROP.SESSION_GONE)).toBe(50);
  });

  it('sleeping devices keep their sessions until the queue of a backend is about to drop messages', () => {
    open();
    const sleepers = leaveSleepers();
    wait(8 * DAY_MS);
    leave('backend', 'backend');
    wait(2 * HOUR_MS);
    // That is a tenth of the disk.
    expect(trickle('backend', 38)).toBe(38);
    expect(remaining(sleepers)).toEqual(sleepers);
    expect(trickle('backend', 20)).toBe(20);
    expect(remaining(sleepers).length).toBeLessThan(sleepers.length);
  });

  it('sleeping devices that share their messages free too little, and stay although a queue drops messages', () => {
    open();
    const sleepers = Array.from({ length: 50 }, (_, n) => `sleeper-${n}`);
    for (const clientId of sleepers) leave(clientId, 'firmware');
    publish('firmware', 4);
    wait(8 * DAY_MS);
    leave('backend', 'backend');
    wait(2 * HOUR_MS);
    expect(trickle('backend', 80)).toBeLessThan(80);
    expect(remaining(sleepers)).toEqual(sleepers);
  });

  it('abandoned sessions that have filled their part of the disk stay while no other queue needs it', () => {
    open();
    const clientIds = Array.from({ length: 8 }, (_, n) => `old-${n}`);
    for (const clientId of clientIds) leave(clientId, clientId);
    wait(8 * DAY_MS);
    for (const [n, clientId] of clientIds.entries()) publish(clientId, n < 2 ? 80 : 20);
    broker.advance(10_000);
    expect(queuedBytes()).toBeGreaterThan(0.9 * OFFLINE_BYTES_MAX);
    expect(remaining(clientIds)).toEqual(clientIds);
  });

  it('abandoned sessions end only when their guaranteed sizes have nearly filled the disk', () => {
    open({ queueMessagesMax: 1000 });
    const clientIds = Array.from({ length: 6 }, (_, n) => `old-${n}`);
    for (const clientId of clientIds) leave(clientId, clientId);
    wait(8 * DAY_MS);
    for (const clientId of clientIds) publish(clientId, 56);
    broker.advance(5000);
    expect(remaining(clientIds)).toEqual(clientIds);
    for (const clientId of clientIds) publish(clientId, 12);
    expect(queuedBytes()).toBeLessThan(DISK_BYTES * 0.9);
    expect(evictions().at(-1)?.kind).toBe('disk');
  });

  it('a backend gets the room of an abandoned session before its first hour is over', () => {
    open();
    leave('old', 'old');
    publish('old', 70);
    wait(8 * DAY_MS);
    leave('backend', 'backend');
    expect(publish('backend', 50)).toBe(50);
    wait(HOUR_MS - 90_000);
    expect(remaining(['old'])).toEqual(['old']);
    for (let n = 0; n < 12; n++) {
      expect(publish('backend', 1)).toBe(1);
      wait(9000);
    }
    expect(remaining(['old'])).toEqual([]);
  });

  describe('many messages for abandoned sessions', { tags: 'slow' }, () => {
    const pages = Array.from({ length: 200 }, (_, n) => `page-${n}`);
    function leaveAll(awayMs: number): void {
      const authenticate = ({ userName = 'default' }) =>
        ({ kind: 'accept', tenant: userName, user: '' }) as const;
      broker = new Broker({ limits: { queueMessagesMax: 1 }, authenticator: { ...acceptAll, authenticate } });
      for (const clientId of pages) {
        const client = resume(clientId);
        client.subscribe(['news', 'news/#'], { qos: 1 });
        client.cut();
      }
      leave('sleeper', 'commands');
      wait(awayMs);
      leave('younger', 'news');
    }
    /** Makes 300,000 writes in three parts, and returns what the alarm says then. */
    function flood(pauseSeconds: number) {
      const publisher = broker.connect({ keepalive: 0 });
      for (let part = 0; part < 3; part++) {
        publisher.publish('commands', 'x', { qos: 1 });
        for (let n = 0; n < 500; n++) publisher.publish('news', 'x', { qos: 1 });
        for (let second = 0; second < pauseSeconds; second++) broker.advance(1000);
      }
      const alarm = new OfflineSessions();
      for (const report of broker.offlineReports) alarm.note(report, 0);
      return alarm.problem(0);
    }

    it('end none, and the alarm names the topic, their number and the command', () => {
      leaveAll(ABANDONED_MS);
      const { what, remedy } = flood(2)!;
      expect(what).toMatch(/"news" of the tenant default .* at least 200 abandoned sessions/);
      expect(remedy).toContain('"shoalmq clients end-abandoned --tenant default news"');
      expect(remaining(pages)).toEqual(pages);
    });

    it('take turns with the messages of another tenant', () => {
      leaveAll(ABANDONED_MS);
      const editors = Array.from({ length: 10 }, () => broker.connect({ keepalive: 0 }));
      const backend = broker.connect({ clientId: 'backend', clean: false, version: 4, username: 'shop' });
      backend.subscribe('orders', { qos: 1 });
      expect(sessionOf('backend')).toBeUndefined();
      const offered = () => sessionOf('page-0')!.queueMessages + sessionOf('page-0')!.dropped;
      broker.hold(broker.storePeer);
      for (let n = 0; n < 200; n++) editors[n % 10].sendPublish('news', 'x', { qos: 1 });
      backend.sendPublish('orders', 'order', { qos: 1 });
      broker.pump();
      let offeredBefore = -1;
      const { inbox } = broker.store;
      const { queued } = inbox;
      inbox.queued = (...event) => {
        offeredBefore = offered();
        queued.apply(inbox, event);
      };
      broker.release(broker.storePeer);
      broker.advance(1000);
      expect(offeredBefore).toBe(0);
      expect(offered()).toBe(200);
    });

    it('raise no alarm if they are spread over minutes', () => {
      leaveAll(ABANDONED_MS);
      expect(flood(31)).toBeUndefined();
    });
  });

  it('an operator finds the abandoned receivers of a topic, and ends those that have not returned', async () => {
    broker = new Broker();
    const filters = { member: '$share/g/news', other: 'commands', page: '+', returning: 'news' };
    for (const [clientId, filter] of Object.entries(filters)) leave(clientId, filter);
    broker.connect().publish('news', 'x', { qos: 1 });
    wait(ABANDONED_MS);
    leave('younger', 'news');
    const find = (topic?: string, tenant = 'default') =>
      broker.store.sessionReader.findAbandoned({ tenant, topic, from: '', limit: 10 }).items;
    expect(find().map(({ clientId }) => clientId)).toEqual(Object.keys(filters));
    expect(find('news', 'other')).toEqual([]);
    const clients = find('news');
    expect(clients.map(({ clientId, measure }) => `${clientId} ${measure}`)).toEqual([
      'member 1',
      'page 1',
      'returning 1',
    ]);
    resume('returning').cut();
    const ending = broker.store.inbox.evictions.endOnRequest({ clients });
    broker.advance(1000);
    expect(Object.fromEntries(await ending)).toEqual({ member: true, page: true, returning: false });
    expect(remaining([...Object.keys(filters), 'younger'])).toEqual(['other', 'returning', 'younger']);
    expect(evictions()).toEqual([]);
  });

  describe("the broker's downtime", () => {
    const abandoned = () =>
      broker.store.sessionReader
        .findAbandoned({ tenant: 'default', from: '', limit: 10 })
        .items.map(({ clientId }) => clientId);

    it('is no absence, also if it comes in parts, and the days between them add up', () => {
      broker = new Broker();
      for (let visit = 0; visit < 2; visit++) leave('sleeper', 't');
      for (const hours of [72, 72, 23]) {
        broker.serve(hours * HOUR_MS);
        broker.wallMs += 21 * DAY_MS;
        expect(abandoned(), 'before the store has recorded the outage').toEqual([]);
        broker.replace(broker.storePeer);
        broker.advance(1000);
        relieve(ANY_MEMORY);
        expect(remaining(['sleeper'])).toEqual(['sleeper']);
      }
      broker.serve(2 * HOUR_MS);
      expect(abandoned()).toEqual(['sleeper']);
    });

    it.each(['stop', 'lost store'])(
      'is no absence for a client that came once and left, or for one cut off by a %s',
      cause => {
        broker = new Broker({ limits: { queueMessagesMax: 1 } });
        leave('visitor', 'news');
        const device = resume('device');
        device.subscribe('commands', { qos: 1 });
        if (cause === 'stop') {
          const { closing } = broker.shards[0].sessions;
          closing.stopPlan = { stores: [], cleanWills: 'none' };
          device.cut();
          closing.stopPlan = null;
        } else broker.replace(broker.storePeer);
        broker.advance(1000);
        broker.wallMs += 21 * DAY_MS;
        broker.advance(1000);
        expect(abandoned()).toEqual([]);
        const publisher = broker.connect({ keepalive: 0 });
        publisher.publish('commands', 'fits', { qos: 1 });
        expect(publisher.publish('commands', 'does not', { qos: 1 }).reasonCode).toBe(0x97);
      },
    );

    it('still counts for the expiry that a client has set', () => {
      broker = new Broker();
      const options = { clientId: 'device', clean: false, properties: { sessionExpiryInterval: 86_400 } };
      for (let visit = 0; visit < 2; visit++) broker.connect(options).cut();
      expect(remaining(['device'])).toEqual(['device']);
      broker.wallMs += 2 * DAY_MS;
      broker.advance(2000);
      expect(remaining(['device'])).toEqual([]);
    });
  });

  it('a slow search for memory ends sessions before it has found all that it wants, and no more than those', () => {
    broker = new Broker();
    const clientIds = Array.from({ length: 400 }, (_, n) => `page-${n}`);
    for (const clientId of clientIds) resume(clientId).cut();
    wait(ABANDONED_MS);
    const { inbox, journal } = broker.store;
    const { readSession } = journal;
    const leftAtReads: number[] = [];
    journal.readSession = (...record) => {
      broker.monotonicMs += 30;
      leftAtReads.push(inbox.memory.count);
      return readSession.apply(journal, record);
    };
    inbox.relieve({ kind: 'memory', amount: 300 * SESSION_BYTES, amountMin: SESSION_BYTES });
    broker.advance(20_000);
    expect(leftAtReads[200]).toBeLessThan(400);
    expect(inbox.memory.count).toBe(100);
  });

  it('a disk that a younger session has filled ends no abandoned session with a few commands', () => {
    open();
    leave('device', 'device');
    publish('device', 1);
    wait(8 * DAY_MS);
    leave('backend', 'backend');
    expect(publish('backend', 190)).toBeLessThan(190);
    broker.advance(5000);
    expect(remaining(['device', 'backend'])).toEqual(['device', 'backend']);
  });

  it("no shortage ends a younger session, a connected one, or one of the broker's own", async () => {
    open();
    const [shard] = broker.shards;
    const own = { tenant: 'default', clientId: '$bridge/paused' };
    const limits = { queueMessagesMax: 10, queueBytesMax: 2 ** 20, queueDropPolicy: 'newest' } as const;
    for (const start of [
      () => editQueue(shard, { ...own, expirySeconds: 0xffff_ffff, limits }),
      () => append(shard, own, message('t', 'kept'), []),
    ]) {
      const done = start();
      for (let round = 0; round < 4; round++) await broker.settle();
      await done;
    }
    for (const clientId of ['abandoned', 'returned']) leave(clientId, 't');
    wait(60_000);
    leave('younger', 't');
    wait(ABANDONED_MS - 30_000);
    resume('returned');
    relieve(ANY_MEMORY);
    const kept = [own.clientId, 'returned', 'younger'];
    expect(remaining(['abandoned', ...kept])).toEqual(kept);
  });

  it.each([
    [{ kind: 'persistentSessions', amount: 2, amountMin: 1 }, ['c']],
    [{ kind: 'persistentSessions', amount: 4, amountMin: 4 }, ['b', 'a', 'c']],
    [{ kind: 'persistentSessions', amount: 2, amountMin: 1, tenant: 'other' }, ['b', 'a', 'c']],
    [{ kind: 'subscriptions', amount: 1, amountMin: 1 }, ['b', 'c']],
    [{ kind: 'memory', amount: 1, amountMin: 1, tenant: undefined }, ['b', 'c']],
    [{ kind: 'queuedBytes', amount: 1, amountMin: 1 }, ['b', 'a']],
  ] as const)('the shortage %j of a quota leaves %j', (shortage, left) => {
    open();
    leave('b');
    leave('a', 'a');
    leave('c', 'c');
    publish('c', 1);
    wait(ABANDONED_MS);
    relieve({ tenant: 'default', ...shortage });
    expect(remaining(['b', 'a', 'c'])).toEqual(left);
  });

  it('a quota of sessions is short only when it refuses a client, and one of bytes when it is reached', () => {
    open();
    const [{ tenants }] = broker.shards;
    const quotas = { persistentSessionsMax: 3, queuedBytesMax: 1600 };
    tenants.apply([
      [
        '$records/tenant/default',
        JSON.stringify({ name: 'default', state: 'active', changedAtMs: 0, quotas }),
      ],
    ]);
    const account = tenants.accountOf('default');
    account.setOthers([0, 4, 0, 1599]);
    expect(account.takeShortages()).toEqual([]);
    account.setOthers([0, 4, 0, 1600]);
    expect(account.admitStored(AMOUNT.PERSISTENT_SESSIONS)).toBe(false);
    expect(account.takeShortages()).toEqual([
      { kind: 'persistentSessions', tenant: 'default', amount: 2, amountMin: 2 },
      { kind: 'queuedBytes', tenant: 'default', amount: 200, amountMin: 100 },
    ]);

    // A store counts a refused session until it is deleted, which must not cost a second session.
    account.setOthers([0, 3]);
    expect(account.admitStored(AMOUNT.PERSISTENT_SESSIONS)).toBe(false);
    account.setOthers([0, 4]);
    expect(account.admitStored(AMOUNT.PERSISTENT_SESSIONS)).toBe(false);
    account.setOthers([0, 5]);
    expect(account.takeShortages()).toEqual([
      { kind: 'persistentSessions', tenant: 'default', amount: 2, amountMin: 1 },
    ]);
  });

  it.each([2, 8])("a session that left %i days ago does not take its tenant's whole quota", days => {
    open();
    broker.store.inbox.capacityGrants.offlineQuotas.apply([['default', 4_000_000]]);
    for (const clientId of ['old', 'backend']) {
      leave(clientId, clientId);
      wait(clientId === 'old' ? days * DAY_MS : 2 * HOUR_MS);
      if (clientId === 'old') expect(publish('old', 24)).toBeLessThan(18);
    }
    const count = days < 7 ? 6 : 12;
    for (let sent = 0; sent < count; sent++) {
      expect(publish('backend', 1)).toBe(1);
      broker.advance(1000);
    }
    expect(remaining(['old'])).toEqual(days < 7 ? ['old'] : []);
  });

  it('the totals of offline queues follow returns, clean starts and a restart', () => {
    open();
    const offlineBytes = () => broker.store.inbox.capacityGrants.ownRoom.offlineBytes;
    for (const clientId of 'abc') {
      leave(clientId, clientId);
      publish(clientId, 2);
    }
    wait(HOUR_MS / 2);
    expect(offlineBytes()).toBe(0);
    wait(HOUR_MS);
    expect(offlineBytes()).toBe(queuedBytes());
    broker.connect({ clientId: 'a', clean: false, version: 4, keepalive: 0 }).cut();
    broker.connect({ clientId: 'b' });
    wait(0);
    const { queueMessages, queueBytes } = sessionOf('c')!;
    expect(offlineBytes()).toBe(diskBytesOf(queueMessages, queueBytes));
    broker.replace(broker.storePeer);
    wait(1000);
    expect(offlineBytes()).toBe(diskBytesOf(queueMessages, queueBytes));
  });
});

describe('on three replicas', () => {
  function open(version: number) {
    const cluster = new GatewayCluster(1, version);
    for (const [at, clientId] of ['zoe', 'ann', 'max'].entries()) {
      const nowMs = 1000 + at;
      const { attachment } = readAttachReply(
        cluster.call(OP.INBOX_ATTACH, attachRequest({ clientId, nowMs })),
      );
      const left = { attachment, expirySeconds: 0xffff_ffff, nowMs, will: WILL.DISCARD, sentSeq: 0 };
      cluster.call(OP.INBOX_DETACH, writer => writeDetach(writer, left));
    }
    for (const store of cluster.stores) store.nowMs += 2 * ABANDONED_MS;
    cluster.gossip();
    cluster.until(() => cluster.leaderOf('ann') >= 0);
    const replicas = () => cluster.stores.slice(0, 3).map(({ ranges }) => ranges.inbox);
    return { cluster, replicas };
  }

  it('a shortage that all stores hear of ends the oldest session once, across ranges', () => {
    const { cluster, replicas } = open(ROOM_VERSION);
    cluster.split('n');
    cluster.gossip();
    cluster.pass(1000);
    for (const inbox of replicas()) {
      inbox.relieve({ kind: 'persistentSessions', tenant: TENANT, amount: 1, amountMin: 1 });
      cluster.pass(300);
    }
    for (const { ranges, engine } of cluster.stores.slice(0, 3))
      expect(['zoe', 'ann', 'max'].filter(id => ranges.inbox.localSessions.load(TENANT, id, engine))).toEqual(
        ['ann', 'max'],
      );
    const [first, ...others] = cluster.states(SERVICE.SESSIONS).slice(0, 3);
    expect(others).toEqual([first, first]);
  });

  it('a follower that lacks memory has the sessions ended on all replicas', () => {
    const { cluster, replicas } = open(ROOM_VERSION);
    replicas()[(cluster.leaderOf('ann') + 1) % 3].relieve(ANY_MEMORY);
    cluster.pass(1000);
    expect(replicas().map(({ storedCount }) => storedCount)).toEqual([0, 0, 0]);
  });
});
