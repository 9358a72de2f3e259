/** Wills and QoS 2 for shared groups, with a death or an outage at each step. */
import { describe, expect, it, vi } from 'vitest';
import { listWills } from '../../../../../src/broker/mqtt/server/thread-stop.js';
import { dueSince } from '../../../../../src/broker/session-dict/deferred-wills.js';
import { PendingWills } from '../../../../../src/broker/session-dict/pending-wills.js';
import { ByteReader } from '../../../../../src/common/base/bytes.js';
import { WILLS } from '../../../../../src/common/base/metrics.js';
import { STATUS } from '../../../../../src/common/contract/contract.js';
import { STOP_GRACE_MS } from '../../../../../src/common/contract/session-dict.js';
import { readLeftWills } from '../../../../../src/common/contract/stop.js';
import { cases, SEED } from '../../../../support/seed.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const kept = (clientId: string, more = {}) => ({ clientId, expiry: 1000, clean: false, ...more });
const WILL = { topic: 'state', payload: 'offline', qos: 2, retain: true };
/** Every scenario here completes within this many turns. */
const TURNS = 100;
/** The search injects the fault after every turn, and other runs after every sixth, starting at one that the seed picks. */
const STRIDE = Math.ceil(TURNS / cases(17));
const FAULT_TURNS = Array.from({ length: TURNS }, (_, turns) => turns).filter(
  turns => turns % STRIDE === SEED % STRIDE,
);

const open = (more = {}) => new Broker({ shards: 2, pollFramesMax: 1, ringBytes: 1 << 16, ...more });

function turn(broker: Broker, turns: number): void {
  for (let i = 0; i < turns; i++) broker.turn(broker.peers[i % broker.peers.length]);
}

function subscriber(broker: Broker, filter: string, options = {}) {
  const client = broker.connect({ shard: 1, ...options });
  client.subscribe(filter, { qos: 2 });
  return client;
}

/** Blocks the store until the returned function is called. */
function loseMajority({ store }: Broker) {
  const ranges = [...store.raft.replicas];
  for (const range of ranges) range.proposeInOrder = () => undefined;
  return () => ranges.map(range => delete range.proposeInOrder);
}

describe('the will of a persistent session', () => {
  it('comes once to stored sessions and groups of them, whenever the process dies', { tags: 'slow' }, () => {
    for (const turns of FAULT_TURNS) {
      const broker = open();
      subscriber(broker, 'state', kept('plain'));
      for (const name of ['m1', 'm2']) subscriber(broker, '$share/g/state', kept(name));
      broker.connect(kept('device', { will: WILL })).socket.cut();
      turn(broker, turns);
      const next = broker.crashed();
      next.advance(5000);
      const got = (...names) => names.flatMap(name => next.connect(kept(name)).receive());
      const all = [got('plain'), got('m1', 'm2'), subscriber(next, 'state').receive()];
      expect(all, `${turns} turns`).toEqual([['offline'], ['offline'], ['offline']]);
    }
  });

  it('is queued after the grace period if a stop was killed when it was only retained', () => {
    const broker = open();
    subscriber(broker, 'state', kept('reader'));
    const device = broker.connect(kept('device', { will: WILL }));
    vi.spyOn(broker.shards[0].dispatcher.inserts, 'send').mockReturnValue();
    device.cut();
    const next = broker.crashed({ atMs: broker.wallMs, defersWills: true });
    const reader = next.connect(kept('reader'));
    next.pass(10_000);
    expect([subscriber(next, 'state').receive(), reader.receive()]).toEqual([['offline'], []]);
    next.pass(STOP_GRACE_MS);
    next.advance(2000);
    expect(reader.receive()).toEqual(['offline']);
  });

  it('comes once to clients of another thread, also to one that subscribes after its own thread has died', {
    tags: 'slow',
  }, () => {
    for (const turns of FAULT_TURNS) {
      const broker = open();
      const early = subscriber(broker, 'state');
      broker.connect(kept('device', { will: WILL })).socket.cut();
      turn(broker, turns);
      broker.kill(1);
      const late = broker.connect({ shard: 1 });
      late.sendSubscribe('state', { qos: 2 });
      broker.pump();
      broker.replace(1);
      broker.advance(5000);
      expect(early.receive(), `${turns} turns`).toEqual(['offline']);
      expect(late.socket.packets.map(({ payload }) => `${payload}`)).toContain('offline');
    }
  });

  it.each([0, 1])('with a delay of %i s outlasts a long time without a majority', willDelayInterval => {
    const broker = open();
    const clients = [subscriber(broker, 'state'), subscriber(broker, 'state', kept('plain'))];
    const device = broker.connect(kept('device', { will: { ...WILL, properties: { willDelayInterval } } }));
    if (willDelayInterval > 0) {
      device.cut();
      for (const peer of [1, 2]) broker.hold(peer);
      broker.advance(3000);
    }
    const regain = loseMajority(broker);
    if (willDelayInterval === 0) device.cut();
    else for (const peer of [1, 2]) broker.release(peer);
    broker.advance(50_000);
    regain();
    broker.advance(15_000);
    for (const client of [...clients, subscriber(broker, 'state')])
      expect(client.receive()).toEqual(['offline']);
  });

  it('reaches a client that subscribes between two attempts, and nobody twice', () => {
    const broker = open();
    const device = broker.connect(kept('device', { will: WILL }));
    device.publish('state', 'online', { qos: 1, retain: true });
    const early = subscriber(broker, 'state');
    broker.advance(1000);
    expect(early.receive()).toEqual(['online']);
    const regain = loseMajority(broker);
    device.cut();
    broker.advance(12_000);
    expect(early.receive()).toEqual(['offline']);
    // Only the retained messages get their majority back, so the will is not repeated yet.
    for (const range of broker.store.retain.proposer.ranges) delete range.proposeInOrder;
    broker.advance(5000);
    const late = subscriber(broker, 'state');
    broker.advance(5000);
    regain();
    broker.advance(15_000);
    expect([early.receive(), late.receive()]).toEqual([[], ['offline']]);
  });

  it('does not keep its client out when the disk is full', () => {
    const broker = open();
    const live = subscriber(broker, 'state');
    subscriber(broker, 'state', kept('plain'));
    const device = broker.connect(kept('device', { will: WILL }));
    broker.hasDiskSpace = false;
    device.cut();
    expect([live.receive(), broker.connect(kept('device')).connack.sessionPresent]).toEqual([
      ['offline'],
      true,
    ]);
  });
});

it.each([
  ['persistent', kept('device')],
  ['clean', { clientId: 'device' }],
])('identical wills of %s sessions all arrive, even if they are due in the same millisecond', (_, device) => {
  const broker = open();
  const clients = [subscriber(broker, 'state'), subscriber(broker, 'state', kept('plain'))];
  for (const shard of [0, 0, 1]) broker.connect({ ...device, will: WILL, shard }).cut();
  for (const client of clients) expect(client.receive()).toHaveLength(3);
});

describe('the will of a clean session on a lone node', () => {
  const listedBy = ({ shards }: Broker) =>
    readLeftWills(new ByteReader(listWills(shards[0].server, 'defer-will')));

  /** Publishes the wills of a stop's record, as the main thread of the next start does. */
  function publishLeft(broker: Broker, wills): void {
    const pending = new PendingWills([1], (...frame) => broker.mesh.mesh(0).send(...frame));
    for (const [callId, { key, message }] of wills.entries()) {
      pending.add(callId + 1, key, message, false);
      pending.onClaimed(callId + 1, STATUS.OK);
    }
    broker.mesh.schedule(0);
    broker.advance(5000);
  }

  it.each([0, 2])('at QoS %i does not replace a later message when the next start repeats it', qos => {
    const broker = open();
    const other = broker.connect();
    broker.hold(broker.storePeer);
    broker.connect({ will: { ...WILL, qos } }).cut();
    broker.advance(200);
    other.sendPublish('state', 'later', { qos: 1, id: 1, retain: true });
    broker.advance(200);
    const left = listedBy(broker);
    expect(left).toHaveLength(1);
    broker.release(broker.storePeer);
    broker.pump();
    const next = broker.crashed();
    publishLeft(next, left);
    expect(subscriber(next, 'state').receive()).toEqual(['later']);
  });

  it.each([0, 1, 2])('at QoS %i does not replace a later message if a crash finds it still stored', qos => {
    const broker = open();
    const other = broker.connect();
    const device = broker.connect({ will: { ...WILL, qos } });
    // The crash comes before the will's deletion.
    for (const { dispatcher } of broker.shards) dispatcher.statusWrites.deleteWill = () => undefined;
    device.cut();
    broker.advance(200);
    other.publish('state', 'later', { qos: 1, retain: true });
    const next = broker.crashed();
    next.advance(5000);
    const left = readLeftWills(new ByteReader(next.store.retain.listOpenWills()));
    expect(left).toHaveLength(1);
    const nowMs = next.shards[0].turns.clusterMs();
    publishLeft(
      next,
      left.map(will => ({ ...will, message: dueSince(will.message, nowMs) })),
    );
    expect(subscriber(next, 'state').receive()).toEqual(['later']);
  });

  it.each([
    { qos: 2, retain: true },
    { qos: 1, retain: false },
    { qos: 0, retain: false },
  ])(
    'is queued once if a stop begins and runs out of time during its publication: %o',
    { tags: 'slow' },
    will => {
      let turns = 0;
      for (let isUnfinished = true; isUnfinished; turns++) {
        const broker = open({ features: { queueQos0: will.qos === 0 } });
        subscriber(broker, 'state', kept('plain')).cut();
        for (const name of ['m1', 'm2']) subscriber(broker, '$share/g/state', kept(name)).cut();
        broker.advance(3000);
        broker.connect({ will: { ...WILL, ...will } }).socket.cut();
        turn(broker, 1 + turns);
        const left = listedBy(broker);
        isUnfinished = left.length > 0;
        // The store finishes the first attempt, but the record stays as it is.
        broker.pump();
        const next = broker.crashed();
        publishLeft(next, left);
        expect(next.shards[0].io.counters.values[WILLS]).toBe(left.length);
        const got = (...names) => names.flatMap(name => next.connect(kept(name)).receive());
        expect([got('plain'), got('m1', 'm2')], `${turns} turns`).toEqual([['offline'], ['offline']]);
      }
      expect(turns).toBeGreaterThan(3);
    },
  );
});

describe('a persistent member of a shared group on another thread', () => {
  it('gets QoS 2 of a persistent publisher once, whenever the process dies', { tags: 'slow' }, () => {
    const answered = FAULT_TURNS.map(turns => {
      const broker = open();
      subscriber(broker, '$share/g/t', kept('member'));
      const publisher = broker.connect(kept('publisher'));
      publisher.sendPublish('t', 'x', { qos: 2, id: 5 });
      turn(broker, turns);
      const isAnswered = publisher.socket.packets.some(({ cmd }) => cmd === 'pubrec');
      const next = broker.crashed();
      if (!isAnswered) next.connect(kept('publisher')).publish('t', 'x', { qos: 2, id: 5, dup: true });
      expect(next.connect(kept('member')).receive(), `${turns} turns`).toEqual(['x']);
      return isAnswered;
    });
    expect(new Set(answered).size).toBe(2);
  });

  it.each([
    [4, []],
    [5, [0x97]],
  ])('is not acknowledged without a quorum, in MQTT version %i', (version, codes) => {
    const broker = open();
    const member = subscriber(broker, '$share/g/t', kept('member'));
    const publisher = broker.connect({ version });
    const acks = () => publisher.socket.packets.filter(({ cmd }) => cmd === 'puback');
    const regain = loseMajority(broker);
    publisher.sendPublish('t', 'x', { qos: 1, id: 5 });
    broker.advance(15_000);
    expect(acks().map(({ reasonCode }) => reasonCode)).toEqual(codes);
    regain();
    broker.advance(15_000);
    expect([acks().length, member.receive()]).toEqual([1, version === 4 ? ['x'] : []]);
  });
});
