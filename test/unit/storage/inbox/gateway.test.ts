import { describe, expect, it } from 'vitest';
import { ByteReader } from '../../../../src/common/base/bytes.js';
import { DISK_FULL, OP, STATUS } from '../../../../src/common/contract/contract.js';
import { WAITS, writeDetach } from '../../../../src/common/contract/inbox.js';
import { writeInsert } from '../../../../src/common/contract/inbox-messages.js';
import { readLost } from '../../../../src/common/contract/inbox-push.js';
import { Source } from '../../../../src/storage/inbox/push/pull-server.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { wholeService } from '../../../../src/storage/kv/kv.js';
import { GATEWAY_MESSAGE } from '../../../../src/storage/kv/propose/gateway-wire.js';
import { OUTCOME } from '../../../../src/storage/kv/replicated/commands.js';
import {
  GATEWAY,
  GatewayCluster,
  holds,
  keyOfClient,
} from '../../../support/unit/storage/inbox/gateway-cluster.js';
import {
  acked,
  attachRequest,
  insertRequest,
  payloads,
  pull,
  readAttachReply,
  readInsertReply,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message, TENANT } from '../../../support/unit/storage/kv/store-harness.js';

/** Loses the frames to the gateway that hold a message of this kind, and returns them. */
function intercept(cluster, kind) {
  const lost = [];
  cluster.passes = (from, to, frame) => to !== GATEWAY || !holds(frame, kind) || !lost.push({ from, frame });
  return lost;
}

const toOne = (clientId, payload) => insertRequest(message('t', payload), { targets: [{ clientId }] });
const heal = cluster => (cluster.passes = () => true);
const numbered = count => Array.from({ length: count }, (_, at) => `${at + 1}:m${at + 1}`);

describe('a gateway without a replica', () => {
  it('refuses the messages for a range while one of its voters has a full disk', { tags: 'long' }, () => {
    const cluster = new GatewayCluster(2);
    cluster.connect('ann', 't');
    cluster.connect('zoe', 't');
    cluster.split('m');
    cluster.move('zoe', [0, 1, 4]);
    const requests = [toOne('ann', 'm'), toOne('zoe', 'm'), insertRequest(message('t', 'm'))];
    const answers = () => {
      cluster.gossip();
      return requests.map(request => {
        const reply = cluster.call(OP.INBOX_INSERT, request);
        const status = reply.u8();
        return status === STATUS.OK ? status : [status, reply.u8()];
      });
    };
    const refused = [STATUS.UNAVAILABLE, DISK_FULL];
    cluster.full.add(4);
    expect(answers()).toEqual([STATUS.OK, refused, refused]);
    cluster.full.clear();
    expect(answers()).toEqual([STATUS.OK, STATUS.OK, STATUS.OK]);
    // A full store that is lost blocks nothing.
    cluster.full.add(4);
    cluster.cutOff.add(4);
    expect(answers()).toEqual([STATUS.OK, STATUS.OK, STATUS.OK]);
  });

  it('gets the output of an entry from the next leader when the first one dies before its answer arrives', () => {
    const cluster = new GatewayCluster();
    cluster.connect('ann', 't');
    cluster.connect('bob', 't');
    intercept(cluster, GATEWAY_MESSAGE.OUTCOME);
    const call = cluster.publish('t', 'm1');
    cluster.settle();
    cluster.cutOff.add(cluster.leaderOf('ann'));
    heal(cluster);
    expect(readInsertReply(cluster.reply(call))).toMatchObject({ status: STATUS.OK, receivers: 2 });
    cluster.reply(cluster.publish('t', 'm2'));
    cluster.pass(500);
    expect(payloads(cluster.gateway).sort()).toEqual(['1:m1', '1:m1', '2:m2', '2:m2']);
  });

  it('asks again for an outcome that a later one has overtaken, and replies in order', () => {
    const cluster = new GatewayCluster();
    cluster.connect('ann', 't');
    intercept(cluster, GATEWAY_MESSAGE.OUTCOME);
    const first = cluster.publish('t', 'm1');
    cluster.settle();
    heal(cluster);
    const second = cluster.publish('t', 'm2');
    cluster.pass(300);
    const replies = cluster.gateway.take(OP.REPLY).map(({ callId, body }) => [callId, body[0]]);
    expect(replies).toEqual([first, second].map(callId => [callId, STATUS.OK]));
  });

  it('asks the halves of a range for the outcomes of its entries, and proposes only the others again', () => {
    const cluster = new GatewayCluster();
    cluster.connect('ann', 't');
    cluster.connect('zoe', 't');
    intercept(cluster, GATEWAY_MESSAGE.OUTCOME);
    const applied = cluster.publish('t', 'm1');
    cluster.settle();
    cluster.split('m');
    const refused = cluster.publish('t', 'm2');
    cluster.gossip();
    const late = cluster.publish('t', 'm3');
    cluster.pass(300);
    heal(cluster);
    for (const call of [applied, refused, late])
      expect(readInsertReply(cluster.reply(call))).toMatchObject({ status: STATUS.OK, receivers: 2 });
    cluster.pass(2000);
    expect(payloads(cluster.gateway).sort()).toEqual(numbered(3).flatMap(one => [one, one]));
  });

  it('waits for the outcomes of both halves of a merge', () => {
    const cluster = new GatewayCluster();
    cluster.split('m');
    cluster.gossip();
    cluster.connect('zoe', 't');
    intercept(cluster, GATEWAY_MESSAGE.OUTCOME);
    const call = cluster.gateway.ask(1, OP.INBOX_INSERT, toOne('zoe', 'm1'));
    cluster.settle();
    cluster.stores[cluster.leaderOf('zoe')].merge(SERVICE.SESSIONS);
    cluster.until(() => cluster.stores[0].starts(SERVICE.SESSIONS).length === 1);
    cluster.gossip();
    heal(cluster);
    expect(cluster.reply(call).u8()).toBe(STATUS.OK);
    cluster.pass(2000);
    expect(payloads(cluster.gateway)).toEqual(['1:m1']);
  });

  it('queues a message once if its two ranges merge before they get it', () => {
    const cluster = new GatewayCluster();
    cluster.split('m');
    cluster.gossip();
    cluster.connect('ann', 't');
    cluster.connect('zoe', 't');
    cluster.passes = (_from, _to, frame) => !holds(frame, GATEWAY_MESSAGE.PROPOSE);
    const call = cluster.publish('t', 'm1');
    cluster.settle();
    cluster.stores[cluster.leaderOf('zoe')].merge(SERVICE.SESSIONS);
    cluster.until(() => cluster.stores[0].starts(SERVICE.SESSIONS).length === 1);
    cluster.gossip();
    heal(cluster);
    expect(readInsertReply(cluster.reply(call))).toMatchObject({ status: STATUS.OK, receivers: 2 });
    cluster.pass(2000);
    expect(payloads(cluster.gateway)).toEqual(['1:m1', '1:m1']);
  });

  it('gets no final refusal from a replica that has yet to inherit the keys', () => {
    const cluster = new GatewayCluster();
    cluster.split('m');
    const { id: range, epoch, boundary } = cluster.replicaOf(0, 'ann').descriptor;
    const { server, bySession } = cluster.gateway.ranges.inbox.proposer;
    const outcomes = [];
    bySession.set(5, { outcome: (_, outcome) => outcomes.push(outcome) });
    const entry = { session: 5, sequence: 1, lowest: 1, commands: new Uint8Array() };
    for (const rangeEpoch of [epoch + 1, epoch])
      server.send(cluster.stores[0].ranges.raft.id, { range, rangeEpoch, epoch: epoch - 1, boundary }, entry);
    cluster.settle();
    expect(outcomes).toEqual([OUTCOME.NOT_LEADER, OUTCOME.WRONG_RANGE]);
  });

  it('pulls again after a lost push, and drops the pushes of its earlier pulls', () => {
    const cluster = new GatewayCluster();
    const { gateway } = cluster;
    const deliver = ({ from, frame }) => gateway.ranges.raft.step(cluster.stores[from].ranges.raft.id, frame);
    /** Loses one push and lets the next one through. Returns the first push of the pull that follows. */
    const loseOne = (...texts) => {
      for (const [at, text] of texts.entries()) {
        if (at === 0) intercept(cluster, GATEWAY_MESSAGE.PUSH);
        cluster.publish('t', text);
        cluster.settle();
        heal(cluster);
      }
      const held = intercept(cluster, GATEWAY_MESSAGE.PUSH);
      cluster.until(() => held.length > 0);
      heal(cluster);
      return held[0];
    };
    cluster.connect('ann', 't');
    const earlier = loseOne('m1', 'm2');
    expect(payloads(gateway)).toEqual([]);
    deliver(earlier);
    const later = loseOne('m3', 'm4');
    for (const push of [earlier, later, later]) deliver(push);
    cluster.pass(2000);
    expect(payloads(gateway)).toEqual(numbered(4));
  });

  it('is not told by a replica that is behind that its connection is lost', () => {
    const cluster = new GatewayCluster();
    const follower = (cluster.leaderOf('ann') + 1) % 3;
    const store = cluster.stores[follower];
    cluster.cutOff.add(follower);
    const attachment = cluster.connect('ann', 't', 1);
    cluster.reply(cluster.publish('t', 'm1'));
    store.ranges.inbox.pullServer.serve(new Source(cluster.replicaOf(follower, 'ann')), 1, {
      attachment,
      cursor: 1,
      credit: 1,
    });
    cluster.pass(300);
    cluster.cutOff.clear();
    cluster.pass(3000);
    expect(payloads(store)).toEqual(['1:m1']);
  });

  it('keeps cursor and credit while it gains a replica and loses it again', () => {
    const cluster = new GatewayCluster();
    const attachment = cluster.connect('ann', 't', 3);
    const publish = text => cluster.reply(cluster.publish('t', text));
    publish('m1');
    cluster.move('ann', [0, 1, GATEWAY]);
    cluster.gossip();
    publish('m2');
    acked(cluster.gateway, attachment, 1);
    cluster.move('ann', [0, 1, 2]);
    cluster.gossip();
    for (const text of ['m3', 'm4']) publish(text);
    cluster.pass(500);
    expect(payloads(cluster.gateway)).toEqual(numbered(3));
    pull(cluster.gateway, attachment, 0, 1);
    cluster.settle();
    expect(payloads(cluster.gateway)).toEqual(['4:m4']);
  });

  it('learns after a change of leader that a connection has lost its session', () => {
    const cluster = new GatewayCluster();
    const attachment = cluster.connect('ann', 't');
    const leader = cluster.leaderOf('ann');
    intercept(cluster, GATEWAY_MESSAGE.PUSH);
    cluster.stores[leader].ask(
      1,
      OP.INBOX_ATTACH,
      attachRequest({ clientId: 'ann', nowMs: cluster.gateway.nowMs }),
    );
    cluster.settle();
    cluster.cutOff.add(leader);
    heal(cluster);
    cluster.until(() => cluster.gateway.sent.some(({ op }) => op === OP.INBOX_MESSAGES));
    const [{ body }] = cluster.gateway.take(OP.INBOX_MESSAGES);
    expect(readLost(new ByteReader(body))).toBe(attachment);
  });

  it('does not let a clean start that was held up end the session that its client has begun elsewhere', () => {
    const cluster = new GatewayCluster();
    const cleanStartAt = store =>
      store.ask(1, OP.INBOX_ATTACH, attachRequest({ clientId: 'ann', cleanStart: true, nowMs: store.nowMs }));
    cluster.cutOff.add(GATEWAY);
    const abandoned = cleanStartAt(cluster.gateway);
    cluster.pass(2000);
    const other = cluster.stores[0];
    const call = cleanStartAt(other);
    cluster.pass(500);
    const { attachment } = readAttachReply(other.reply(call));
    cluster.cutOff.clear();
    const { status } = readAttachReply(cluster.reply(abandoned));
    cluster.pass(500);
    expect([...other.ranges.inbox.localSessions.attached.keys()]).toEqual([attachment]);
    expect(status).toBe(STATUS.GONE);
  });

  it.each([
    ['refuses a late clean start although it knows of the newer attachment', 0, -2000, STATUS.GONE],
    ['accepts a client whose last attachment lies in the future', 3_600_000, 0, STATUS.OK],
  ])('%s', (_, firstMs, secondMs, status) => {
    const cluster = new GatewayCluster();
    const attach = (offsetMs: number) => {
      const request = { clientId: 'ann', cleanStart: true, nowMs: cluster.gateway.nowMs + offsetMs };
      return readAttachReply(cluster.call(OP.INBOX_ATTACH, attachRequest(request))).status;
    };
    expect([attach(firstMs), attach(secondMs)]).toEqual([STATUS.OK, status]);
  });

  it('ends at the heal the sessions that a clean start could not reach, unless their clients have resumed them', () => {
    const cluster = new GatewayCluster();
    const { gateway, stores } = cluster;
    const resume = (clientId: string) => {
      const call = stores[0].ask(1, OP.INBOX_ATTACH, attachRequest({ clientId, nowMs: gateway.nowMs }));
      cluster.pass(1000);
      return readAttachReply(stores[0].reply(call)).sessionPresent;
    };
    cluster.cutOff.add(GATEWAY);
    for (const clientId of ['ann', 'bob']) {
      resume(clientId);
      const clean = attachRequest({ clientId, cleanStart: true, expirySeconds: 0, nowMs: gateway.nowMs });
      expect(readAttachReply(cluster.call(OP.INBOX_ATTACH, clean)).status).toBe(STATUS.OK);
    }
    resume('bob');
    cluster.cutOff.clear();
    cluster.pass(3000);
    expect([resume('ann'), resume('bob')]).toEqual([false, true]);
  });

  it('accepts a connection that was held up while an older one attached', () => {
    const cluster = new GatewayCluster();
    const { gateway, stores } = cluster;
    cluster.cutOff.add(GATEWAY);
    const newer = gateway.ask(1, OP.INBOX_ATTACH, attachRequest({ clientId: 'ann', nowMs: gateway.nowMs }));
    stores[0].ask(1, OP.INBOX_ATTACH, attachRequest({ clientId: 'ann', nowMs: gateway.nowMs - 900 }));
    cluster.pass(2000);
    cluster.cutOff.clear();
    expect(readAttachReply(cluster.reply(newer))).toMatchObject({ status: STATUS.OK, sessionPresent: true });
  });

  it('takes no more than a window of messages while its thread reads none', { tags: 'long' }, () => {
    const cluster = new GatewayCluster();
    for (let at = 0; at < 8; at++) cluster.connect(`c${at}`, `t${at}`);
    cluster.gateway.congestedPeers.add(1);
    for (let at = 0; at < 80; at++) cluster.reply(cluster.publish(`t${at % 8}`, 'x'.repeat(50_000)));
    cluster.pass(1000);
    const first = payloads(cluster.gateway).length;
    expect(first).toBeLessThan(40);
    cluster.gateway.congestedPeers.clear();
    cluster.settle();
    expect(first + payloads(cluster.gateway).length).toBe(80);
  });

  it('gathers commands while two entries are on their way', () => {
    const cluster = new GatewayCluster();
    cluster.connect('ann', 't');
    const { raft } = cluster.replicaOf(cluster.leaderOf('ann'), 'ann');
    const before = raft.lastIndex;
    for (let at = 1; at <= 100; at++) {
      cluster.publish('t', `m${at}`);
      cluster.gateway.turn();
    }
    cluster.settle();
    expect(raft.lastIndex - before).toBe(3);
    expect(payloads(cluster.gateway)).toEqual(numbered(100));
  });

  it('detaches the sessions of its previous incarnation', () => {
    const cluster = new GatewayCluster();
    cluster.connect('ann', 't');
    cluster.restart(GATEWAY);
    cluster.pass(300);
    expect(cluster.stores[0].ranges.inbox.localSessions.attached.size).toBe(0);
  });

  it.each(['READ_RESPONSE', 'OUTCOME'])(
    'may not retire after a restart while it lacks the %s of a range',
    kind => {
      const cluster = new GatewayCluster();
      cluster.connect('ann', 't');
      intercept(cluster, GATEWAY_MESSAGE[kind]);
      cluster.restart(GATEWAY);
      const { inbox } = cluster.gateway.ranges;
      expect(inbox.hasDetachedEarlier).toBe(false);
      cluster.pass(500);
      expect(inbox.hasDetachedEarlier).toBe(false);
      heal(cluster);
      cluster.until(() => inbox.hasDetachedEarlier);
      expect(cluster.stores[0].ranges.inbox.localSessions.attached.size).toBe(0);
    },
  );

  it('reads every key once from ranges that it does not know yet', () => {
    const cluster = new GatewayCluster();
    for (const { ranges } of cluster.stores)
      ranges.reads.serve(99, ({ replica, respond: answer }) => answer(Uint8Array.of(+replica.isLeader)));
    cluster.split('m');
    const all = wholeService(SERVICE.SESSIONS);
    const answers = [];
    let missing;
    cluster.gateway.ranges.reads.requestEach(
      { kind: 99, span: all, atLeader: true },
      ({ span, body }) => answers.push([...span.start], [...span.end], body[0]),
      left => (missing = left),
    );
    cluster.until(() => missing !== undefined);
    const middle = [...keyOfClient('m')];
    expect([missing, answers]).toEqual([[], [[...all.start], middle, 1, middle, [...all.end], 1]]);
  });
});

describe('a range without a majority', { tags: 'long' }, () => {
  /** The first range, with Ann's session, has one store left. Zoe's range is well. */
  function begin() {
    const cluster = new GatewayCluster(3);
    cluster.split('m');
    cluster.move('zoe', [2, 4, 5]);
    cluster.gossip();
    cluster.pass(200);
    cluster.connect('ann', 't');
    cluster.connect('zoe', 't');
    cluster.cutOff.add(0).add(1);
    cluster.gossip();
    cluster.pass(3000);
    return cluster;
  }

  it('stops only its own sessions', () => {
    const cluster = begin();
    const { gateway } = cluster;
    const waiting = gateway.ask(1, OP.INBOX_INSERT, toOne('ann', 'waits'));
    const startMs = gateway.nowMs;
    expect(cluster.connect('yan', 'u')).toBeGreaterThan(0);
    expect(cluster.call(OP.INBOX_INSERT, toOne('zoe', 'passes')).u8()).toBe(STATUS.OK);
    expect([gateway.nowMs - startMs, payloads(gateway), gateway.ranges.inbox.proposer.isLed]).toEqual([
      0,
      ['1:passes'],
      true,
    ]);
    expect(cluster.reply(waiting).u8()).toBe(STATUS.NO_QUORUM);
    cluster.cutOff.clear();
    cluster.gossip();
    expect(cluster.call(OP.INBOX_INSERT, toOne('ann', 'again')).u8()).toBe(STATUS.OK);
    cluster.pass(1500);
    expect(payloads(gateway)).toEqual(['1:again']);
  });

  /** A message for both ranges, from a publisher that gets no reason code. */
  const patient =
    (payload, source = 0) =>
    writer => {
      writeInsert(writer, TENANT, source, 0, 'bob', true, message('t', payload));
      writer.u8(WAITS);
    };

  it('keeps its part of a message queued if the publisher gets no reason code', () => {
    const cluster = begin();
    const { gateway } = cluster;
    const call = gateway.ask(1, OP.INBOX_INSERT, patient('waits'));
    expect(cluster.reply(cluster.publish('t', 'refused')).u8()).toBe(STATUS.NO_QUORUM);
    expect([gateway.reply(call), payloads(gateway)]).toEqual([undefined, ['1:waits', '2:refused']]);
    cluster.cutOff.clear();
    cluster.gossip();
    expect(readInsertReply(cluster.reply(call))).toMatchObject({ status: STATUS.OK, receivers: 2 });
    cluster.pass(1500);
    expect(payloads(gateway)).toEqual(['1:waits']);
  });

  it('gives up such a part once the connection of a persistent publisher has ended', () => {
    const cluster = begin();
    const source = cluster.connect('yan', 'u');
    const call = cluster.gateway.ask(1, OP.INBOX_INSERT, patient('waits', source));
    cluster.pass(11_000);
    expect(cluster.gateway.reply(call)).toBeUndefined();
    pull(cluster.gateway, source, 0, 0);
    expect(cluster.reply(call).u8()).toBe(STATUS.NO_QUORUM);
  });

  it('does not keep the other ranges from expiring their sessions', () => {
    const cluster = begin();
    const { nowMs } = cluster.gateway;
    const { attachment } = readAttachReply(
      cluster.call(OP.INBOX_ATTACH, attachRequest({ clientId: 'yan', nowMs })),
    );
    cluster.call(OP.INBOX_DETACH, writer =>
      writeDetach(writer, { attachment, expirySeconds: 1, nowMs, will: 0, sentSeq: 0 }),
    );
    cluster.stores[2].ranges.raft.transfer(
      cluster.replicaOf(2, 'yan').rangeId,
      cluster.stores[4].ranges.raft.id,
    );
    const { localSessions } = cluster.stores[4].ranges.inbox;
    expect(localSessions.count).toBe(2);
    cluster.pass(3000);
    expect(localSessions.count).toBe(1);
  });

  it('lets a clean start in unless its last replica knows a session', () => {
    const cluster = begin();
    const clean = clientId => attachRequest({ clientId, cleanStart: true, expirySeconds: 0 });
    expect(readAttachReply(cluster.call(OP.INBOX_ATTACH, clean('bob')))).toMatchObject({
      status: STATUS.OK,
      attachment: 0,
    });
    expect(cluster.call(OP.INBOX_ATTACH, clean('ann')).u8()).toBe(STATUS.NO_QUORUM);
    cluster.cutOff.add(2);
    expect(cluster.call(OP.INBOX_ATTACH, clean('ann')).u8()).toBe(STATUS.OK);
  });

  it('holds only half of the memory, and then has its messages refused before any part is queued', () => {
    const cluster = begin();
    const { gateway } = cluster;
    const large = 'x'.repeat(4 << 20);
    for (let at = 0; at < 9; at++) gateway.ask(1, OP.INBOX_INSERT, toOne('ann', large));
    cluster.pass(1200);
    const startMs = gateway.nowMs;
    expect(cluster.reply(cluster.publish('t', 'for both')).u8()).toBe(STATUS.NO_QUORUM);
    expect(cluster.call(OP.INBOX_INSERT, patient('for both')).u8()).toBe(STATUS.UNAVAILABLE);
    expect(cluster.call(OP.INBOX_INSERT, toOne('zoe', 'passes')).u8()).toBe(STATUS.OK);
    expect([gateway.nowMs - startMs, payloads(gateway), gateway.ranges.isBehind]).toEqual([
      0,
      ['1:passes'],
      false,
    ]);
  });
});

describe('a gateway with a replica', () => {
  it.each([
    ['the log', 0],
    ['a snapshot', 2],
  ])('tells a client that only listens of a detachment that it learns from %s', (_source, writes) => {
    const cluster = new GatewayCluster();
    cluster.move('ann', [0, 1, 2, GATEWAY]);
    cluster.gossip();
    const attachment = cluster.connect('ann', 't');
    // The leader keeps its log until the transfer of the gateway's first snapshot has ended.
    cluster.until(() => cluster.replicaOf(cluster.leaderOf('ann'), 'ann').snapshotsInFlight.size === 0);
    const { state } = cluster.replicaOf(GATEWAY, 'ann');
    cluster.cutOff.add(GATEWAY);
    cluster.gossip();
    const other = cluster.stores[cluster.leaderOf('ann')];
    cluster.until(() => other.ranges.inbox.localSessions.attached.size === 0);
    for (let left = writes; left > 0; left--) {
      other.ask(1, OP.INBOX_INSERT, toOne('ann', 'x'.repeat(3000)));
      cluster.pass(100);
    }
    cluster.cutOff.clear();
    cluster.gossip();
    cluster.pass(3000);
    expect(cluster.replicaOf(GATEWAY, 'ann').state !== state, 'a snapshot was installed').toBe(writes > 0);
    const pushes = cluster.gateway.take(OP.INBOX_MESSAGES);
    expect(pushes.map(({ body }) => readLost(new ByteReader(body)))).toEqual([attachment]);
  });
});
