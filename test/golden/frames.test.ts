/** The frames between the threads of different nodes, and the links that carry them. inbox.test.ts has those of stores. */

import { ClassTable } from '../../src/broker/routes/classes.js';
import { Interest } from '../../src/broker/routes/interest.js';
import { Origin } from '../../src/broker/routes/origin.js';
import { Weights } from '../../src/broker/routes/own-set.js';
import { RangeSender } from '../../src/broker/routes/range-sender.js';
import { RouteIndex } from '../../src/broker/routes/route-index.js';
import { Routes } from '../../src/broker/routes/routes.js';
import * as link from '../../src/cluster/links/frames.js';
import { KeyProver } from '../../src/cluster/links/io/key-prover.js';
import { LinkSet } from '../../src/cluster/links/links.js';
import { ByteReader, ByteWriter } from '../../src/common/base/bytes.js';
import { CounterBlock } from '../../src/common/base/metrics.js';
import { DISK_FULL, OP, type Op, STATUS } from '../../src/common/contract/contract.js';
import { unwrapLetter, wrapLetter } from '../../src/common/contract/dead-letters.js';
import { readHostPorts, writeHostPorts } from '../../src/common/contract/host-ports.js';
import { HOST_PEER, type HostList, MODULE, SOLE_THREAD } from '../../src/common/contract/hosts.js';
import {
  INSERT_RESULT,
  readAttached,
  readDetach,
  readQueueLimits,
  WILL,
  writeAttached,
  writeDetach,
  writeQueueLimits,
} from '../../src/common/contract/inbox.js';
import {
  InsertReader,
  readInserted,
  writeInserted,
  writeInsertForOne,
} from '../../src/common/contract/inbox-messages.js';
import { BatchWriter } from '../../src/common/contract/inbox-push.js';
import {
  beginInterest,
  ChangesWriter,
  PLACE,
  readChanges,
  readHello,
  WANTS,
  Want,
  writeHello,
} from '../../src/common/contract/interest.js';
import { listMember, MEMBER } from '../../src/common/contract/member-list.js';
import { Message, NO_CAPACITY, readMessage, writeMessage } from '../../src/common/contract/message.js';
import {
  QOS0_MODE,
  type Qos0Change,
  readQos0Change,
  writeQos0Change,
} from '../../src/common/contract/qos0.js';
import {
  OUTCOME,
  QUEUE_FRAME,
  type QueueFrame,
  readQueueFrame,
  writeQueueFrame,
} from '../../src/common/contract/queues.js';
import { PLACE_ENDED, readRangeSetId, writeRangeSetId } from '../../src/common/contract/range-sets.js';
import {
  FrameStatuses,
  HostPublish,
  REQUESTS_NAME,
  readStatuses,
  TAKE,
  writeHostPublish,
} from '../../src/common/contract/remote.js';
import {
  departureFence,
  LOOKUP,
  OVERTAKEN,
  type RetainFence,
  RetainReader,
  readLookup,
  readLookupKind,
  readStatusHead,
  SET_BY,
  writeOvertaken,
  writeRetain,
  writeStatusHead,
  writeStatusLookup,
} from '../../src/common/contract/retain.js';
import { writeRouteChange } from '../../src/common/contract/routes.js';
import { FLUSH } from '../../src/common/contract/shard.js';
import { readInsertSpans, writeInsertSpans, writeSpans } from '../../src/common/contract/spans.js';
import { BACKEND_STATE } from '../../src/common/contract/store-proxy.js';
import { OPTION } from '../../src/common/contract/subscription.js';
import { readStoredWill, writeStoredWill } from '../../src/common/contract/will.js';
import { type Setter, setterOf, writeSetter } from '../../src/storage/retain/setter.js';
import { StoreWire } from '../../src/storage/store/peer-links.js';
import { StoreProxyClient } from '../../src/storage/store/proxy/client.js';
import { ProxyCredit } from '../../src/storage/store/proxy/credit.js';
import { StoreProxyServer } from '../../src/storage/store/proxy/server.js';
import { type Codec, fields, Golden, textOf } from '../support/golden/golden.js';
import {
  BOUNDARY,
  CLUSTER_KEY,
  FULL_MESSAGE,
  message,
  NOW_MS,
  QUEUE_LIMITS,
  SUBSCRIPTIONS,
  TENANT,
  utf8,
} from '../support/golden/values.js';
import { KEYS, shardRoute } from '../support/unit/broker/routes/route-calls.js';
import { NO_LOG } from '../support/unit/storage/kv/store-harness.js';

const golden = new Golden('frames');

/** Returns the codec of a whole frame without a call id. */
function frame<Value>(
  op: Op,
  write: (writer: ByteWriter, value: Value) => unknown,
  read: (reader: ByteReader) => unknown,
): Codec<Value> {
  const codec = fields<Value>(
    (writer, value) => write(writer.u8(op).u32(0), value),
    reader => {
      reader.skip(5);
      return read(reader);
    },
  );
  return { ...codec, label: 'frame' };
}

/** Collects the frames that a component sends. */
class Wire {
  readonly frames: Buffer[] = [];
  readonly send = (_peer: number, bytes: Uint8Array, start: number, end: number, parts: Uint8Array[] = []) =>
    this.frames.push(Buffer.concat([bytes.subarray(start, end), ...parts])) > 0;
  readonly congested = () => false;

  /** Returns the first frame of each op code. */
  first(...ops: Op[]): string[] {
    return ops.map(op => `frame: ${textOf(this.frames.find(bytes => bytes[0] === op)!)}`);
  }
}

const PEER = HOST_PEER + 1;

function hostList(self: number, other: number): HostList {
  const ports = { matchPort: 1, mqttPorts: [1], storePort: 1, frameVersion: 4, groups: [] };
  // Nodes up to release 0.11.0 set the bit 16, which has no meaning.
  const modules = MODULE.MQTT | MODULE.INBOX | 16;
  const host = { number: 1, id: other, name: 'other', address: 'address', modules, ...ports };
  return { kind: 'hosts', self: { id: self, name: 'self' }, newest: 1, hosts: [host] };
}

// -- Parts of frames ---------------------------------------------------------------------------------------------

golden.codes('status of a reply', { ...STATUS, DISK_FULL });
golden.codes('result of an insertion', INSERT_RESULT);
golden.codes('treatment of a will', WILL);
golden.codes('option of a subscription', OPTION);
golden.codes('quota without room', NO_CAPACITY);
golden.codes('setter of a retained message', SET_BY);

const messages = fields<Message>(writeMessage, reader => readMessage(reader, new Message()));
golden.format('message', messages, FULL_MESSAGE);
golden.format('retained message at QoS 0', messages, message('topic', 'payload', { qos: 0, retain: true }));
golden.format('message with an expiry', messages, message('topic', 'payload', { expirySeconds: 7 }));

golden.format(
  'dead letter',
  fields(
    (writer, letter: Parameters<typeof wrapLetter>[0]) => writeMessage(writer, wrapLetter(letter)),
    reader => unwrapLetter(readMessage(reader, new Message())),
  ),
  {
    message: Object.assign(new Message(), FULL_MESSAGE, { expirySeconds: -1 }),
    reason: 'refused',
    givenUpAtMs: NOW_MS,
  },
);

golden.format('detach request', frame(OP.INBOX_DETACH, writeDetach, readDetach), {
  attachment: 3,
  expirySeconds: 4,
  nowMs: NOW_MS,
  will: WILL.DEFER,
  sentSeq: 5,
});

golden.format(
  'change of the mode of QoS 0',
  frame<Qos0Change>(
    OP.INBOX_SUBSCRIBE,
    (writer, change) => writeQos0Change(writer, 3, undefined, change),
    // The attachment, the empty list of filters and the report on the queue come first.
    reader => reader.skip(15) && readQos0Change(reader),
  ),
  { mode: QOS0_MODE.QUEUED, late: { comparedSeq: 4, firstSeq: 5, entries: [Uint8Array.of(6, 7)] } },
);

golden.format('reply to an attach request', fields(writeAttached, readAttached), {
  attachment: 3,
  sessionPresent: true,
  subscriptions: SUBSCRIPTIONS,
  received: [4, 5, 6],
  nextSeq: 7,
  sentSeq: 8,
  pendingPubrels: [9],
});

const STATUS_STAMP = { connectedMs: NOW_MS - 9, client: 3, nonce: 4 };
const ONLINE = message('state', 'online', { publishedAtMs: NOW_MS });

golden.format(
  'request to retain a status',
  fields(
    (writer, fence: RetainFence) => writeRetain(writer, 'acme', ONLINE, 0, undefined, fence),
    reader => new RetainReader().over(reader).readRest().fence,
  ),
  { stamp: STATUS_STAMP, setBy: SET_BY.WILL, sentMs: NOW_MS + 1, aliveMs: NOW_MS - 2 },
);

golden.codes('verdict on a retained message', OVERTAKEN);
golden.value('end of the reply to an overtaken message', () =>
  writeOvertaken(new ByteWriter(), ONLINE, OVERTAKEN.YES).view(),
);

golden.format(
  'stored status that has prevailed',
  fields(
    (writer, setter: Setter) => {
      writeMessage(writer, ONLINE);
      writeSetter(writer, setter);
    },
    reader => setterOf(reader.raw(reader.remaining)),
  ),
  { stamp: STATUS_STAMP, setBy: SET_BY.CLIENT, decidedMs: NOW_MS + 5 },
);

golden.format(
  'request to retain a status with its due time',
  fields(
    (writer, fence: RetainFence) => writeRetain(writer, 'acme', ONLINE, 0, undefined, fence),
    reader => new RetainReader().over(reader).readRest().fence,
  ),
  {
    stamp: STATUS_STAMP,
    setBy: SET_BY.WILL,
    sentMs: NOW_MS + 1,
    aliveMs: Number.MAX_SAFE_INTEGER,
    dueMs: NOW_MS - 3,
  },
);

golden.format(
  'request to retain a will with an uncertain due time',
  fields(
    (writer, fence: RetainFence) => writeRetain(writer, 'acme', ONLINE, 0, undefined, fence),
    reader => new RetainReader().over(reader).readRest().fence,
  ),
  {
    stamp: STATUS_STAMP,
    setBy: SET_BY.WILL,
    sentMs: NOW_MS + 1,
    aliveMs: Number.MAX_SAFE_INTEGER,
    dueMs: NOW_MS - 3,
    uncertaintyMs: 450,
  },
);

golden.format(
  'fence of a departure',
  fields(
    (writer, fence: RetainFence) => writeRetain(writer, 'acme', ONLINE, 0, undefined, fence),
    reader => new RetainReader().over(reader).readRest().fence,
  ),
  departureFence(STATUS_STAMP),
);

for (const flag of ['hasLeft', 'isConcurrent'])
  golden.format(
    `stored status with its due time and ${flag === 'hasLeft' ? 'a departure' : 'a concurrent one'}`,
    fields(
      (writer, setter: Setter) => {
        writeMessage(writer, ONLINE);
        writeSetter(writer, setter);
      },
      reader => setterOf(reader.raw(reader.remaining)),
    ),
    { stamp: STATUS_STAMP, setBy: SET_BY.WILL, decidedMs: NOW_MS + 5, dueMs: NOW_MS - 3, [flag]: true },
  );

golden.format('head of a concurrent status', fields(writeStatusHead, readStatusHead), {
  decidedMs: NOW_MS,
  client: 3,
  isConcurrent: true,
});

golden.format('stored will with its due time', fields(writeStoredWill, readStoredWill), {
  message: ONLINE,
  origin: { clientId: 'panel', user: 'anna', address: '::1', listener: 'tcp', login: '' },
  stamp: STATUS_STAMP,
  dueMs: NOW_MS - 3,
});

golden.format('stored will with an uncertain due time', fields(writeStoredWill, readStoredWill), {
  message: ONLINE,
  origin: { clientId: 'panel', user: 'anna', address: '::1', listener: 'tcp', login: '' },
  stamp: STATUS_STAMP,
  dueMs: NOW_MS - 3,
  uncertaintyMs: 450,
});

golden.format(
  'lookup of statuses',
  fields(
    (writer, request: Parameters<typeof writeStatusLookup>[1]) =>
      writeStatusLookup(writer, request, ['state']),
    reader => {
      const request = readLookup(reader);
      return readLookupKind(reader) === LOOKUP.STATUSES && request;
    },
  ),
  { tenant: 'acme', nowMs: NOW_MS, messagesMax: 3, bytesMax: 4, cursor: Buffer.alloc(0) },
);

golden.format('head of a found status', fields(writeStatusHead, readStatusHead), {
  decidedMs: NOW_MS,
  client: 3,
});

golden.format(
  'insertion for one session',
  fields(
    (writer, clientId: string) => writeInsertForOne(writer, 'acme', clientId, ONLINE),
    reader => {
      const insert = new InsertReader().over(reader).readRest();
      return insert.isForOne && insert.publisher;
    },
  ),
  'backend',
);

golden.format('reply to an insertion', fields(writeInserted, readInserted), {
  receivers: 3,
  dropped: 4,
  named: [{ clientId: 'full', result: INSERT_RESULT.OVERFLOWED }],
});

golden.format('queue limits that make publishers wait', fields(writeQueueLimits, readQueueLimits), {
  ...QUEUE_LIMITS,
  queueDropPolicy: 'newest',
  mayGrow: false,
  waitsWhenFull: true,
});

golden.format(
  'spans of an insertion',
  fields((writer, { subscribers, groups }: ReturnType<typeof readInsertSpans>) => {
    const encode = (spans: typeof subscribers) => writeSpans(new ByteWriter(), spans).view();
    writeInsertSpans(
      writer,
      encode(subscribers),
      [...groups].map(([group, spans]) => ({ group, spans: encode(spans) })),
    );
  }, readInsertSpans),
  { subscribers: [{ ...BOUNDARY, weight: 3 }], groups: new Map([['group', [{ ...BOUNDARY, weight: 4 }]]]) },
);

golden.lines('batch of queued messages', () => {
  const batch = new BatchWriter();
  for (const entry of ['first entry', 'second entry']) batch.entry(utf8(entry));
  batch.connection(3, 4, 5, 1);
  batch.run(6, 7, 8);
  return [`frame: ${textOf(batch.frame.view())}`];
});

golden.lines('batch whose last messages are skipped', () => {
  const batch = new BatchWriter();
  batch.skip(3, 4, 5);
  return [`frame: ${textOf(batch.frame.view())}`];
});

// -- Messages between mqtt threads -------------------------------------------------------------------------------

golden.codes(
  'rule for a member of a group',
  { ...TAKE, REQUESTS_NAME },
  { PROBE_CAPACITY: 'PROBE_ROOM', REQUESTS_NAME: 'ASKS_NAME' },
);
golden.codes('scope of a flush', FLUSH);

golden.lines('flush', () => [`frame: ${textOf(Uint8Array.of(OP.SHARD_FLUSH))} <call> <scope>`]);

const NO_PACKETS = { passStart: 0, passEnd: 0, passIsV5: false };
const PUBLISHED = {
  qos: 1,
  retain: true,
  source: 3,
  ageMs: 4,
  stampMs: NOW_MS,
  expirySeconds: 5,
  deduplicationId: 6,
  tenant: utf8(TENANT),
  take: TAKE.FOR_SOURCE as number,
  group: utf8('$share/crew/jobs'),
  topic: utf8('topic'),
  origin: Buffer.from(FULL_MESSAGE.origin!),
  properties: Buffer.from(FULL_MESSAGE.properties),
  payload: utf8('payload'),
};

golden.format<typeof PUBLISHED>(
  'message for another node',
  frame(
    OP.HOST_PUBLISH,
    (writer, value) => {
      const { tenant, source, stampMs, ageMs, topic, properties, payload, take, group, deduplicationId } =
        value;
      const extents = {
        propertiesStart: 0,
        propertiesEnd: properties.length,
        payloadStart: 0,
        payloadEnd: payload.length,
      };
      const outgoing = {
        ...value,
        ...extents,
        ...NO_PACKETS,
        publishedAtMs: stampMs,
        topicBytes: topic,
        buffer: payload,
      };
      writeHostPublish(
        writer,
        tenant,
        source,
        stampMs + ageMs,
        outgoing,
        { take, keyBytes: group },
        deduplicationId,
        true,
      );
    },
    reader => {
      const [found, bytes] = [new HostPublish(), reader.bytes];
      found.read(bytes, 0, bytes.length);
      reader.position = reader.end;
      return {
        ...found,
        tenant: bytes.subarray(found.tenantStart, found.tenantEnd),
        group: bytes.subarray(found.groupStart, found.groupEnd),
        topic: bytes.subarray(found.topicStart, found.topicEnd),
        origin: bytes.subarray(found.originStart, found.propertiesStart),
        properties: bytes.subarray(found.propertiesStart, found.propertiesEnd),
        payload: bytes.subarray(found.payloadStart),
      };
    },
  ),
  PUBLISHED,
);

// Each of these sets other flags, so that an exchange of two flags shows.
for (const [name, more, offer, deduplicationId] of [
  ['MQTT 5 packets', { passEnd: 7, passIsV5: true }, null, 0],
  ['MQTT 3 packets for a group', { passEnd: 7 }, { take: TAKE.IDLE, keyBytes: PUBLISHED.group }, 0],
  ['retained message', { retain: true }, null, 0],
  ['message with an expiry', { expirySeconds: 5, qos: 2 }, null, 0],
  ['message with a deduplication id', {}, null, 6],
] as const)
  golden.lines(`${name} for another node`, () => {
    const { tenant, topic, payload } = PUBLISHED;
    const extents = { propertiesStart: 0, propertiesEnd: 0, payloadStart: 0, payloadEnd: 7, ...NO_PACKETS };
    const outgoing = {
      ...message('', ''),
      ...extents,
      topicBytes: topic,
      buffer: payload,
      properties: payload,
      origin: null,
    };
    const writer = new ByteWriter().u8(OP.HOST_PUBLISH).u32(0);
    writeHostPublish(writer, tenant, 3, NOW_MS + 5, { ...outgoing, ...more }, offer, deduplicationId);
    return [`frame: ${textOf(writer.view())}`];
  });

golden.lines('batch that announces a repair', () => {
  const batch = new BatchWriter();
  batch.skip(3, 4, 5, true);
  return [`frame: ${textOf(batch.frame.view())}`];
});

golden.lines('batch for another node', () => {
  const packets = Buffer.from(
    '32 08 0001 61 0001 00 7879 32 0a 0002 6262 0002 02 0101 7a'.replaceAll(' ', ''),
    'hex',
  );
  const extents = { propertiesStart: 8, propertiesEnd: 8, payloadStart: 8, payloadEnd: packets.length };
  const batch = {
    ...message('', ''),
    ...extents,
    topicBytes: utf8('a'),
    buffer: packets,
    properties: packets,
    origin: PUBLISHED.origin,
    passStart: 0,
    passEnd: packets.length,
    passIsV5: true,
  };
  const writer = new ByteWriter().u8(OP.HOST_BATCH).u32(0);
  writeHostPublish(writer, PUBLISHED.tenant, 3, NOW_MS + 5, batch, null, 0, false, true);
  return [`frame: ${textOf(writer.view())}`];
});

golden.lines('retained message for another node that is no status', () => {
  const extents = {
    propertiesStart: 0,
    propertiesEnd: 0,
    payloadStart: 0,
    payloadEnd: 1,
    passStart: 0,
    passEnd: 0,
  };
  const parts = {
    topicBytes: utf8('a'),
    buffer: utf8('x'),
    properties: utf8(''),
    origin: null,
    passIsV5: false,
  };
  const retained = { ...message('', ''), ...extents, ...parts, retain: true };
  const writer = new ByteWriter().u8(OP.HOST_PUBLISH).u32(0);
  writeHostPublish(writer, PUBLISHED.tenant, 3, NOW_MS + 5, retained, null, 0, true, false, false);
  return [`frame: ${textOf(writer.view())}`];
});

golden.format(
  'statuses of the packets of a frame',
  fields(
    (writer, all: ReturnType<typeof readStatuses>) => {
      const statuses = new FrameStatuses();
      for (const status of all.slice(0, -1)) statuses.add(status);
      statuses.write(writer);
    },
    reader => readStatuses(reader, 5, STATUS.OK),
  ),
  [STATUS.OK, STATUS.FULL, STATUS.OK, STATUS.LIMIT, STATUS.OK],
);

golden.codes('outcome of a job', OUTCOME);
golden.codes('kind of a queue frame', QUEUE_FRAME);

for (const [name, body] of Object.entries<QueueFrame['body']>({
  status: { kind: QUEUE_FRAME.STATUS, filter: 'jobs/#', window: 7 },
  'status with jobs': {
    kind: QUEUE_FRAME.STATUS,
    filter: 'jobs/#',
    window: 7,
    unacknowledged: 8,
    takesFollowers: true,
  },
  dismissal: { kind: QUEUE_FRAME.DISMISS },
  'following job': { kind: QUEUE_FRAME.JOB, token: 7, message: message('jobs/one', 'payload'), follows: 8 },
  'last job': { kind: QUEUE_FRAME.LEAVING, token: 7 },
  departure: { kind: QUEUE_FRAME.LEFT },
  outcome: { kind: QUEUE_FRAME.OUTCOME, token: 7, outcome: OUTCOME.UNFIT, reasonCode: 0x87 },
  job: { kind: QUEUE_FRAME.JOB, token: 7, message: message('jobs/one', 'payload') },
}))
  golden.format(`${name} of a queue's member`, frame(OP.QUEUE, writeQueueFrame, readQueueFrame), {
    relayed: 5,
    queue: { tenant: TENANT, name: 'orders' },
    member: 6,
    body,
  });

// -- Filters between match threads -------------------------------------------------------------------------------

golden.codes('kind of interest', WANTS);
golden.codes('place of a part of a set', { ...PLACE, ENDED: PLACE_ENDED });

golden.format(
  'greeting of a match thread',
  {
    ...fields(writeHello, reader => {
      reader.skip(6);
      return readHello(reader);
    }),
    label: 'frame',
  },
  { isHolding: true, ids: [5, 6] },
);

const want = (some: Partial<Want>) => Object.assign(new Want(), some);

const CHANGES = fields(
  (writer, all: [string, Want][]) => {
    const changes = new ChangesWriter(writer);
    for (const [tenant, one] of all) changes.add(tenant, one);
    changes.end();
  },
  reader => {
    const all: unknown[] = [];
    readChanges(reader, (tenant, one) => all.push([tenant, { ...one }]));
    return all;
  },
);

golden.format('changes of filters', CHANGES, [
  [TENANT, want({ filter: 'plain', wants: WANTS.LIVE })],
  [TENANT, want({ filter: 'weighted', wants: WANTS.STORED, weight: 5 })],
  ['other', want({ filter: 'shared', wants: WANTS.QUEUED, group: 'crew', ordered: true, weight: 6 })],
]);

const LIST = Object.entries(MEMBER)
  .map(([name, flag]) => listMember(name, flag))
  .join('');
golden.format('the members of an ordered group', CHANGES, [
  [
    TENANT,
    want({ filter: 'listed', wants: WANTS.STORED, group: 'crew', ordered: true, weight: 4, list: LIST }),
  ],
  [TENANT, want({ filter: 'next', wants: WANTS.LIVE })],
]);

const RANGE_SET = { keySpaceId: 5, epoch: 6, term: 7, boundary: BOUNDARY };
golden.format('id of a range set', fields(writeRangeSetId, readRangeSetId), RANGE_SET);

golden.lines('part of a range set', () => {
  const wire = new Wire();
  const filters = new Weights();
  filters.set(TENANT, want({ filter: 'stored' }), 8);
  const stream = { peer: PEER, hasAll: true, parts: 8 };
  const sender = new RangeSender(wire, new Map());
  sender.add({ id: RANGE_SET, isListed: true, filters, verify: () => undefined } as never);
  sender.requested(stream as never);
  return wire.first(OP.INTEREST_RANGE);
});

function matchThread(id: number, other: number, clock: { nowMs: number }) {
  const [wire, origin] = [new Wire(), new Origin(id)];
  const routes = new Routes(new ClassTable(KEYS), 1000, origin);
  const interest = new Interest({
    env: {
      clock: { wallMs: () => 0, monotonicMs: () => clock.nowMs },
      random: { u32: () => 1 },
      log: NO_LOG,
    },
    counters: new CounterBlock(),
    origin,
    wire,
    caches: { whenApplied: done => done(), onCurrent: () => undefined },
    index: new RouteIndex({ keys: KEYS, groupMembersMax: 1000, storePeers: [] }, null).hosts,
    rangeIndex: { needsRanges: true, takeRange: () => undefined, endRanges: () => undefined },
  });
  interest.onRoutesSynced();
  const add = (filter: string) => {
    const writer = new ByteWriter();
    writeRouteChange(writer, TENANT, [shardRoute(filter, 0)]);
    routes.change(true, new ByteReader(writer.copy()), new ByteWriter());
    interest.flush();
  };
  return { wire, interest, add, carried: 0, meet: () => interest.hosts(hostList(id, other)) };
}

golden.lines('two match threads exchange their filters', () => {
  const clock = { nowMs: 1000 };
  const [one, other] = [matchThread(5, 6, clock), matchThread(6, 5, clock)];
  const carry = () => {
    for (const [from, to] of [
      [one, other],
      [other, one],
      [one, other],
      [other, one],
      [one, other],
    ] as const)
      for (const bytes of from.wire.frames.slice(from.carried, (from.carried = from.wire.frames.length)))
        to.interest.onFrame(PEER, bytes, 0, bytes.length);
  };
  for (const filter of ['early/1', 'early/2']) one.add(filter);
  one.meet();
  other.meet();
  carry();
  one.add('late');
  const range = writeRangeSetId(beginInterest(new ByteWriter(), OP.INTEREST_RANGE).u32(0), RANGE_SET).u8(0);
  other.interest.onFrame(PEER, range.copy(), 0, range.length);
  clock.nowMs = 20_000;
  one.interest.tick();
  carry();
  return [
    ...one.wire.first(OP.INTEREST_SET, OP.INTEREST_CHANGE, OP.INTEREST_BEAT),
    ...other.wire.first(OP.INTEREST_SEEN, OP.INTEREST_BEAT_ACK, OP.INTEREST_REQUEST),
  ];
});

// -- Store threads -----------------------------------------------------------------------------------------------

golden.lines('two stores exchange frames and barriers', () => {
  const wire = new Wire();
  const stores = new StoreWire({ linkSet: { ...wire, overfull: () => false }, linkIdOf: () => 6 } as never);
  stores.hosts(hostList(5, 6));
  stores.frame(7, utf8('raft frame'));
  stores.request(PEER, 8);
  stores.respond(PEER, 9, new Map([[10, 11]]));
  return wire.first(OP.STORE_FRAME, OP.STORE_BARRIER, OP.STORE_BARRIER_DONE);
});

golden.codes('module of a node', MODULE);
golden.codes('state of a backend', BACKEND_STATE);

golden.lines('a frontend uses a backend', () => {
  const wire = new Wire();
  const client = new StoreProxyClient({
    module: MODULE.INBOX,
    wire: { ...wire, isUp: () => true, isStalled: () => false },
    send: () => true,
    mqttPeers: [7, 8],
    matchPeer: 9,
    clock: { monotonicMs: () => 1000 },
    log: NO_LOG,
  });
  client.hosts(hostList(5, 6));
  const epoch = wire.frames[0]!.readUInt32LE(6);
  const state = new ByteWriter().u32(epoch).u8(BACKEND_STATE.STORED | BACKEND_STATE.LED);
  client.receive(PEER, OP.PROXY_STATE, new ByteReader(state.view()));
  const request = new ByteWriter().u8(OP.INBOX_HAS_CAPACITY).u32(10).text(TENANT).text('client');
  client.take(7, request.bytes, 0, request.length);
  client.threadLost(8);
  return wire.first(OP.PROXY_OPEN, OP.PROXY_FRAME, OP.PROXY_LOST);
});

golden.lines('a backend serves a frontend', () => {
  const wire = new Wire();
  const peers: number[] = [];
  const server = new StoreProxyServer({
    wire,
    has: () => true,
    stateOf: () => BACKEND_STATE.STORED,
    joins: peer => void peers.push(peer),
    leaves: () => undefined,
  } as never);
  server.receive(
    PEER,
    OP.PROXY_OPEN,
    MODULE.RETAIN,
    new ByteReader(new ByteWriter().u32(7).u16(1).u16(8).view()),
  );
  server.send(peers[0]!, utf8('reply'), 0, 5);
  server.closeAll();
  const [credit, ack] = [new ProxyCredit(), new ByteWriter()];
  credit.countConsumed(9_000_000);
  credit.writeAck(ack, MODULE.RETAIN);
  wire.frames.push(ack.copy());
  return wire.first(OP.PROXY_STATE, OP.PROXY_FRAME, OP.PROXY_CLOSE, OP.PROXY_ACK);
});

// -- Links -------------------------------------------------------------------------------------------------------

golden.format('ports of a node', fields(writeHostPorts, readHostPorts), {
  frameVersion: 4,
  address: 'node.example',
  matchPort: 5,
  mqttPorts: [6, 7, 8],
  storePort: 9,
  modules: 10,
  groups: [{ name: 'gold', port: 11, modules: 12 }],
  extra: [
    { thread: 13, port: 14 },
    { thread: 15, port: 16 },
  ],
});

golden.format('ports of a node with stored chains', fields(writeHostPorts, readHostPorts), {
  frameVersion: 4,
  address: 'node.example',
  matchPort: 5,
  mqttPorts: [6],
  storePort: 7,
  modules: 8,
  groups: [],
  extra: [],
  chains: ['login', 'rights'],
});

golden.codes('thread of a link', SOLE_THREAD);
golden.codes('kind of a frame on a link', link.KIND);

const NONCE = utf8('nonce of a link.');
const GREETING = { frameVersion: 4, incarnation: 5, received: 6, nonce: NONCE };
golden.format(
  'hello on a link',
  { write: link.writeHello, read: link.readHello },
  { ...GREETING, from: 7, to: 8, shard: 9 },
);
golden.format('welcome on a link', { write: link.writeWelcome, read: link.readWelcome }, GREETING);

for (const keys of [[], [CLUSTER_KEY]])
  golden.lines(`a link ${keys.length === 0 ? 'without' : 'with'} a key opens and carries frames`, () => {
    const sent: Buffer[][] = [[], []];
    const handlers: { onData(bytes: Buffer, start: number, end: number): void }[] = [];
    const connection = (end: number) => ({
      write: (bytes: Buffer) => sent[end]!.push(Buffer.from(bytes)) > 0,
      pause() {},
      resume() {},
      destroy() {},
    });
    let open = () => {};
    const [opener, acceptor] = [5, 6].map(id => {
      const clock = { wallMs: () => NOW_MS, monotonicMs: () => 1000 };
      return new LinkSet({
        env: { clock, random: { u32: () => id + 2 }, log: NO_LOG },
        shard: SOLE_THREAD.STORE,
        hosts: hostList(id, 11 - id),
        handler: { onFrame() {}, onReset() {}, onLost() {}, onDiscarded() {}, onDrained() {} },
        dialer: {
          dial: (_address, _port, handler) => {
            if (id !== 5) return connection(sent.push([]) - 1);
            handlers[0] = handler;
            open = () => handler.onOpen();
            return connection(0);
          },
        },
        prover: Object.assign(new KeyProver(keys, 'realm'), { nonce: () => NONCE }),
        counters: new CounterBlock(),
        schedule: () => undefined,
        bytesMax: 1 << 20,
      });
    }) as [LinkSet, LinkSet];
    for (const body of ['first frame', 'second frame']) opener.send(PEER, utf8(body), 0, body.length);
    opener.tick();
    handlers[1] = acceptor.accept(connection(1));
    open();
    const streams = [Buffer.alloc(0), Buffer.alloc(0)];
    for (const end of [0, 1, 0, 1]) {
      opener.flush();
      // The acceptor acknowledges the frames within a few ticks.
      for (let ticks = 0; end === 1 && sent[1]!.length === 0 && ticks < 100; ticks++) {
        acceptor.tick();
        acceptor.flush();
      }
      const bytes = Buffer.concat(sent[end]!.splice(0));
      streams[end] = Buffer.concat([streams[end]!, bytes]);
      handlers[1 - end]!.onData(bytes, 0, bytes.length);
    }
    return [`opener: ${textOf(streams[0]!)}`, `acceptor: ${textOf(streams[1]!)}`];
  });
