/** Plays the life of sessions and retained messages on a store, through a gateway that has no replica. */

import { expect } from 'vitest';
import { ByteReader, ByteWriter, NO_BYTES } from '../../src/common/base/bytes.js';
import { ownLimits } from '../../src/common/base/queue-limits.js';
import { OP } from '../../src/common/contract/contract.js';
import { DELAYED_ADDRESS, writeDelayedId, writeEnvelope } from '../../src/common/contract/delayed.js';
import { writeConnectionStamp } from '../../src/common/contract/fence.js';
import {
  ANSWER,
  type Answer,
  type AttachRequest,
  queueFlagsOf,
  readAttached,
  WAITS,
  WILL,
  writeAttach,
  writeAttachment,
  writeDetach,
  writeOwnerRequest,
  writePass,
  writeQueueLimits,
  writeSetLimits,
  writeWill,
} from '../../src/common/contract/inbox.js';
import {
  BATCH_MESSAGES_MAX,
  BATCH_QOS,
  beginBatch,
  endBatch,
  type InsertTarget,
  insertTarget,
  SEVERAL_PUBLISHERS,
  SEVERAL_SOURCES,
  writeInsert,
  writeInsertHead,
  writeReleased,
  writeSeqList,
  writeSeqs,
  writeTargets,
} from '../../src/common/contract/inbox-messages.js';
import { writePull } from '../../src/common/contract/inbox-push.js';
import { type Message, writeMessage } from '../../src/common/contract/message.js';
import { LOCAL, overriding, ownerOf, withList } from '../../src/common/contract/owner.js';
import { PHASE } from '../../src/common/contract/placement.js';
import { QOS0_MODE, writeQos0Change } from '../../src/common/contract/qos0.js';
import { writeTargetPart } from '../../src/common/contract/queue-entry.js';
import { REPAIR, writeRepair } from '../../src/common/contract/queue-repair.js';
import {
  aliveMsWithoutDevice,
  plainFence,
  type RetainFence,
  SET_BY,
  writeDeparture,
  writeLookup,
  writeRetain,
} from '../../src/common/contract/retain.js';
import { ABANDONED_MS } from '../../src/common/contract/shortages.js';
import { writeInsertSpans, writeSpans } from '../../src/common/contract/spans.js';
import {
  RECORD as EXPORTED,
  encodeStateRequest,
  type Leaving,
  RecordReader,
  readStatePage,
  STATE,
  STATE_REQUEST,
  type StateRequest,
  writeRecord,
} from '../../src/common/contract/state.js';
import { writeLeftWill } from '../../src/common/contract/stop.js';
import {
  OPTION,
  writeCursors,
  writeFilters,
  writeSubscriptions,
} from '../../src/common/contract/subscription.js';
import { WILL_ID_MIN } from '../../src/common/contract/will.js';
import { INBOX_COMMAND } from '../../src/storage/inbox/format/commands.js';
import { writeQueueExport } from '../../src/storage/inbox/format/import-commands.js';
import { InboxKeys } from '../../src/storage/inbox/format/keys.js';
import { releaseCommand } from '../../src/storage/inbox/format/message-commands.js';
import {
  evictCommand,
  expireMessagesCommand,
  grantCommand,
  limitsCommand,
  WHOLE_BUDGET,
} from '../../src/storage/inbox/format/queue-commands.js';
import { READ } from '../../src/storage/inbox/format/read-kinds.js';
import { aliveCommand, detachStoreCommand } from '../../src/storage/inbox/format/session-commands.js';
import { PINNED_SECONDS } from '../../src/storage/inbox/state/body-pins.js';
import { COLLECT_MAX } from '../../src/storage/inbox/state/garbage.js';
import { SERVICE } from '../../src/storage/kv/keys.js';
import { wholeService } from '../../src/storage/kv/kv.js';
import { GATEWAY_MESSAGE } from '../../src/storage/kv/propose/gateway-wire.js';
import { raiseCommand, splitCommand } from '../../src/storage/kv/replicated/commands.js';
import { ITEM } from '../../src/storage/kv/replicated/frames.js';
import { RECORD } from '../../src/storage/kv/replicated/records.js';
import { RETAIN_COMMAND } from '../../src/storage/retain/commands.js';
import { TransferHandler } from '../../src/storage/store/transfer/handler.js';
import { Golden } from '../support/golden/golden.js';
import { type Selector, type Store, Stores } from '../support/golden/stores.js';
import {
  FULL_MESSAGE,
  message,
  NOW_MS,
  QUEUE_LIMITS,
  STAMP,
  SUBSCRIPTIONS,
  TENANT,
  utf8,
  WILL_ORIGIN,
} from '../support/golden/values.js';

const [SESSIONS_RANGE, UPPER_RANGE, RETAINED_RANGE] = [0xa1, 0xa2, 0xa3];
const GROUP = '$share/crew/jobs';
const KEYS = new InboxKeys();

/** The key of a record of the store begins with `4c 01`, and that of a range's room is `4c 73`, the range, `72`. */
const recordKindOf = (key: Uint8Array) => (key[0] === 0x4c && key[1] === 1 ? key[2] : undefined);
const isRoom = (key: Uint8Array) => key[0] === 0x4c && key[1] === 0x73 && key[6] === 0x72;

/** Leaves out what timers cause, and the records of Raft. Steps of their own, and ranges.test.ts, have those. */
const usual: Selector = (label, bytes) => {
  if (label === 'inbox command')
    return bytes[0] !== INBOX_COMMAND.LIMITS && bytes[0] !== INBOX_COMMAND.CAPACITY;
  if (label === 'read') return bytes[0] !== READ.EARLIER && bytes[0] !== READ.NOTE;
  if (label !== 'stored' && label !== 'deleted') return true;
  return !isRoom(bytes) && (recordKindOf(bytes) ?? RECORD.BODY) === RECORD.BODY;
};

const also =
  (label: string, first: number): Selector =>
  (its, bytes) =>
    usual(its, bytes) || (its === label && bytes[0] === first);

const golden = new Golden('inbox');
const world = new Stores(golden, usual);
let holder: Store;
let gateway: Store;
const attachments = new Map<string, number>();
const of = (clientId: string) => attachments.get(clientId)!;

interface Attach extends Partial<AttachRequest> {
  readonly willDelaySeconds?: number;
  /** A standalone node writes no ConnectionStamp behind a will. */
  readonly isStandalone?: boolean;
}

function attachRequest(clientId: string, { willDelaySeconds, isStandalone, ...more }: Attach = {}) {
  const hasWill = willDelaySeconds !== undefined;
  const request = { tenant: TENANT, clientId, cleanStart: false, expirySeconds: 700_000, hasWill };
  return (writer: ByteWriter) => {
    writeAttach(writer, { ...request, nowMs: world.nowMs - 3, ...more });
    if (!hasWill) return;
    writeWill(writer, willDelaySeconds, {
      message: message('will/topic', 'last words', { publishedAtMs: WILL_ID_MIN + 7 }),
      origin: WILL_ORIGIN,
      stamp: isStandalone ? null : STAMP,
    });
  };
}

function attached(clientId: string, reply: ByteReader): void {
  reply.u8();
  const { attachment } = readAttached(reply);
  attachments.set(clientId, attachment > 2 ** 52 ? world.name(attachment, clientId) : attachment);
}

function attach(clientId: string, more?: Attach, store = gateway): void {
  attached(clientId, store.call(OP.INBOX_ATTACH, attachRequest(clientId, more)));
}

function subscribe(clientId: string, filter: string, store = gateway): void {
  store.call(OP.INBOX_SUBSCRIBE, writer =>
    writeSubscriptions(writeAttachment(writer, of(clientId)), [{ filter, options: 2, subscriptionId: 19 }]),
  );
}

function join(clientId: string, filter: string): void {
  attach(clientId);
  subscribe(clientId, filter);
}

function detach(clientId: string, expirySeconds: number, will: number, sentSeq = 0): void {
  const request = { attachment: of(clientId), expirySeconds, nowMs: world.nowMs + 5, will, sentSeq };
  gateway.call(OP.INBOX_DETACH, writer => writeDetach(writer, request));
}

interface Insert {
  readonly publisher?: string;
  readonly packetId?: number;
  readonly to?: readonly Partial<InsertTarget>[];
  readonly deduplicationId?: number;
  /** The weight of one span that covers the tenant. */
  readonly weight?: number;
}

function insert(inserted: Message, more: Insert = {}, store = gateway): void {
  const { publisher = '', packetId = 0, to = [], deduplicationId = 0, weight } = more;
  store.call(OP.INBOX_INSERT, writer => {
    writeInsert(writer, TENANT, of(publisher) ?? 0, packetId, publisher, to.length === 0, inserted);
    writeTargets(writer, to.map(insertTarget), deduplicationId, weight !== undefined);
    if (weight === undefined) return;
    writeInsertSpans(writer, writeSpans(new ByteWriter(), [{ ...KEYS.ofTenant(TENANT), weight }]).view(), []);
    writer.u8(WAITS);
  });
}

/** Sets the cluster's time, and lets the background work that is due by then run. */
function advance(seconds: number): void {
  world.nowMs += seconds * 1000;
  world.pass(3000);
}

// -- One range ---------------------------------------------------------------------------------------------------

world.step(
  'two stores start',
  () => {
    holder = world.add(0xb1);
    gateway = world.add(0xb2, { services: new Set([SERVICE.SESSIONS]) });
    holder.ranges.journal.stop();
    holder.bootstrap(SERVICE.SESSIONS, SESSIONS_RANGE);
    holder.bootstrap(SERVICE.RETAINED, RETAINED_RANGE);
    world.gossip();
    world.pass(2000);
  },
  also('read', READ.EARLIER),
);

world.step('a clean start finds no session', () => attach('nobody', { cleanStart: true, expirySeconds: 0 }));

world.step(
  'a client with a will attaches',
  () => attach('reader', { willDelaySeconds: 30 }),
  also('inbox command', INBOX_COMMAND.LIMITS),
);

world.step('a client subscribes with limits of its own', () =>
  gateway.call(OP.INBOX_SUBSCRIBE, writer => {
    writeSubscriptions(writeAttachment(writer, of('reader')), SUBSCRIPTIONS);
    writeQueueLimits(writer, QUEUE_LIMITS, 0);
    writer.u8(1).u8(queueFlagsOf(QUEUE_LIMITS));
  }),
);

world.step('a client unsubscribes', () =>
  gateway.call(OP.INBOX_UNSUBSCRIBE, writer =>
    writeFilters(writeAttachment(writer, of('reader')), ['other/#', 'unknown']),
  ),
);

world.step('a message is queued', () => insert(message('plant/first', 'first')));

world.step('a burst is queued', () => {
  const payload = new ByteWriter().u8(3).text('second').text('third').text('fourth').copy();
  insert(message('plant/burst', '', { qos: BATCH_QOS, payload }));
});

world.step('a persistent client publishes at QoS 2', () => {
  attach('writer');
  world.forget();
  insert(FULL_MESSAGE, { publisher: 'writer', packetId: 0x8182 });
});

world.step(
  'a gateway pulls a message',
  () => {
    gateway.tell(OP.INBOX_PULL, writer => writePull(writer, of('reader'), 5, 9));
    const pull = world.item(ITEM.GATEWAY, GATEWAY_MESSAGE.PULL);
    world.note('gateway message', pull.subarray(0, 1), '<pull> <index>', pull.subarray(17));
  },
  undefined,
  // Releases up to 0.12.0 add a byte to the request and a bit to the credit, and ignore both.
  lines =>
    lines.map(line => line.replace(/ 09000000$/, line.startsWith('frame') ? ' 09000000 01' : ' 090000 80')),
);

world.step(
  'a replica serves the first message of a pull, and refuses a later one',
  () => {
    const pull = (number: number, index: number) => {
      const body = new ByteWriter()
        .u53(number)
        .u53(index)
        .u53(SESSIONS_RANGE)
        .u53(1)
        .text('s')
        .text('t')
        .u53(43);
      holder.ranges.raft.onGatewayItem!(
        0xb7,
        GATEWAY_MESSAGE.PULL,
        body.u53(of('reader')).u53(2).u32(1).view(),
      );
      world.settle();
    };
    pull(0x8800, 0);
    const push = world.item(ITEM.GATEWAY, GATEWAY_MESSAGE.PUSH);
    world.note('gateway message', push.subarray(0, 9), '<nonce>', push.subarray(13));
    pull(0x8801, 44);
    world.noteItem(ITEM.GATEWAY, GATEWAY_MESSAGE.PULL_ENDED);
  },
  label => label === 'gateway message',
);

world.step('a thread reads messages', () =>
  gateway.call(OP.INBOX_READ, writer => writeSeqs(writer, of('reader'), [3, 99])),
);

world.step('a thread asks whether a queue has room', () =>
  gateway.call(OP.INBOX_HAS_CAPACITY, writer => writer.text(TENANT).text('reader')),
);

world.step('a client sends PUBREC', () =>
  gateway.call(OP.INBOX_RECEIVED, writer => writeSeqs(writer, of('reader'), [5])),
);

world.step('a client acknowledges messages', () => {
  gateway.tell(OP.INBOX_ACKED, writer => writeSeqs(writer, of('reader'), [1, 3]));
  world.pass(1000);
});

world.step('a client detaches', () => detach('reader', 600, WILL.DEFER, 4));

world.step('a store restarts and resumes sessions from their keys', () => {
  holder.start();
  holder.ranges.journal.stop();
  world.gossip();
  world.pass(3000);
  world.forget();
  advance(1);
  attach('reader', { willDelaySeconds: 30 });
  attach('writer');
});

world.step('a publisher sends PUBREL', () =>
  gateway.call(OP.INBOX_RELEASED, writer => writeReleased(writer, of('writer'), 0x8182)),
);

world.step('an older connection is refused', () =>
  gateway.call(OP.INBOX_ATTACH, attachRequest('writer', { nowMs: NOW_MS - 9000 })),
);

world.step('a clean start ends a stored session', () => {
  attach('brief');
  detach('brief', 600, WILL.DISCARD);
  world.forget();
  attach('brief', { cleanStart: true, expirySeconds: 0 });
});

world.step(
  'a store without the range refuses a read',
  () => {
    const read = new ByteWriter().u53(45).u8(READ.CLIENTS).u8(0).text('s').text('t');
    gateway.ranges.raft.onGatewayItem!(0xb7, GATEWAY_MESSAGE.READ, read.view());
    world.noteItem(ITEM.GATEWAY, GATEWAY_MESSAGE.READ_RESPONSE);
  },
  label => label === 'gateway message',
);

world.step('a will fires', () => {
  detach('reader', 600, WILL.KEEP, 4);
  world.forget();
  advance(31);
});

world.step('a client waits until its will is published', () => {
  const reply = gateway.ask(OP.INBOX_ATTACH, attachRequest('reader'));
  holder.answer(OP.INBOX_WILL);
  attached('reader', reply());
});

world.step('a session expires', () => {
  detach('reader', 600, WILL.DISCARD, 4);
  world.forget();
  advance(601);
});

world.step(
  'long queues of ended sessions are deleted in steps',
  () => {
    join('hoarder', 'hoard');
    for (let count = 0; count <= COLLECT_MAX; count++) insert(message('hoard', 'one of many'));
    world.forget();
    detach('hoarder', 0, WILL.DISCARD);
    advance(1);
  },
  (label, bytes) => usual(label, bytes) && label !== 'deleted',
);

world.step('a large message is queued in chunks and stored once', () => {
  for (const clientId of ['fan-a', 'fan-b', 'fan-x']) join(clientId, 'wide');
  world.forget();
  insert(message('wide', 'large payload '.repeat(19), { expirySeconds: 800_000 }), { weight: 300 });
});

// -- Shared groups and delayed messages --------------------------------------------------------------------------

world.step('a message is queued for a named member and for a drawn one', () => {
  join('member', GROUP);
  world.forget();
  const named = { clientId: 'member', group: GROUP, qos: 1, retain: false, ids: [21, 22] };
  insert(message('jobs', 'named job'), { to: [named, { clientId: 'absent', qos: 2, retain: true }] });
  insert(message('jobs', 'drawn job'), { to: [{ group: GROUP, draw: 0x9192_9394 }] });
  insert(message('jobs', 'last job'), { to: [named] });
});

world.step('a member returns a message to its group', () => {
  gateway.tell(OP.INBOX_ACKED, writer => {
    writeSeqs(writer, of('member'), []);
    writeSeqList(writer, [1]);
  });
  holder.answer(OP.INBOX_RETURNED);
});

world.step('the messages of an absent member are returned', () => {
  detach('member', 600, WILL.DISCARD);
  holder.answer(OP.INBOX_HAS_MEMBER);
  world.forget();
  advance(20);
  holder.answer(OP.INBOX_HAS_MEMBER);
  holder.answer(OP.INBOX_RETURNED);
});

world.step('a session ends with a message of its group', () => {
  attach('member');
  insert(message('jobs', 'left job'), { to: [{ clientId: 'member', group: GROUP, qos: 1 }] });
  world.forget();
  detach('member', 0, WILL.DISCARD, 3);
  holder.answer(OP.INBOX_RETURNED);
  world.pass(2000);
});

world.step(
  'a session ends with too many messages of its group for one command',
  () => {
    join('collector', 'hoard');
    const payload = new ByteWriter().u8(BATCH_MESSAGES_MAX);
    for (let count = 0; count < BATCH_MESSAGES_MAX; count++) payload.text('x');
    for (let count = 0; count < 65; count++)
      insert(message('hoard', '', { qos: BATCH_QOS, payload: payload.view() }));
    insert(message('jobs', 'job'), { to: [{ clientId: 'collector', group: GROUP, qos: 1 }] });
    world.forget();
    detach('collector', 0, WILL.DISCARD, 46);
    advance(1);
    holder.answer(OP.INBOX_RETURNED);
  },
  (label, bytes) => usual(label, bytes) && label !== 'deleted',
);

world.step(
  'all replicas draw the same members',
  () => {
    const drawn: string[] = [];
    const members = ['one', 'two', 'three', 'four'].map(name => `drawn-${name}`);
    for (const group of ['$share/many/draws', '$oshare/many/draws']) {
      for (const clientId of members) join(clientId, group);
      for (let draw = 1; draw <= 6; draw++) {
        world.forget();
        insert(message('draws', 'drawn'), { to: [{ group, draw: draw * 0x2345_6789 }] });
        const keys = [...holder.engine.written.keys()].map(key => Buffer.from(key, 'hex'));
        drawn.push(members.find(clientId => keys.some(key => key.includes(clientId)))!);
      }
    }
    // The members acknowledge their messages, so that none is returned.
    for (const clientId of members) {
      gateway.tell(OP.INBOX_ACKED, writer =>
        writeSeqs(
          writer,
          of(clientId),
          Array.from({ length: 12 }, (_, at) => at + 1),
        ),
      );
      detach(clientId, 0, WILL.DISCARD);
    }
    world.note('members', drawn.join(' '));
  },
  label => label === 'members',
);

const delayedId = (seconds: number) => ({
  dueMs: NOW_MS + seconds * 1000,
  deduplicationId: WILL_ID_MIN + seconds,
});

world.step('delayed messages are stored', () => {
  for (const seconds of [700, 800_000, 900_000]) {
    const delayed = { ...delayedId(seconds), message: message('later', 'delayed'), origin: WILL_ORIGIN };
    const payload = writeEnvelope(
      new ByteWriter(),
      { delayedMessagesMax: 23, delayedBytesMax: 24_000 },
      delayed,
    );
    insert(message('later', '', { payload: payload.copy() }), {
      to: [{ clientId: DELAYED_ADDRESS, qos: 1 }],
    });
  }
});

world.step('a delayed message is due', () => {
  advance(100);
  holder.answer(OP.INBOX_DELAYED_DUE);
});

world.step('a delayed message is deleted', () =>
  gateway.call(OP.INBOX_DELAYED_DELETE, writer => writeDelayedId(writer.text(TENANT), delayedId(900_000))),
);

// -- Several ranges ----------------------------------------------------------------------------------------------

function propose(store: Store, range: number, sequence: number, command: Uint8Array): void {
  const replica = store.ranges.raft.replica(range)!;
  replica.proposeCommand(77, sequence, command);
  store.ranges.raft.touch(replica);
  world.gossip();
}

world.step('a range splits within a tenant', () => {
  join('crew-member', GROUP);
  world.forget();
  propose(holder, SESSIONS_RANGE, 1, splitCommand(1, UPPER_RANGE, Buffer.from(KEYS.client(TENANT, 'fan-m'))));
  world.pass(3000);
  world.gossip();
});

world.step('a QoS 2 message goes to two ranges and to a group', () => {
  join('east', 'both');
  join('west', 'both');
  world.forget();
  gateway.call(OP.INBOX_INSERT, writer => {
    writeInsert(
      writer,
      TENANT,
      of('writer'),
      0x8384,
      'writer',
      true,
      message('both', 'exactly once', { qos: 2 }),
    );
    writeTargets(writer, [insertTarget({ group: GROUP, draw: 0x9596_9798 })]);
  });
  world.pass(1000);
});

world.step('a will goes to a group of a split tenant', () =>
  insert(message('jobs', 'will of a member'), {
    to: [{ group: GROUP, draw: 0x999a_9b9c }],
    deduplicationId: WILL_ID_MIN + 8,
  }),
);

world.step(
  'a wide message goes to two ranges in chunks',
  () => insert(message('wide', 'in parts'), { weight: 300 }),
  (label, bytes) => usual(label, bytes) && label === 'inbox command',
);

/** Publishes a QoS 2 message that the lower range refuses, because it has heard of a later connection. */
function publishPartly(clientId: string): void {
  attach(clientId);
  const stamp = { tenant: TENANT, clientId, instance: 25, lastAttachment: 2 ** 30, nowMs: world.nowMs };
  holder.ranges.inbox.proposer.submitTo(KEYS.client(TENANT, 'east'), releaseCommand(stamp, 0x8586, 27));
  world.forget();
  insert(message('both', 'partly', { qos: 2 }), { publisher: clientId, packetId: 0x8788 });
}

world.step('a QoS 2 message reaches one range of two', () => publishPartly('quitter'));

world.step(
  'the note of an ended session is released',
  () => {
    detach('quitter', 0, WILL.DISCARD);
    world.forget();
    advance(1);
  },
  also('read', READ.NOTE),
);

world.step('a range confirms its leader', () =>
  gateway.ranges.reads.request(
    { kind: READ.LEADER, span: KEYS.ofTenant(TENANT), atLeader: true },
    () => undefined,
  ),
);

world.step('old entries of publishers are forgotten', () => {
  publishPartly('stayer');
  world.forget();
  advance(3700);
});

// -- Retained messages -------------------------------------------------------------------------------------------

function retainMessages(): void {
  const quotas = { retainedMessagesMax: 2, retainedBytesMax: 28_000 };
  const fence = { stamp: STAMP, setBy: SET_BY.LATE_WILL, sentMs: world.nowMs };
  const brief = message('plant/brief', 'expires', { publishedAtMs: world.nowMs, expirySeconds: 29 });
  holder.call(OP.RETAIN_SET, writer =>
    writeRetain(writer, TENANT, FULL_MESSAGE, WILL_ID_MIN + 9, quotas, fence),
  );
  holder.call(OP.RETAIN_SET, writer => writeRetain(writer, TENANT, brief));
  holder.ranges.retain.countTenants();
  holder.call(OP.RETAIN_SET, writer => writeRetain(writer, TENANT, message('over', 'quota'), 0, quotas));
}

/**
 * Unlike release 0.6.0, a store clears the topic of a refused message, and lifts the limit of bytes for one that fits. It also
 * corrects the time of that message with a fence.
 */
function withoutAdmission(lines: readonly string[]): string[] {
  const head = 'retain command: 01a50f000000000000';
  const [limited, unlimited] = [`${head} 464b4c0000000000`, `${head} ffffffffffff1f00`];
  const clear = `${limited} 04000000 'acme' 010182e1d08b010000 0400 'over' ${'00'.repeat(16)} 0200000000000000 606d${'00'.repeat(16)} 000000000000 03408025d18b010000 => 00`;
  expect(lines.filter(line => line.startsWith(limited))).toEqual([clear]);
  return lines.filter(line => line !== clear).map(line => line.replace(unlimited, limited));
}

world.step('messages are retained', retainMessages, undefined, withoutAdmission);

world.step('retained messages are looked up', () => {
  const request = { tenant: TENANT, nowMs: world.nowMs, messagesMax: 1, bytesMax: 30_000, cursor: NO_BYTES };
  holder.call(OP.RETAIN_LOOKUP, writer => writeLookup(writer, request, ['plant/+', 'unreached']));
  const cursor = utf8('\x01plant\0brief');
  holder.call(OP.RETAIN_LOOKUP, writer =>
    writeLookup(writer, { ...request, messagesMax: 31, cursor }, ['plant/+', 'plant/boiler']),
  );
});

world.step('a retained message expires', () => advance(30));

// -- Exports, imports and moves ----------------------------------------------------------------------------------

const handlers = new Map<Store, TransferHandler>();

function transfer(store: Store, request: StateRequest): Buffer {
  const clock = { monotonicMs: () => world.elapsedMs };
  if (!handlers.has(store)) handlers.set(store, new TransferHandler(store.ranges, clock, () => world.nowMs));
  let answer: Buffer | undefined;
  handlers.get(store)!.request(Buffer.from(encodeStateRequest(request)), bytes => {
    answer = Buffer.from(bytes);
  });
  world.settle();
  world.until(() => answer !== undefined);
  return answer!;
}

function exportOf(service: number, leaving?: Leaving): Buffer {
  const pieces: Uint8Array[] = [];
  let reader = 0;
  world.until(() => {
    const page = readStatePage(
      new ByteReader(transfer(holder, { kind: STATE_REQUEST.READ, service, reader, leaving })),
    );
    pieces.push(page.piece);
    reader = page.reader;
    return page.state === STATE.OK && page.isLast;
  });
  return Buffer.concat(pieces);
}

function noteRecords(stream: Uint8Array, part = ''): void {
  for (const { kind, body } of new RecordReader().take(stream))
    if (Buffer.from(body).includes(part)) world.note('exported', Buffer.concat([Uint8Array.of(kind), body]));
}

const exported = new Map<number, Buffer>();

world.step(
  'sessions and retained messages are exported',
  () => {
    attach('testator', { willDelaySeconds: 32, isStandalone: true });
    gateway.call(OP.INBOX_SUBSCRIBE, writer => {
      writeSubscriptions(writeAttachment(writer, of('testator')), SUBSCRIPTIONS);
      writeQueueLimits(writer, QUEUE_LIMITS);
    });
    for (const payload of ['owed', 'sent', 'unsent']) insert(message('plant/export', payload, { qos: 2 }));
    gateway.call(OP.INBOX_RECEIVED, writer => writeSeqs(writer, of('testator'), [1]));
    detach('testator', 33_000, WILL.KEEP, 2);
    for (const service of [SERVICE.SESSIONS, SERVICE.RETAINED]) {
      exported.set(service, exportOf(service));
      noteRecords(exported.get(service)!);
    }
  },
  label => label === 'exported',
);

world.step(
  'a tenant leaves its group of stores',
  () => {
    const placement = { tenant: TENANT, move: 1, phase: PHASE.LEAVING, to: 'gold', source: 34 };
    // The first range takes the step first, and the other follows it.
    for (let round = 0; round < 2; round++)
      transfer(gateway, { kind: STATE_REQUEST.PLACE, service: SERVICE.SESSIONS, placement });
    transfer(holder, { kind: STATE_REQUEST.PLACE, service: SERVICE.RETAINED, placement });
  },
  (label, bytes) => usual(label, bytes) && (label !== 'stored' || bytes[0] === 0x4c),
);

world.step('a client of a leaving tenant is refused', () =>
  gateway.call(OP.INBOX_ATTACH, attachRequest('late')),
);

world.step('a gateway surveys tenants, placements and notes', () => {
  const service = SERVICE.SESSIONS;
  world.note('answer', transfer(gateway, { kind: STATE_REQUEST.PLACEMENTS, service, since: 0 }));
  world.note('answer', transfer(gateway, { kind: STATE_REQUEST.TENANTS, service, after: '' }));
  gateway.ranges.survey.notes(TENANT, () => undefined);
});

world.step(
  'a leaving tenant is exported with the origins of its wills',
  () => {
    const stream = exportOf(SERVICE.SESSIONS, { tenant: TENANT, move: 1 });
    for (const clientId of ['stayer', 'testator']) noteRecords(stream, clientId);
  },
  label => label === 'exported',
);

/** Replaces all stores with an empty one. */
function startAnew(id: number, version = 10): void {
  world.stores.length = 0;
  holder = gateway = world.add(id);
  holder.bootstrap(SERVICE.SESSIONS, SESSIONS_RANGE, { version });
  holder.bootstrap(SERVICE.RETAINED, RETAINED_RANGE, { version: Math.max(version, 10) });
  world.gossip();
  world.forget();
}

world.step('an export is imported', () => {
  startAnew(0xb3);
  holder.ranges.journal.stop();
  const entry = writeTargetPart(new ByteWriter(), 1, false, [35]);
  writeMessage(entry, message('plant/more', 'continues the queue'));
  const queue = new ByteWriter();
  writeQueueExport(queue, { tenant: TENANT, clientId: 'testator' }, [{ seq: 36, value: entry.view() }]);
  const more = writeRecord(new ByteWriter(), { kind: EXPORTED.QUEUE, body: queue.view() }).view();
  noteRecords(more);
  for (const [service, stream] of exported) {
    const piece = service === SERVICE.SESSIONS ? Buffer.concat([stream, more]) : stream;
    const request = { kind: STATE_REQUEST.IMPORT, service, source: 37, at: 0 };
    world.note('answer', transfer(holder, { ...request, piece }));
  }
});

world.step('an import reports its progress', () => {
  const request = { kind: STATE_REQUEST.IMPORT, service: SERVICE.SESSIONS, source: 37, at: 0 };
  world.note('answer', transfer(holder, { ...request, piece: NO_BYTES }));
});

world.step(
  'the pins of an import are removed',
  () => {
    for (let second = 0; second <= PINNED_SECONDS; second++) holder.ranges.second();
  },
  // The leader asks at once whether the group of an imported member has others.
  (label, bytes) => usual(label, bytes) && !(label === 'frame' && bytes[0] === OP.INBOX_HAS_MEMBER),
);

// -- Other kinds of stores ---------------------------------------------------------------------------------------

world.step('a client attaches to a standalone node', () => {
  startAnew(0xb4);
  holder.start({ isLone: true });
  world.pass(1000);
  world.forget();
  attach('local', { willDelaySeconds: 38, isStandalone: true });
});

world.step(
  'a message goes into the journal',
  () => {
    subscribe('local', 'journal');
    world.forget();
    insert(message('journal', 'in a tail'));
  },
  (label, key) => label === 'stored' && recordKindOf(key) === RECORD.JOURNAL,
);

/** Unlike release 0.6.0, a store names the sessions that it detaches. The stored result is the same. */
function withDetachStore(lines: readonly string[]): string[] {
  const detachLost = 'inbox command: 2e58f925d18b010000 0200000000000000 => ';
  const detachStore = 'inbox command: 0db400000000000000 <incarnation 3 of b4> 58f925d18b01000000 => ';
  expect(lines).toContain(detachLost);
  return lines.map(line => (line === detachLost ? detachStore : line));
}

world.step(
  'a restarted store replays its journal and detaches its sessions',
  () => {
    world.nowMs += 1000;
    holder.start({ isLone: true });
    holder.ranges.journal.stop();
    world.pass(3000);
  },
  undefined,
  withDetachStore,
);

world.step(
  'a leader grants room to backlogs',
  () => {
    world.freeDiskBytes = 1_000_000_000;
    world.pass(2000);
    world.freeDiskBytes = 0;
  },
  (label, bytes) =>
    (label === 'stored' && isRoom(bytes)) ||
    (label === 'inbox command' && bytes[0] === INBOX_COMMAND.CAPACITY),
  // The releases that served this version granted no separate room to offline sessions.
  lines => lines.map(line => line.replace(' 0100000000 9058730700000000', '')),
);

world.step('a session of release 0.2.0 gets its present keys', () => {
  startAnew(0xb5, 4);
  // This release proposes nothing to such a range, but finds these commands in its log.
  const command = new ByteWriter().u8(INBOX_COMMAND.ATTACH).u53(0xb9).u53(39).u32(40).u53(41);
  attachRequest('veteran', { willDelaySeconds: 42 })(command);
  holder.ranges.raft.propose(SESSIONS_RANGE, 1, 78, 1, command.view());
  world.settle();
  propose(holder, SESSIONS_RANGE, 1, raiseCommand(1, 10));
  world.pass(2000);
});

world.step('the sessions of a lost store are detached', () => {
  // This release proposes DETACH_LOST instead, but finds this command in logs.
  advance(1);
  const command = detachStoreCommand({ store: 0xb9, incarnation: 0, nowMs: world.nowMs, isAlone: false });
  holder.ranges.inbox.requests.submit(writer => writer.raw(command));
});

// -- Range version 11 --------------------------------------------------------------------------------------------

world.step(
  'a restarted store detaches the sessions that their range lists',
  () => {
    startAnew(0xb6, 11);
    attach('listed', { willDelaySeconds: 43 });
    world.forget();
    holder.start();
    holder.ranges.journal.stop();
    world.gossip();
    world.pass(3000);
  },
  also('read', READ.EARLIER),
);

world.step(
  'a store detaches the sessions that its stop has left',
  () => {
    attach('left', { willDelaySeconds: 44 });
    world.forget();
    holder.start({ previousStop: { atMs: world.nowMs, defersWills: true } });
    holder.ranges.journal.stop();
    world.gossip();
    world.pass(3000);
  },
  also('read', READ.EARLIER),
);

// -- Range version 12 --------------------------------------------------------------------------------------------

world.step('a session follows a raised limit of its expiry', () => {
  startAnew(0xb7, 12);
  holder.ranges.journal.stop();
  attach('follower', { followsLimit: true });
  detach('follower', 45, WILL.DISCARD);
  holder.ranges.expiryLimits.nodeSeconds = 4_600;
  advance(47);
});

world.step('an absent session queues a message at QoS 0', () => {
  join('sleeper', 'weather');
  world.forget();
  gateway.call(OP.INBOX_SUBSCRIBE, writer =>
    writeQos0Change(writer, of('sleeper'), undefined, { mode: QOS0_MODE.LIVE }),
  );
  detach('sleeper', 48_000, WILL.DISCARD);
  insert(message('weather', 'rain', { qos: 0 }));
});

let statusCommands = 0;

/** Returns the times with which a status ends: `aliveMs`, and since release 0.9.0 also `dueMs`. */
type LastTimes = (atMs: number) => number[];

function proposeStatus(
  topic: string,
  payload: string,
  stamp: typeof STAMP,
  setBy: number,
  afterMs: number,
  lastTimes: LastTimes,
): void {
  const atMs = STAMP.connectedMs + afterMs;
  const command = new ByteWriter().u8(RETAIN_COMMAND.SET).u53(4005).u53(5_000_006).text(TENANT);
  writeMessage(command, message(topic, payload, { publishedAtMs: atMs }));
  writeConnectionStamp(command.u53(0).u53(49_000).u53(50_000), stamp).u8(setBy).u53(atMs);
  for (const timeMs of lastTimes(atMs)) command.u53(timeMs);
  holder.ranges.raft.propose(RETAINED_RANGE, 1, 79, ++statusCommands, command.view());
  world.settle();
}

/** Proposes a status of a newer connection and then one of an older connection, on one topic for each case. */
function proposeStatusPairs(lastTimes: LastTimes): void {
  for (const [id, client] of Object.entries({ same: STAMP.client, other: 0xe1e2_e3e4 }))
    for (const first of [SET_BY.CLIENT, SET_BY.WILL])
      for (const second of [SET_BY.CLIENT, SET_BY.WILL, SET_BY.LATE_WILL])
        for (const afterMs of [500, 3000, 20_000]) {
          const topic = [id, first, second, afterMs].join('/');
          const newer = { connectedMs: STAMP.connectedMs + 1000, client, nonce: 0xf1f2_f3f4 };
          proposeStatus(topic, 'newer', newer, first, 2000, lastTimes);
          proposeStatus(topic, 'older', STAMP, second, afterMs, lastTimes);
        }
}

const storedStatuses: Selector = (label, key) => label === 'stored' && key[0] === SERVICE.RETAINED;

// Replicas of earlier releases apply the same commands, so even a decision that is wrong today must stay for them.
world.step(
  'the status of an older connection meets that of a newer one',
  () => proposeStatusPairs(atMs => [atMs]),
  storedStatuses,
);

// -- Range version 13 --------------------------------------------------------------------------------------------

world.step(
  'statuses with due times meet on device topics',
  () => {
    startAnew(0xba, 13);
    proposeStatusPairs(atMs => [atMs, atMs]);
  },
  storedStatuses,
);

world.step(
  'statuses with due times meet on other topics',
  () => {
    startAnew(0xbb, 13);
    proposeStatusPairs(atMs => [aliveMsWithoutDevice(atMs), atMs]);
  },
  storedStatuses,
);

/** Each of these messages meets a will that was due at 100 s. Its topic names its own time, and that of its fence. */
function proposePlainMessages(): void {
  for (const [afterMs, sentAfterMs] of [[99_989], [99_990], [1000], [1000, 2000], [1000, 101_000]]) {
    const topic = `${afterMs}/${sentAfterMs ?? 'none'}`;
    proposeStatus(topic, 'will', STAMP, SET_BY.WILL, 100_000, atMs => [aliveMsWithoutDevice(atMs), atMs]);
    const plain = message(topic, 'plain', { publishedAtMs: STAMP.connectedMs + afterMs! });
    proposeRetained(
      plain,
      0,
      sentAfterMs === undefined ? undefined : plainFence(STAMP.connectedMs + sentAfterMs),
    );
  }
}

function proposeRetained(sent: ReturnType<typeof message>, id: number, fence: RetainFence | undefined): void {
  const command = new ByteWriter().u8(RETAIN_COMMAND.SET).u53(4005).u53(5_000_006);
  writeRetain(command, TENANT, sent, id, undefined, fence);
  holder.ranges.raft.propose(RETAINED_RANGE, 1, 79, ++statusCommands, command.view());
  world.settle();
}

function proposeWillTwice(): void {
  const dueMs = STAMP.connectedMs + 1000;
  for (const sentMs of [dueMs, dueMs + 9000]) {
    const fence = { stamp: STAMP, setBy: SET_BY.WILL, sentMs, aliveMs: aliveMsWithoutDevice(dueMs), dueMs };
    proposeRetained(message('state', 'will', { publishedAtMs: sentMs }), WILL_ID_MIN + 14, fence);
  }
}

world.step('a second attempt at a will is not told of the first, and an older message replaces it', () => {
  startAnew(0xbc, 13);
  proposeWillTwice();
  proposeRetained(message('state', 'plain', { publishedAtMs: STAMP.connectedMs }), 0, undefined);
});

// -- Range version 14 --------------------------------------------------------------------------------------------

world.step('a second attempt at a will learns the time of the first', () => {
  startAnew(0xbd, 14);
  proposeWillTwice();
});

world.step('messages that are no statuses meet a later will', proposePlainMessages);

world.step('messages that are no statuses meet a later one', () => {
  const { connectedMs: laterMs } = STAMP;
  for (const [beforeMs, sentMs] of [[250], [251], [251, 0]]) {
    const topic = `plain/${beforeMs}/${sentMs ?? 'none'}`;
    const earlier = message(topic, 'earlier', { publishedAtMs: laterMs - beforeMs! });
    proposeRetained(message(topic, 'later', { publishedAtMs: laterMs }), 0, undefined);
    proposeRetained(earlier, 0, sentMs === undefined ? undefined : plainFence(sentMs));
  }
});

world.step(
  "the state of a bridge counts in a range's totals, and against the limit that a command carries",
  () => {
    startAnew(0xbe, 14);
    for (const topic of [
      '$SYS/broker/connection/plant/state',
      'plant/line',
      '$SYS/broker/connection/shop/state',
    ]) {
      const command = new ByteWriter().u8(RETAIN_COMMAND.SET).u53(1).u53(5_000_006);
      writeRetain(command, TENANT, message(topic, '1'), 0, undefined, undefined);
      holder.ranges.raft.propose(RETAINED_RANGE, 1, 79, ++statusCommands, command.view());
      world.settle();
    }
  },
);

// -- Range version 15 --------------------------------------------------------------------------------------------

world.step('a session gets an owner, is refused to another user, and is exported', () => {
  startAnew(0xc7, 15);
  gateway = world.add(0xc8, { services: new Set([SERVICE.SESSIONS]) });
  world.gossip();
  world.pass(2000);
  attach('owned', { owner: withList(ownerOf('ann', 'owned'), 'users'), willDelaySeconds: 41 });
  gateway.call(OP.INBOX_ATTACH, attachRequest('owned', { owner: ownerOf('bob', 'owned') }));
  gateway.call(OP.INBOX_OWNER, writer => writeOwnerRequest(writer, TENANT, 'owned'));
  attach('owned', { owner: overriding(ownerOf('owned', 'owned')) });
  noteRecords(exportOf(SERVICE.SESSIONS));
});

world.step('the will of an open connection is stored, and another is deleted again', () => {
  startAnew(0xd7, 15);
  for (const id of [WILL_ID_MIN + 21, WILL_ID_MIN + 22])
    holder.call(OP.RETAIN_WILL, writer => writeLeftWill(writer.u53(id), `${TENANT}\0pump`, utf8('will')));
  holder.call(OP.RETAIN_WILL, writer => writer.u53(WILL_ID_MIN + 21));
});

world.step(
  'a queue is strict in one limit, and its abandoned session is evicted',
  () => {
    startAnew(0xe7, 15);
    gateway = holder;
    attach('abandoned');
    const limits = ownLimits({ queueMessagesMax: 61 });
    gateway.call(OP.INBOX_SUBSCRIBE, writer => writeSetLimits(writer, of('abandoned'), limits, false));
    detach('abandoned', 0xffff_ffff, WILL.DISCARD);
    const node = {
      ...limits,
      connectedQueuesBytesMax: 62,
      backlogAwaySecondsMax: 63,
      backlogWhileConnected: true,
    };
    world.note('limits', limitsCommand({ ...node, stalledBytes: 31 }));
    const grant = {
      baseBytes: 64,
      capacityBytes: 65,
      creditBytes: 66,
      shares: WHOLE_BUDGET,
      reservedBytes: 17,
    };
    world.note('grant', grantCommand(67, grant));
    const clients = [{ tenant: TENANT, clientId: 'abandoned' }];
    const command = evictCommand({ nowMs: world.nowMs + 2 * ABANDONED_MS, kind: 'subscriptions', clients });
    holder.ranges.inbox.proposer.submitIn(wholeService(SERVICE.SESSIONS), command);
    world.settle();
  },
  undefined,
  // Release 0.12.0 writes zeros into the fields that the ones behind `strictLimits` replace.
  lines =>
    lines.map(line =>
      line.replace(
        '400000000000 3e00000000000000 1f00000000000000 3f000000 0101',
        '4000000000000000000000000000 1f000000000000000000000000 01',
      ),
    ),
);

for (const version of [14, 15])
  world.step(
    `a subscription awaits retained messages, and is sent a cursor at range version ${version}`,
    () => {
      startAnew(0xd0 + version, version);
      attach('tracker');
      const begin = (writer: ByteWriter) => writeAttachment(writer, of('tracker'));
      const subscription = { filter: 'firmware/#', options: 1 | OPTION.AWAITS_RETAINED, subscriptionId: 23 };
      gateway.call(OP.INBOX_SUBSCRIBE, writer => writeSubscriptions(begin(writer), [subscription]));
      for (const cursor of ['firmware', ''])
        gateway.call(OP.INBOX_UNSUBSCRIBE, writer => {
          writeFilters(begin(writer), []);
          writeCursors(writer, [{ filter: 'firmware/#', cursor: Buffer.from(cursor) }]);
        });
    },
  );

world.step("a grant names the room of offline sessions in their tenant's quota", () => {
  const quotaLeftBytes = new Map([[TENANT, 71]]);
  world.note(
    'grant',
    grantCommand(67, {
      baseBytes: 68,
      capacityBytes: 69,
      creditBytes: 70,
      shares: WHOLE_BUDGET,
      quotaLeftBytes,
    }),
  );
});

world.step('a batch with two topics is queued', () => {
  startAnew(0xe0, 15);
  attach('collector');
  const subscription = { filter: 'plant/+', options: 1, subscriptionId: 0 };
  gateway.call(OP.INBOX_SUBSCRIBE, writer =>
    writeSubscriptions(writeAttachment(writer, of('collector')), [subscription]),
  );
  world.forget();
  const messages = [message('plant/one', 'first'), message('plant/two', 'second')];
  gateway.call(OP.INBOX_INSERT, writer => {
    writeInsertHead(writer, TENANT, 0, 0, 'gateway', true);
    const start = beginBatch(writer, messages[0]!, messages.length, true);
    for (const one of messages) writeMessage(writer, one);
    endBatch(writer, start);
    writeTargets(writer, []);
  });
});

world.step('a message expires in the queue of an absent client', () => {
  startAnew(0xe8, 15);
  join('sleeper', 'commands/#');
  detach('sleeper', 700_000, WILL.DISCARD);
  const expiring = message('commands/open', 'now', { publishedAtMs: world.nowMs, expirySeconds: 9 });
  insert(expiring);
  world.forget();
  const command = expireMessagesCommand({ tenant: TENANT, clientId: 'sleeper' }, world.nowMs + 9000, [1, 4]);
  holder.ranges.inbox.proposer.submitIn(wholeService(SERVICE.SESSIONS), command);
  world.settle();
});

world.step('a batch of retained messages is one command', () => {
  startAnew(0xe9, 15);
  holder.call(OP.RETAIN_BATCH, writer => {
    for (const topic of ['plant/one', 'plant/two']) {
      const request = new ByteWriter();
      writeRetain(request, TENANT, message(topic, 'kept', { publishedAtMs: world.nowMs }));
      writer.blob(request.view());
    }
  });
});

// -- Range version 16 --------------------------------------------------------------------------------------------

for (const version of [15, 16])
  world.step(`another user asks a range of version ${version} for an abandoned session`, () => {
    startAnew(0x60 + version, version);
    attach('tablet', { owner: ownerOf('ann', 'tablet') });
    detach('tablet', 0xffff_ffff, WILL.DISCARD);
    world.forget();
    const later = { owner: ownerOf('bob', 'tablet'), nowMs: world.nowMs + 2 * ABANDONED_MS };
    holder.call(OP.INBOX_ATTACH, attachRequest('tablet', later));
    if (version === 16) attach('tablet', { ...later, endsAbandoned: true });
  });

world.step("an abandoned session ends because it takes a store's time", () => {
  startAnew(0xf1, 16);
  attach('page');
  detach('page', 0xffff_ffff, WILL.DISCARD);
  world.forget();
  const clients = [{ tenant: TENANT, clientId: 'page' }];
  const command = evictCommand({ nowMs: world.nowMs + 2 * ABANDONED_MS, kind: undefined, clients });
  holder.ranges.inbox.proposer.submitIn(wholeService(SERVICE.SESSIONS), command);
  world.settle();
});

for (const version of [15, 16])
  world.step(`a status brings its will to a range of version ${version}, and its client departs`, () => {
    startAnew(0x70 + version, version);
    const will = { host: 73, bytes: utf8('stored will') };
    const times = { sentMs: world.nowMs, aliveMs: world.nowMs - 2, dueMs: world.nowMs - 1 };
    for (const topic of ['state/open', 'state/left']) {
      const status = message(topic, 'online', { publishedAtMs: world.nowMs });
      const fence = { stamp: STAMP, setBy: SET_BY.CLIENT, ...times, will };
      holder.call(OP.RETAIN_SET, writer => writeRetain(writer, TENANT, status, 0, undefined, fence));
    }
    holder.call(OP.RETAIN_SET, writer => writeDeparture(writer, TENANT, utf8('state/left'), STAMP));
  });

for (const version of [15, 16])
  world.step(
    `a range of version ${version} has a local session${version < 16 ? '' : ', and is asked to pass one'}`,
    () => {
      // A store would keep the higher version that the statuses of the last step name.
      world.view = undefined;
      startAnew(0x40 + version, version);
      attach('backend', { owner: LOCAL });
      holder.call(OP.INBOX_ATTACH, attachRequest('backend', { owner: ownerOf('tracker', 'backend') }));
      // No release has proposed PASS to an older range.
      if (version < 16) return;
      const to = withList(ownerOf('bob', 'backend'), 'path', 'place');
      for (const from of [ownerOf('ann', 'backend'), undefined])
        holder.call(OP.INBOX_PASS, writer =>
          writePass(writer, { tenant: TENANT, clientId: 'backend', to, from }),
        );
    },
  );

world.step('a batch names the source of each message', () => {
  startAnew(0x90, 16);
  join('collector', 'plant/+');
  attach('meter');
  world.forget();
  const sources = [of('meter'), 0, 7];
  gateway.call(OP.INBOX_INSERT, writer => {
    writeInsertHead(writer, TENANT, SEVERAL_SOURCES, 0, SEVERAL_PUBLISHERS, true);
    const start = beginBatch(writer, message('plant/0', ''), sources.length, true);
    for (const [at, source] of sources.entries())
      writeMessage(writer.u53(source), message(`plant/${at}`, 'value'));
    endBatch(writer, start);
    writeTargets(writer, []);
  });
});

world.step('a batch has the packet id of each QoS 2 message, and several ids are released together', () => {
  const marks = [
    [of('meter'), 0x0102],
    [0, 0],
    [of('meter'), 0x0304],
  ];
  gateway.call(OP.INBOX_INSERT, writer => {
    writeInsertHead(writer, TENANT, SEVERAL_SOURCES, 0, SEVERAL_PUBLISHERS, true);
    const start = beginBatch(writer, message('plant/0', '', { qos: 2 }), marks.length, true);
    for (const [at, [source, packetId]] of marks.entries()) {
      writeMessage(writer.u53(source), message(`plant/${at}`, 'value', { qos: 2 }));
      writer.u16(packetId);
    }
    endBatch(writer, start);
    writeTargets(writer, []);
  });
  gateway.call(OP.INBOX_RELEASED, writer => writeReleased(writer, of('meter'), 0x0102, 0x0304));
});

for (const version of [15, 16])
  world.step(`a full queue in a range of version ${version} drops a message with RETAIN`, () => {
    startAnew(0x50 + version, version);
    join('viewer', 'meter');
    world.forget();
    const limits = ownLimits({ queueMessagesMax: 1 });
    gateway.call(OP.INBOX_SUBSCRIBE, writer => writeSetLimits(writer, of('viewer'), limits, false));
    for (const payload of ['queued', 'dropped']) insert(message('meter', payload, { retain: true }));
  });

for (const name of ['RUNNING', 'NONE'] as const)
  world.step(`a connection reports its repair as ${name}`, () => {
    gateway.call(OP.INBOX_UNSUBSCRIBE, writer => writeRepair(writer, of('viewer'), REPAIR[name]));
  });

world.step('the reply to an ATTACH says that a repair is due', () => {
  insert(message('meter', 'dropped again', { retain: true }));
  attach('viewer');
});

// -- Range version 17 --------------------------------------------------------------------------------------------

/** Inserts a QoS 2 message of the client `meter`, with the answer of the receivers outside the store. */
function insertAnswered(topic: string, packetId: number, answer: Answer): void {
  gateway.call(OP.INBOX_INSERT, writer => {
    writeInsertHead(writer, TENANT, of('meter'), packetId, 'meter', true, answer);
    writeMessage(writer, message(topic, 'value', { qos: 2 }));
    writeTargets(writer, []);
  });
}

for (const version of [16, 17])
  world.step(`QoS 2 messages bring their answers to a range of version ${version}`, () => {
    startAnew(0x20 + version, version);
    join('collector', 'plant');
    attach('meter');
    world.forget();
    insertAnswered('nobody', 0x0102, ANSWER.UNTAKEN);
    gateway.call(OP.INBOX_INSERT, writer => {
      writeInsertHead(writer, TENANT, SEVERAL_SOURCES, 0, SEVERAL_PUBLISHERS, true, ANSWER.UNTAKEN);
      const inserted = message('plant', 'value', { qos: 2 });
      const start = beginBatch(writer, inserted, 2, true);
      for (const answer of [ANSWER.UNTAKEN, ANSWER.REFUSED]) {
        writeMessage(writer.u53(of('meter')), inserted);
        writer.u16(0x0300 + answer).u8(answer);
      }
      endBatch(writer, start);
      writeTargets(writer, []);
    });
    attach('meter');
  });

world.step('the notes and the mark of a split tenant keep an answer', () => {
  propose(holder, SESSIONS_RANGE, 1, splitCommand(1, UPPER_RANGE, Buffer.from(KEYS.client(TENANT, 'fan-m'))));
  world.pass(3000);
  world.gossip();
  world.forget();
  insertAnswered('plant', 0x0506, ANSWER.REFUSED);
});

for (const version of [16, 17])
  world.step(`a new session is detached in a range of version ${version}`, () => {
    startAnew(0x80 + version, version);
    attach('pump');
    world.forget();
    const left = { attachment: of('pump'), expirySeconds: 0xffff_ffff, will: WILL.DISCARD, sentSeq: 0 };
    gateway.call(OP.INBOX_DETACH, writer => writeDetach(writer, { ...left, nowMs: world.nowMs }));
  });

world.step('a range records that it is in service, and an outage', () => {
  for (const nowMs of [world.nowMs, world.nowMs + ABANDONED_MS])
    holder.ranges.inbox.proposer.submitIn(wholeService(SERVICE.SESSIONS), aliveCommand(nowMs));
  world.settle();
});

const ORDERED_GROUP = '$oshare/pool/reports';

for (const version of [16, 17])
  world.step(`a range of version ${version} gets messages for the named members of an ordered group`, () => {
    startAnew(0x20 + version, version);
    join('backend', ORDERED_GROUP);
    attach('former');
    world.forget();
    for (const clientId of ['backend', 'former'])
      insert(message('reports', 'report'), { to: [{ clientId, group: ORDERED_GROUP, qos: 1 }] });
    if (version === 17) holder.answer(OP.INBOX_RETURNED);
  });

world.step('an ordered group skips an absent member', () => {
  detach('backend', 600, WILL.DISCARD);
  holder.answer(OP.INBOX_HAS_MEMBER);
  world.forget();
  advance(120);
  holder.answer(OP.INBOX_HAS_MEMBER);
});

world.step('a full queue keeps the time of its first drop, and tells it to its connections', () => {
  startAnew(0x71, 17);
  join('viewer', 'meter');
  const limits = ownLimits({ queueMessagesMax: 1 });
  gateway.call(OP.INBOX_SUBSCRIBE, writer => writeSetLimits(writer, of('viewer'), limits, false));
  world.forget();
  for (const payload of ['queued', 'dropped']) insert(message('meter', payload, { retain: true }));
  attach('viewer');
  gateway.call(OP.INBOX_UNSUBSCRIBE, writer => writeRepair(writer, of('viewer'), REPAIR.RUNNING));
});

world.step('a full queue keeps the topic of a dropped deletion, and tells it to its connection', () => {
  insert(message('meter', '', { retain: true }));
  gateway.call(OP.INBOX_UNSUBSCRIBE, writer => writeRepair(writer, of('viewer'), REPAIR.RUNNING));
});

world.step(
  'the journal refers to the messages of a large entry',
  () => {
    startAnew(0x41, 17);
    join('reader', 'kept');
    world.forget();
    insert(message('kept', 'x'.repeat(4096)));
  },
  (label, key) =>
    label === 'stored' && [RECORD.JOURNAL, RECORD.KEPT_ENTRY].some(kind => kind === recordKindOf(key)),
);
