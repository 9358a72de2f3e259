import * as fc from 'fast-check';
import { afterEach, describe, expect, it } from 'vitest';
import { STORE_LOSS } from '../../../../../src/broker/mqtt/peers/store-loss.js';
import { type AuthDecision, acceptAll } from '../../../../../src/common/plugin/plugin.js';
import { cases } from '../../../../support/seed.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

let broker: Broker;
afterEach(() => broker.close());

const DECIDERS = [
  { by: 'the mqtt threads', isInCluster: false },
  { by: 'the session directory', isInCluster: true },
];
const opener = (isInCluster: boolean) => (options: BrokerOptions) =>
  (broker = new Broker({ ...options, isInCluster }));

const SAME = { clientId: 'same', expiry: 1000, clean: false } as const;

describe.each(DECIDERS)('a second connection with a client id, decided by $by', ({ isInCluster }) => {
  const open = opener(isInCluster);

  it('ends the first, on whatever shard, and goes on with its session [MQTT-3.1.4-3]', () => {
    open({ shards: 3 });
    let previous = broker.connect(SAME);
    previous.subscribe('t', { qos: 1 });
    const publisher = broker.connect();
    for (let i = 1; i <= 6; i++) {
      const next = broker.connect({ ...SAME, shard: i % 3 });
      previous.take('disconnect', { reasonCode: 0x8e });
      expect(previous.closed).toBe(true);
      expect(next.connack.sessionPresent).toBe(true);
      publisher.publish('t', `${i}`, { qos: 1 });
      expect(next.receive()).toEqual([`${i}`]);
      previous = next;
    }
  });

  it('waits until the first has left its inbox', () => {
    open({ shards: 2 });
    const first = broker.connect(SAME);
    broker.hold(broker.storePeer);
    const second = broker.socket(1);
    second.sendConnect(SAME);
    broker.pump();
    first.take('disconnect', { reasonCode: 0x8e });
    second.expectNothing();
    broker.release(broker.storePeer);
    broker.pump();
    second.take('connack', { sessionPresent: true });
  });

  it('waits also for a first that is leaving by itself', () => {
    open({ shards: 2 });
    const first = broker.connect(SAME);
    broker.hold(broker.storePeer);
    first.cut();
    const second = broker.socket(1);
    second.sendConnect(SAME);
    broker.pump();
    second.expectNothing();
    expect(broker.claims).toBe(isInCluster ? 1 : 2);
    broker.release(broker.storePeer);
    broker.pump();
    second.take('connack', { sessionPresent: true });
  });

  it('comes behind all that the first has acknowledged, however full its ring was', () => {
    open({ shards: 2, ringBytes: 4096 });
    const first = broker.connect(SAME);
    first.subscribe('t', { qos: 1 });
    const filler = broker.connect({ version: 4 });
    filler.publish('t', 'x', { qos: 1 });
    filler.publish('fill', 'warm');
    expect(first.payloads()).toEqual(['x']);
    const others = broker.peers.filter(peer => peer !== broker.storePeer);
    const turn = () => {
      for (let i = 0; i < 50; i++) for (const peer of others) broker.turn(peer);
    };
    for (let i = 0; i < 30; i++) filler.sendPublish('fill', 'y'.repeat(400), { retain: true });
    turn();
    first.send({ cmd: 'puback', messageId: 1 });
    turn();
    first.socket.cut();
    const second = broker.socket(1);
    second.sendConnect(SAME);
    turn();
    broker.pump();
    second.take('connack', { sessionPresent: true });
    second.expectNothing();
  });

  it('with a clean start finds nothing, and the routes of the old session are gone', () => {
    open({ shards: 2 });
    const first = broker.connect(SAME);
    first.subscribe(['t', '$share/g/t'], { qos: 1 });
    const second = broker.connect({ ...SAME, clean: true, shard: 1 });
    expect(second.connack.sessionPresent).toBe(false);
    expect(broker.routesService.size).toBe(0);
    broker.connect().publish('t', 'x', { qos: 1 });
    second.expectNothing();
  });
});

describe.each(DECIDERS)(
  'a client that goes while its CONNECT is under way, decided by $by',
  ({ isInCluster }) => {
    const open = opener(isInCluster);

    const stages: [string, (run: () => void) => void][] = [
      ['before the directory answers', run => run()],
      [
        'while its inbox is attached',
        run => {
          broker.hold(broker.storePeer);
          broker.pump();
          run();
          broker.pump();
          broker.release(broker.storePeer);
        },
      ],
      [
        'while its routes are added',
        run => {
          broker.hold(broker.matchPeer);
          broker.pump();
          run();
          broker.pump();
          broker.release(broker.matchPeer);
        },
      ],
    ];
    // Without a directory, an id that nobody has is granted at once.
    for (const [name, at] of stages.slice(isInCluster ? 0 : 1)) {
      for (const clean of [false, true]) {
        it(`leaves nothing behind: ${name}, ${clean ? 'clean start' : 'resumed'}`, () => {
          open({ shards: 2 });
          const first = broker.connect(SAME);
          first.subscribe(['t', '$share/g/t'], { qos: 1 });
          first.cut();
          const quitter = broker.socket(1);
          quitter.sendConnect({ ...SAME, clean });
          at(() => quitter.socket.cut());
          broker.pump();
          expect(broker.claims).toBe(0);
          expect(broker.attached).toBe(0);
          expect(broker.routesService.size).toBe(0);
          const isOver = clean && name !== 'before the directory answers';
          broker.connect().publish('t', 'x', { qos: 1 });
          const again = broker.connect(SAME);
          expect(again.receive()).toEqual(isOver ? [] : ['x', 'x']);
        });
      }
    }

    it('is refused if it loses its store while its routes are added', () => {
      open({ shards: 2 });
      const first = broker.connect(SAME);
      first.subscribe('$share/g/t', { qos: 1 });
      first.cut();
      broker.hold(broker.matchPeer);
      const returning = broker.socket(0);
      returning.sendConnect(SAME);
      broker.pump();
      // The store has the confirmation of its filters, and the shard then waits for that of its routes.
      const [{ links, sessions }] = broker.shards;
      broker.hold(links.shards[0]);
      broker.release(broker.matchPeer);
      broker.pump();
      broker.hold(broker.matchPeer);
      broker.release(links.shards[0]);
      broker.pump();
      returning.expectNothing();
      sessions.inboxQueues.disconnectWhere(() => true, STORE_LOSS.DETACHED);
      broker.release(broker.matchPeer);
      broker.pump();
      returning.take('connack', { reasonCode: 0x89 });
    });

    it.each([
      ['its inbox is being attached', broker => broker.storePeer],
      ['its routes are being added', broker => broker.matchPeer],
    ] as [string, (broker: Broker) => number][])(
      'keeps its client id until what was under way is undone: %s',
      (_what, peerOf) => {
        open({ shards: 2 });
        const first = broker.connect(SAME);
        first.subscribe(['t', 'u'], { qos: 1 });
        first.cut();
        expect(broker.claims).toBe(0);
        const peer = peerOf(broker);
        broker.hold(peer);
        const quitter = broker.socket(0);
        quitter.sendConnect(SAME);
        broker.pump();
        quitter.expectNothing();
        broker.hold(broker.storePeer);
        quitter.cut();
        expect(broker.claims, 'the client id is not let go').toBe(1);
        const next = broker.socket(1);
        next.sendConnect(SAME);
        broker.pump();
        next.expectNothing();
        expect(broker.attached, 'sessions attached').toBeLessThanOrEqual(1);
        broker.release(broker.storePeer);
        broker.release(peer);
        broker.pump();
        next.take('connack', { sessionPresent: true });
        expect(broker.claims).toBe(1);
        broker.connect().publish('t', 'x', { qos: 1 });
        expect(next.receive()).toEqual(['x']);
      },
    );

    it('keeps its client id until its inbox is detached for good', () => {
      open({ shards: 2 });
      broker.connect(SAME).cut();
      const { storePeer } = broker;
      broker.hold(storePeer);
      const quitter = broker.socket(0);
      quitter.sendConnect(SAME);
      broker.pump();
      quitter.cut();
      broker.release(storePeer);
      for (let turns = 0; turns < 5; turns++) broker.turn(storePeer); // the ATTACH is answered, so DETACH follows
      broker.hold(storePeer);
      broker.pump();
      expect(broker.claims, 'the client id is not let go').toBe(1);
      broker.release(storePeer);
      broker.pump();
      expect(broker.claims).toBe(0);
    });

    it('takes no client id when it goes during its authentication', async () => {
      let answer: (decision: AuthDecision) => void = () => {};
      const authenticate = () => new Promise<AuthDecision>(resolve => (answer = resolve));
      open({ shards: 2, authenticator: { ...acceptAll, authenticate } });
      const owner = broker.socket(1);
      owner.sendConnect(SAME);
      broker.pump();
      answer({ kind: 'accept', tenant: 'default', user: '' });
      await broker.settle();
      owner.take('connack', { sessionPresent: false });
      const quitter = broker.socket(0);
      quitter.sendConnect(SAME);
      broker.pump();
      quitter.cut();
      answer({ kind: 'accept', tenant: 'default', user: '' });
      await broker.settle();
      owner.expectNothing();
      expect(owner.closed, 'who has the client id keeps it').toBe(false);
      expect(broker.claims).toBe(1);
    });

    it('ends no session when it goes while it waits for an older connection', () => {
      open({ shards: 2 });
      broker.connect(SAME);
      const quitter = broker.socket(1);
      quitter.sendConnect({ ...SAME, clean: true });
      quitter.socket.cut();
      broker.pump();
      expect(broker.claims).toBe(0);
      expect(broker.connect(SAME).connack.sessionPresent).toBe(true);
    });

    it('is overtaken in order', () => {
      open({ shards: 2 });
      broker.hold(broker.storePeer);
      const sockets = [0, 1, 0, 1].map(shard => broker.socket(shard));
      for (const socket of sockets) {
        socket.sendConnect(SAME);
        broker.pump();
      }
      broker.release(broker.storePeer);
      broker.pump();
      expect(sockets.map(({ closed }) => closed)).toEqual([true, true, true, false]);
      sockets[3]!.take('connack');
    });
  },
);

describe.each(DECIDERS)('one session, decided by $by', ({ isInCluster }) => {
  const open = opener(isInCluster);

  it('has one connection at most, and loses nothing, under any schedule of threads (property)', async () => {
    const step = fc.record({
      act: fc.constantFrom('connect', 'connect', 'cut', 'publish', 'publish', 'read'),
      at: fc.nat(5),
      turns: fc.array(fc.nat(5), { maxLength: 25 }),
    });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 30 }), steps => {
        open({ shards: 3, pollFramesMax: 1 });
        const first = broker.connect(SAME);
        first.subscribe('t', { qos: 2 });
        const publisher = broker.connect();
        const sockets: TestClient[] = [first];
        const received: string[] = [];
        /** Ids of messages received and not released: a repetition of one of them is no message. */
        const seen = new Set<number>();
        const read = (client: TestClient) => {
          for (const { cmd, messageId, payload } of client.socket.packets.splice(0)) {
            if (cmd === 'publish' && !seen.has(messageId)) received.push(String(payload));
            if (cmd === 'publish') seen.add(messageId);
            if (cmd === 'publish' && !client.closed) client.send({ cmd: 'pubrec', messageId });
            if (cmd === 'pubrel') seen.delete(messageId);
            if (cmd === 'pubrel' && !client.closed) client.send({ cmd: 'pubcomp', messageId });
          }
        };
        let sent = 0;
        for (const { act, at, turns } of steps) {
          if (act === 'connect') {
            const socket = broker.socket(at % 3);
            socket.sendConnect(SAME);
            sockets.push(socket);
          } else if (act === 'cut') sockets[at % sockets.length]!.socket.cut();
          else if (act === 'publish') publisher.sendPublish('t', `${++sent}`, { qos: 2 });
          else for (const socket of sockets) read(socket);
          for (const pick of turns) {
            broker.turn(broker.peers[pick % broker.peers.length]!);
            const key = { tenant: 'default', clientId: 'same' };
            expect(broker.shards.filter(({ sessions }) => sessions.get(key)).length).toBeLessThanOrEqual(1);
          }
        }
        broker.pump();
        for (const socket of sockets) read(socket);
        const last = broker.connect(SAME);
        for (let i = 0; i < 3 * sent + 3; i++) {
          read(last);
          broker.pump();
        }
        expect(received).toEqual(Array.from({ length: sent }, (_, i) => `${i + 1}`));
        for (const { cmd, messageId } of publisher.socket.packets.splice(0))
          if (cmd === 'pubrec') publisher.send({ cmd: 'pubrel', messageId });
        broker.pump();
        broker.close();
      }),
      { numRuns: cases(24) },
    );
  });
});
