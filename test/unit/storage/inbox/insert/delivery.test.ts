/** Tests the steps of a message whose tenant spans several ranges. */
import { describe, expect, it } from 'vitest';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { ANSWER, INSERT_RESULT, WAITS, WILL, writeDetach } from '../../../../../src/common/contract/inbox.js';
import {
  answerOf,
  insertTarget,
  writeInsert,
  writeInsertHead,
  writeTargets,
} from '../../../../../src/common/contract/inbox-messages.js';
import { writeMessage } from '../../../../../src/common/contract/message.js';
import { writeSpans } from '../../../../../src/common/contract/spans.js';
import { WILL_ID_MIN } from '../../../../../src/common/contract/will.js';
import { INBOX_COMMAND } from '../../../../../src/storage/inbox/format/commands.js';
import { InboxKeys } from '../../../../../src/storage/inbox/format/keys.js';
import { releaseCommand, writeStamp } from '../../../../../src/storage/inbox/format/message-commands.js';
import { notesIn, readNote } from '../../../../../src/storage/inbox/state/publisher-dedup.js';
import { keysOfChunk } from '../../../../../src/storage/inbox/state/subscriber-chunks.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { GatewayCluster } from '../../../../support/unit/storage/inbox/gateway-cluster.js';
import {
  attach,
  attachRequest,
  payloads,
  pull,
  readAttachReply,
  readInsertReply,
  released,
  subscribe,
  subscribeRequest,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreCluster } from '../../../../support/unit/storage/kv/store-cluster.js';
import { message, StoreHarness, TENANT } from '../../../../support/unit/storage/kv/store-harness.js';

const { SESSIONS } = SERVICE;
const GROUP = '$share/g/t';
const ALL = new InboxKeys().ofTenant(TENANT);
const span = (from: string, to: string, weight = 1) => ({
  ...keysOfChunk(TENANT, { from, to }, ALL),
  weight,
});
/** The ranges of a tenant that is split at `m`. Ann and Bob lie in the lower one, and Yan and Zoe in the upper one. */
const [LOWER, UPPER] = [span('', 'm'), span('m', '')];

/** A message goes to the subscribers in `spans`, or else to `member` of the group or a member drawn from `drawn`. */
function request(
  text: string,
  { source = 0, packetId = 0, will = 0, spans, member, drawn, draw = 1, answer, waits } = {},
) {
  const isShared = member !== undefined || drawn !== undefined;
  return (writer: ByteWriter) => {
    writeInsertHead(writer, TENANT, source, packetId, 'bob', !isShared, answer);
    writeMessage(writer, message('t', text, { qos: 2 }));
    const target = member === undefined ? { draw } : { clientId: member, qos: 2 };
    writeTargets(writer, isShared ? [insertTarget({ ...target, group: GROUP })] : [], will, true);
    writeSpans(writer, spans ?? []);
    if (drawn !== undefined) writeSpans(writer.text(GROUP), drawn);
    if (waits) writer.u8(WAITS);
  };
}

const ask = (store, text: string, more = {}) => store.ask(1, OP.INBOX_INSERT, request(text, more));
const send = (store, text: string, more = {}) => store.call(1, OP.INBOX_INSERT, request(text, more)).u8();
const bob = store => ({ source: attach(store, { clientId: 'bob' }).attachment, packetId: 7 });

function split(store, clientId = 'm') {
  store.split(SESSIONS, `${TENANT}/${clientId}`);
  store.pass(200);
}

function merge(store) {
  store.merge(SESSIONS);
  store.pass(1000);
}

function begin(filter = 't', store = new StoreHarness(), clients = ['ann', 'zoe']) {
  split(store);
  for (const clientId of clients) subscribe(store, attach(store, { clientId }).attachment, to(filter, 2));
  return store;
}

function queues(store, clients = ['ann', 'zoe']) {
  return clients.map(clientId => {
    pull(store, attach(store, { clientId }).attachment, 1, 100);
    return payloads(store)
      .map(text => text.split(':')[1])
      .join('');
  });
}

/** Keeps the commands for the range at index `at` in their queue until the returned function is called. */
function stall(store, at: number) {
  const { queue } = store.ranges.inbox.proposer.rangeQueues[at];
  queue.flush = () => queue.cut();
  return () => delete queue.flush;
}

/** Records the kinds of commands that each range applies. */
function watch(store): number[][] {
  return store.ranges.inbox.proposer.coprocessors.map(coprocessor => {
    const kinds: number[] = [];
    const mutate = coprocessor.mutate.bind(coprocessor);
    coprocessor.mutate = (input, ...rest) => {
      if (input.bytes[input.position] !== INBOX_COMMAND.LIMITS) kinds.push(input.bytes[input.position]);
      mutate(input, ...rest);
    };
    return kinds;
  });
}

function notes(store) {
  return store.ranges.inbox.proposer.ranges.flatMap(({ rangeId }) =>
    notesIn(rangeId, store.engine).notes.map(readNote),
  );
}

/** The node dies when Zoe's range has Bob's message, and before the mark is complete. */
function diesBeforeMark(store, more = {}) {
  const from = more.will === undefined ? bob(store) : {};
  const resume = stall(store, 1);
  ask(store, 'x', { ...from, ...more });
  store.settle();
  stall(store, 0);
  resume();
  store.pass(200);
  return store.restarted();
}

/** Proposes Bob's message `x` as a gateway of release 0.2.0 did, and marks it if both ranges have got it. */
function askWithoutNumber(store, from, spans) {
  const { attachments, proposer } = store.ranges.inbox;
  const stamp = { ...attachments.get(from.source), nowMs: store.nowMs };
  for (const { start, end } of spans) {
    const command = writeStamp(new ByteWriter().u8(INBOX_COMMAND.INSERT_PART).blob(start).blob(end), stamp);
    writeInsert(
      command.text('').text(''),
      TENANT,
      from.source,
      from.packetId,
      'bob',
      true,
      message('t', 'x', { qos: 2 }),
    );
    writeTargets(command, [], 0, false);
    proposer.submitTo(start, command.view());
  }
  const mark = writeStamp(new ByteWriter().u8(INBOX_COMMAND.MARK), stamp).u16(from.packetId).u8(1);
  if (spans.length === 2) proposer.submitTo(LOWER.start, mark.view());
  store.settle();
}

describe('a message for a split tenant', () => {
  const { INSERT, INSERT_PART, BEGIN, MARK, RELEASE_PART, RELEASED } = INBOX_COMMAND;

  it.each([
    ['QoS 1', 0, [UPPER], [[], [INSERT_PART], []]],
    ['QoS 2 for the range of its publisher', 7, [LOWER], [[INSERT, RELEASED], [], []]],
    ['QoS 2 for another range', 7, [UPPER], [[BEGIN, MARK, RELEASED], [INSERT_PART, RELEASE_PART], []]],
  ])('costs only the ranges of its spans: %s', (_, packetId, [keys], commands) => {
    const store = begin('t', new StoreHarness(), ['ann', 'nat', 'zoe']);
    split(store, 'x');
    const { source } = bob(store);
    const applied = watch(store);
    send(store, 'x', { source, packetId, spans: [keys === UPPER ? span('m', 'x') : keys] });
    if (packetId !== 0) released(store, source, packetId);
    store.pass(200);
    expect(applied).toEqual(commands);
    expect(queues(store, ['ann', 'nat', 'zoe'])).toEqual(keys === UPPER ? ['', 'x', ''] : ['x', '', '']);
  });

  it('is not overtaken by later commands of its publisher while it waits for its number', () => {
    const store = begin();
    const from = bob(store);
    ask(store, 'a', from);
    store.ask(1, OP.INBOX_SUBSCRIBE, subscribeRequest(from.source, to('t', 2)));
    ask(store, 'b', { ...from, packetId: 8, spans: [LOWER] });
    ask(store, 'c', { source: from.source });
    store.settle();
    expect(queues(store, ['ann', 'bob', 'zoe'])).toEqual(['abc', 'bc', 'ac']);
  });

  it('keeps its place if its single entry meets a split', () => {
    const store = begin('t', new StoreHarness(), ['ann', 'kim']);
    const from = { ...bob(store), spans: [LOWER] };
    stall(store, 0);
    ask(store, 'a', from);
    ask(store, 'b', { ...from, packetId: 8, spans: [span('', 'c')] });
    ask(store, 'c', { ...from, packetId: 0 });
    split(store, 'c');
    expect(queues(store, ['ann', 'kim'])).toEqual(['abc', 'ac']);
  });

  it('keeps its place if the ranges merge while it waits', () => {
    const store = begin();
    const from = bob(store);
    stall(store, 0);
    ask(store, 'a', from);
    store.merge(SESSIONS);
    for (let turns = 0; store.ranges.inbox.proposer.rangeQueues.length > 1; turns++) {
      if (turns % 10 === 9) store.tick();
      store.turn();
      if (store.starts(SESSIONS).length === 1) store.ranges.inbox.proposer.flush();
    }
    send(store, 'b', { source: from.source });
    expect(queues(store)).toEqual(['ab', 'ab']);
  });

  it('goes straight to the one range of its receivers, and reaches them once across a merge', () => {
    const store = begin();
    const applied = watch(store);
    send(store, 'a', { spans: [UPPER] });
    expect(applied).toEqual([[], [INSERT]]);
    stall(store, 1);
    ask(store, 'b', { spans: [UPPER] });
    merge(store);
    expect(queues(store, ['zoe'])).toEqual(['ab']);
  });

  it('stays ahead of later messages that wait in its line when its range splits', () => {
    const store = begin();
    stall(store, 1);
    ask(store, 'a', { spans: [UPPER] });
    store.settle();
    const resumeLower = stall(store, 0);
    ask(store, 'w', { will: WILL_ID_MIN + 1, member: 'ann' }); // It waits for its BEGIN_WILL in the lower range.
    ask(store, 'b', { spans: [UPPER] });
    split(store, 'x');
    resumeLower();
    store.pass(200);
    expect(queues(store, ['zoe'])).toEqual(['ab']);
  });

  it('fails the later messages of its connection when it times out', () => {
    const store = begin();
    const { source } = bob(store);
    stall(store, 0);
    const calls = [ask(store, 'a', { source, packetId: 7 }), ask(store, 'b', { source, spans: [UPPER] })];
    store.pass(10_200);
    expect(calls.map(call => store.reply(call).u8())).toEqual([STATUS.NO_QUORUM, STATUS.NO_QUORUM]);
    expect(send(store, 'c', { source, spans: [UPPER] })).toBe(STATUS.GONE);
    expect(store.ranges.inbox.localSessions.messages).toBe(0);
  });
});

describe('a message whose publisher has no reason codes', () => {
  /** Leaves the requests for the members of groups unanswered until the returned function is called. */
  function stallDraws(store) {
    const { reads } = store.ranges.inbox.requests.parts;
    reads.send = () => undefined;
    return () => delete reads.send;
  }

  function beginWithGroup() {
    const store = begin();
    subscribe(store, attach(store, { clientId: 'zoe' }).attachment, to(GROUP, 2));
    return store;
  }

  it('keeps its place while no member can be drawn, and lets the others behind it time out', () => {
    const store = beginWithGroup();
    const resume = stallDraws(store);
    const calls = [
      ask(store, 'a', { drawn: [UPPER], waits: true }),
      ask(store, 'x'),
      ask(store, 'b', { waits: true }),
    ];
    store.pass(25_000);
    expect(calls.map(call => store.reply(call)?.u8())).toEqual([undefined, STATUS.NO_QUORUM, undefined]);
    ask(store, 'c', { waits: true });
    resume();
    store.pass(2000);
    expect(queues(store)).toEqual(['bc', 'abc']);
  });

  it('does not follow the time-out of a message before it', () => {
    const store = beginWithGroup();
    const resume = stallDraws(store);
    const calls = [ask(store, 'x', { drawn: [UPPER] }), ask(store, 'a', { waits: true })];
    store.pass(12_000);
    resume();
    expect(calls.map(call => store.reply(call).u8())).toEqual([STATUS.NO_QUORUM, STATUS.OK]);
    expect(queues(store)).toEqual(['a', 'a']);
  });
});

describe('a QoS 2 message that times out between its chunks', () => {
  it('is not overtaken by a later message that is already on its way', () => {
    const store = new StoreHarness({ chunkSessions: 1 });
    for (const clientId of ['ann', 'zoe'])
      subscribe(store, attach(store, { clientId }).attachment, to('t', 2));
    const { source } = bob(store);
    const resume = stall(store, 0);
    const call = ask(store, 'a', { source, packetId: 7 });
    store.pass(10_500);
    resume();
    expect(store.reply(call).u8()).toBe(STATUS.NO_QUORUM);
    expect(send(store, 'b', { source, packetId: 8 })).toBe(STATUS.GONE);
    expect(queues(store)).toEqual(['', '']);
  });

  it('is not overtaken in a healthy range by a later message that has waited behind it', () => {
    const store = begin('t', new StoreHarness({ chunkSessions: 1 }));
    const { source } = bob(store);
    const spans = [span('', 'm', 2), span('m', '', 2)];
    const resume = stall(store, 0);
    ask(store, 'x', { spans });
    ask(store, 'a', { source, packetId: 7, spans });
    ask(store, 'b', { source, spans });
    store.pass(10_500);
    resume();
    expect(queues(store, ['zoe'])).toEqual(['x']);
  });
});

describe('a QoS 2 message for several ranges', () => {
  it('is not swallowed by a note whose release was lost', () => {
    const first = begin();
    send(first, 'x', bob(first));
    const store = first.restarted();
    const from = bob(store);
    expect(notes(store).length).toBeGreaterThan(0);
    released(store, from.source, 7);
    send(store, 'y', from);
    expect(queues(store)).toEqual(['xy', 'xy']);
  });

  it('is not swallowed by such a note after a merge', () => {
    const first = begin();
    const { source } = bob(first);
    send(first, 'x', { source, packetId: 7 });
    stall(first, 1);
    released(first, source, 7);
    const store = first.restarted();
    store.ranges.second = () => undefined;
    merge(store);
    expect(notes(store)).toHaveLength(1);
    send(store, 'y', bob(store));
    expect(queues(store)).toEqual(['xy', 'xy']);
  });

  it('keeps its notes while its mark is partial, and a repeat in one entry honours them', () => {
    const store = diesBeforeMark(begin());
    store.pass(3000);
    merge(store);
    send(store, 'x', bob(store));
    expect(queues(store)).toEqual(['x', 'x']);
  });

  describe.each([
    ['in two ranges', () => undefined],
    ['after a merge', merge],
    ['after a split', store => split(store, 'x')],
  ])('that is repeated %s before its mark is complete', (_, change) => {
    const answer = ANSWER.UNTAKEN;
    function repeat(store) {
      const after = diesBeforeMark(store, { answer });
      change(after);
      return readInsertReply(after.call(1, OP.INBOX_INSERT, request('x', { ...bob(after), answer })));
    }

    it('counts the sessions that have it', () => {
      expect(answerOf(repeat(begin('t', undefined, ['zoe'])))).toBe(ANSWER.TAKEN);
    });

    it('is refused if a queue was full', () => {
      const store = begin('t', new StoreHarness({ inbox: { queueMessagesMax: 1 } }), ['zoe']);
      send(store, 'f');
      subscribe(store, attach(store, { clientId: 'ann' }).attachment, to('t', 2));
      expect(repeat(store).named).toContainEqual({ clientId: '', result: INSERT_RESULT.REFUSED_BEFORE });
    });
  });

  it('keeps its note when the release of the message before it comes late', () => {
    const store = diesBeforeMark(begin());
    const from = bob(store);
    const stamp = { ...store.ranges.inbox.attachments.get(from.source), nowMs: store.nowMs };
    store.ranges.inbox.proposer.submitTo(UPPER.start, releaseCommand(stamp, 7, notes(store)[0].number - 1));
    send(store, 'x', from);
    expect(queues(store)).toEqual(['x', 'x']);
  });

  it('is marked before its connection detaches', () => {
    const store = begin();
    const from = bob(store);
    const applied = watch(store);
    ask(store, 'x', { ...from, spans: [UPPER] });
    const left = {
      attachment: from.source,
      expirySeconds: 9,
      nowMs: store.nowMs,
      will: WILL.KEEP,
      sentSeq: 0,
    };
    store.call(1, OP.INBOX_DETACH, writer => writeDetach(writer, left));
    expect(applied[0]).toEqual([INBOX_COMMAND.BEGIN, INBOX_COMMAND.MARK, INBOX_COMMAND.DETACH]);
  });

  it('loses a leftover note, whose range then refuses the parts of earlier connections', () => {
    const store = diesBeforeMark(begin());
    const earlier = bob(store);
    const resume = stall(store, 1);
    const late = ask(store, 'x', earlier);
    store.settle();
    const { queue } = store.ranges.inbox.proposer.rangeQueues[1];
    const part = queue.waiting.shift();
    queue.heldBytes -= part.commands.length;
    store.ranges.raft.memory.holders.push({ listBuffers: used => used.add(part.commands.buffer) });
    resume();
    send(store, 'x', { ...bob(store), spans: [LOWER] });
    store.pass(3000);
    expect(notes(store)).toEqual([]);
    queue.waiting.push(part);
    queue.heldBytes += part.commands.length;
    store.pass(200);
    expect([store.reply(late).u8(), ...queues(store)]).toEqual([STATUS.GONE, 'x', 'x']);
  });

  it('is refused from a connection that was replaced before its tenant was split', () => {
    const store = new StoreHarness();
    subscribe(store, attach(store, { clientId: 'zoe' }).attachment, to('t', 2));
    const { source } = bob(store);
    const { attachments } = store.ranges.inbox;
    const [earlier, get] = [attachments.get(source), attachments.get.bind(attachments)];
    // The gateway of the earlier connection has not heard of its loss.
    attachments.get = attachment => (attachment === source ? earlier : get(attachment));
    send(store, 'x', bob(store));
    split(store);
    expect(send(store, 'y', { source, spans: [UPPER] })).toBe(STATUS.GONE);
    expect(queues(store, ['zoe'])).toEqual(['x']);
  });

  it.each([
    ['half done', true],
    ['received and not released', false],
  ])('that was %s below version 7 arrives once after the upgrade and a split', (_, isHalfDone) => {
    const cluster = new StoreCluster(1, 6);
    const old = begin('t', cluster.stores[0]);
    const from = bob(old);
    askWithoutNumber(old, from, isHalfDone ? [UPPER] : [LOWER, UPPER]);
    cluster.restart(0);
    cluster.pass(2000);
    const [store] = cluster.stores;
    merge(store);
    cluster.convert();
    split(store);
    const again = bob(store);
    if (isHalfDone) send(store, 'x', again);
    released(store, again.source, 7);
    send(store, 'y', again);
    expect(queues(store)).toEqual(['xy', 'xy']);
  });

  it('is refused without a number by a range of version 7', () => {
    const store = begin();
    askWithoutNumber(store, bob(store), [UPPER]);
    expect([notes(store), queues(store)]).toEqual([[], ['', '']]);
  });
});

describe('a shared group in several ranges', () => {
  const drawn = [LOWER, UPPER];

  it.each([
    ['QoS 2 message', 0],
    ['will', WILL_ID_MIN],
  ])('gets a repeated %s through the member of the first attempt', (_, will) => {
    const first = begin(GROUP);
    const store = diesBeforeMark(first, { member: 'zoe', ...(will !== 0 && { will }) });
    send(store, 'x', { member: 'ann', ...(will === 0 ? bob(store) : { will }) });
    expect(queues(store)).toEqual(['', 'x']);
  });

  it('has its members drawn by the weight of their spans, and equal draws choose the same', () => {
    const store = begin(GROUP);
    const heavy = [LOWER, { ...UPPER, weight: 9 }];
    for (let draw = 0; draw < 100; draw++) ask(store, 'x', { drawn: heavy, draw: draw >> 1 });
    store.settle();
    const [ann, zoe] = queues(store).map(({ length }) => length);
    expect([ann + zoe, ann % 2, ann > 0, zoe > 3 * ann]).toEqual([100, 0, true, true]);
  });

  it('is served by another range if the drawn one has no member, also after a split', () => {
    const store = begin(GROUP, new StoreHarness(), ['zoe']);
    split(store, 'x');
    for (let draw = 0; draw < 8; draw++) send(store, 'x', { drawn, draw });
    expect(queues(store, ['zoe'])).toEqual(['xxxxxxxx']);
  });
});

describe('a wide message', () => {
  const CLIENTS = [...'abcdwxyz'].map(letter => `${letter}1`);
  const spans = [{ ...ALL, weight: 8 }];

  it('reaches one range in chunks and in order while another is stalled, and is marked last', () => {
    const store = begin('t', new StoreHarness({ chunkSessions: 1 }), CLIENTS);
    const from = { source: attach(store, { clientId: 'zed' }).attachment, packetId: 7 };
    const applied = watch(store);
    const resume = stall(store, 0);
    const calls = [
      ask(store, 'a', { spans }),
      ask(store, 'b', { spans }),
      ask(store, 'c', { ...from, spans }),
    ];
    store.pass(200);
    expect(queues(store, CLIENTS.slice(4, 6))).toEqual(['abc', 'abc']);
    expect(applied[1]).not.toContain(INBOX_COMMAND.MARK);
    resume();
    store.pass(200);
    expect(calls.map(call => readInsertReply(store.reply(call)).receivers)).toEqual([8, 8, 8]);
    expect(applied[0].filter(kind => kind === INBOX_COMMAND.INSERT_PART).length).toBeGreaterThan(6);
    expect(queues(store, CLIENTS)).toEqual(CLIENTS.map(() => 'abc'));
  });

  it('is not overtaken by one that comes after a split', () => {
    const store = new StoreHarness({ chunkSessions: 1 });
    for (const clientId of CLIENTS) subscribe(store, attach(store, { clientId }).attachment, to('t', 2));
    ask(store, 'a', { spans });
    store.split(SESSIONS, `${TENANT}/m`);
    while (store.ranges.inbox.proposer.rangeQueues.length === 1) store.turn();
    ask(store, 'b', { spans });
    store.pass(2000);
    expect(queues(store, CLIENTS)).toEqual(CLIENTS.map(() => 'ab'));
  });
});

describe('a gateway without replicas', () => {
  it('delivers a wide QoS 2 message, and draws the members of a group past a range without a majority', {
    tags: ['long'],
  }, () => {
    const cluster = new GatewayCluster();
    const { gateway } = cluster;
    cluster.split('m');
    cluster.until(() => cluster.leaderOf('zoe') >= 0);
    cluster.gossip();
    for (const clientId of 'acdefwxyz') cluster.connect(clientId, 't');
    for (const clientId of ['ann', 'zoe']) cluster.connect(clientId, GROUP);
    const connect = attachRequest({ clientId: 'bob', nowMs: gateway.nowMs });
    const source = readAttachReply(cluster.call(OP.INBOX_ATTACH, connect)).attachment;
    const receivers = more => readInsertReply(cluster.call(OP.INBOX_INSERT, request('x', more))).receivers;
    expect(receivers({ source, packetId: 7, spans: [{ ...ALL, weight: 8 }] })).toBe(9);
    for (const at of [0, 1, 2]) cluster.replicaOf(at, 'zoe').raft.step = () => undefined;
    cluster.pass(5000);
    const drawn = [LOWER, { ...UPPER, weight: 1000 }];
    expect(receivers({ source, packetId: 8, drawn })).toBe(1);
    expect([...gateway.ranges.raft.replicas]).toEqual([]);
  });
});
