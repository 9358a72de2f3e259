/** The formats of the replicated store: Raft, the records of ranges, the map, and the messages of clients and balancers. */

import { ByteReader, ByteWriter } from '../../src/common/base/bytes.js';
import { VarintReader, VarintWriter } from '../../src/common/base/varint.js';
import { PHASE } from '../../src/common/contract/placement.js';
import * as state from '../../src/common/contract/state.js';
import { readSessionExport, writeSessionExport } from '../../src/storage/inbox/format/import-commands.js';
import { progressBytes, readProgress } from '../../src/storage/inbox/format/progress.js';
import { writeGrant } from '../../src/storage/inbox/format/queue-commands.js';
import { ATTACH } from '../../src/storage/inbox/format/session-commands.js';
import { BacklogCapacity } from '../../src/storage/inbox/state/backlog-capacity.js';
import { EntryRun, RunMessages } from '../../src/storage/inbox/state/entry-run.js';
import { JournalRecord } from '../../src/storage/inbox/state/journal-record.js';
import { SessionRecord } from '../../src/storage/inbox/state/session-record.js';
import { Tail } from '../../src/storage/inbox/state/tail.js';
import {
  decodeOrder,
  decodeResponse,
  encodeOrder,
  encodeResponse,
  type Order,
  type OrderResponse,
} from '../../src/storage/kv/balance/order-codec.js';
import { DEFAULT_RULES } from '../../src/storage/kv/balance/rules.js';
import { decodeOverrides, encodeOverrides, RULES_KEY } from '../../src/storage/kv/balance/rules-entry.js';
import {
  decodeReplica,
  decodeStore,
  encodeReplica,
  encodeStore,
  replicaKey,
  storeKey,
} from '../../src/storage/kv/balance/status-codec.js';
import {
  readAttempt,
  readResponse,
  writeAttempt,
  writeResponse,
} from '../../src/storage/kv/client/attempt-codec.js';
import { CALL_KIND } from '../../src/storage/kv/client/client.js';
import { ImportProgress, writeStep } from '../../src/storage/kv/coprocessor/import-progress.js';
import { Placements } from '../../src/storage/kv/coprocessor/placements.js';
import type { KvWriter } from '../../src/storage/kv/engine/engine.js';
import { MemoryEngine } from '../../src/storage/kv/engine/memory-engine.js';
import { localKey, SERVICE } from '../../src/storage/kv/keys.js';
import { wholeService } from '../../src/storage/kv/kv.js';
import {
  encodeDelete,
  encodeGet,
  encodeList,
  encodePut,
  MAP_STATUS,
  mapKey,
} from '../../src/storage/kv/map/map-codec.js';
import { GATEWAY_MESSAGE, GatewayWire } from '../../src/storage/kv/propose/gateway-wire.js';
import { ProposalServer } from '../../src/storage/kv/propose/proposal-server.js';
import { decodeMessage, encodeMessage } from '../../src/storage/kv/raft/codec.js';
import { decodeConfiguration, encodeConfiguration } from '../../src/storage/kv/raft/configuration-codec.js';
import { MESSAGE, type Message } from '../../src/storage/kv/raft/message.js';
import { ENTRY, REFUSAL_REASONS } from '../../src/storage/kv/raft/ready.js';
import * as commands from '../../src/storage/kv/replicated/commands.js';
import {
  type Descriptor,
  ROLE,
  readDescriptor,
  writeDescriptor,
} from '../../src/storage/kv/replicated/descriptor.js';
import { Frames, ITEM } from '../../src/storage/kv/replicated/frames.js';
import {
  readBatchHead,
  readEntry,
  readLogState,
  writeBatchHead,
  writeEntry,
  writeLogState,
} from '../../src/storage/kv/replicated/log-records.js';
import { decodeLogNotice, encodeLogNotice } from '../../src/storage/kv/replicated/log-retention.js';
import { ProposalDedup } from '../../src/storage/kv/replicated/proposal-dedup.js';
import { RECORD } from '../../src/storage/kv/replicated/records.js';
import { RunHistory } from '../../src/storage/kv/replicated/run-history.js';
import {
  decodeChunk,
  decodeChunkResponse,
  encodeChunk,
  encodeChunkResponse,
  PART,
  PROGRESS,
} from '../../src/storage/kv/replicated/snapshot.js';
import { TimeMark } from '../../src/storage/kv/replicated/time-mark.js';
import { type Codec, fields, Golden, textOf } from '../support/golden/golden.js';
import { type Selector, type Store, Stores } from '../support/golden/stores.js';
import {
  BOUNDARY,
  NOW_MS,
  PLACEMENT,
  QUEUE_LIMITS,
  SUBSCRIPTIONS,
  TENANT,
  utf8,
} from '../support/golden/values.js';

const golden = new Golden('ranges');

function varints<Value>(
  write: (writer: VarintWriter, value: Value) => unknown,
  read: (bytes: Buffer) => unknown,
): Codec<Value> {
  return {
    write(value) {
      const writer = new VarintWriter();
      write(writer, value);
      return writer.copy();
    },
    read,
  };
}

/** Returns the entries that `work` stores in an empty engine. */
function stored(work: (writer: KvWriter) => void, engine = new MemoryEngine()): string[] {
  const lines: string[] = [];
  engine.write(work, () => undefined);
  engine.scan(
    Uint8Array.of(0),
    Uint8Array.of(255),
    (key, value) => lines.push(`stored: ${textOf(key)} = ${textOf(value)}`) > 0,
  );
  return lines;
}

// -- Raft --------------------------------------------------------------------------------------------------------

const CONFIGURATION = { voters: [2, 5, 9], outgoing: [2, 7], learners: [11] };
const ENTRIES = [
  { term: 23, index: 25, kind: ENTRY.EMPTY, session: 26, sequence: 27, data: utf8('') },
  { term: 26, index: 26, kind: ENTRY.COMMAND, session: 28, sequence: 2 ** 40, data: utf8('command') },
];
const REFUSAL = { kind: MESSAGE.REFUSE, session: 23, sequence: 24, leader: 25 };

golden.codes('kind of a log entry', ENTRY);
golden.format(
  'configuration',
  { write: encodeConfiguration, read: bytes => decodeConfiguration(bytes) },
  CONFIGURATION,
);

for (const [name, body] of Object.entries({
  'pre-vote': { kind: MESSAGE.PRE_VOTE, lastIndex: 23, lastTerm: 24 },
  'answer to a pre-vote': { kind: MESSAGE.PRE_VOTE_RESPONSE, granted: true },
  vote: { kind: MESSAGE.VOTE, lastIndex: 23, lastTerm: 24, force: true },
  'vote of a restored replica': { kind: MESSAGE.VOTE_RESPONSE, granted: true, isRestored: true },
  append: { kind: MESSAGE.APPEND, previousIndex: 24, previousTerm: 19, commit: 20, entries: ENTRIES },
  'answer to an append': {
    kind: MESSAGE.APPEND_RESPONSE,
    match: 23,
    rejected: 24,
    hintIndex: 25,
    hintTerm: 26,
  },
  heartbeat: { kind: MESSAGE.HEARTBEAT, round: 23, commit: 24, quiesce: true },
  'answer to a heartbeat': { kind: MESSAGE.HEARTBEAT_RESPONSE, round: 23 },
  'order to campaign': { kind: MESSAGE.TIMEOUT_NOW },
  proposal: { kind: MESSAGE.PROPOSE, proposals: [{ session: 23, sequence: 24, data: utf8('command') }] },
  read: { kind: MESSAGE.READ, context: 23, lease: true },
  'answer to a read': { kind: MESSAGE.READ_RESPONSE, context: 23, index: 24 },
  'end of a log': { kind: MESSAGE.LOG_END, lastIndex: 23, lastTerm: 24 },
  ...Object.fromEntries(
    REFUSAL_REASONS.map(reason => [
      `refusal as ${reason}`,
      { ...REFUSAL, reason, what: reason === 'aborted' ? 'read' : 'proposal' },
    ]),
  ),
}))
  golden.format(
    `Raft's ${name}`,
    { ...varints(encodeMessage, bytes => decodeMessage(bytes)), label: 'raft message' },
    {
      from: 21,
      to: 22,
      term: 30,
      ...body,
    } as Message,
  );

golden.lines('frame between stores', () => {
  const lines: string[] = [];
  const frames = new Frames(21, 22, (_store, frame) => void lines.push(`bytes: ${textOf(frame)}`));
  frames.add(23, ITEM.GATEWAY, 24, utf8('first item'));
  frames.add(23, ITEM.RAFT, 25, utf8('second item'));
  frames.flush();
  return lines;
});

golden.codes('kind of an item between stores', ITEM, { CHUNK_RESPONSE: 'CHUNK_ANSWER' });
golden.codes('part of a snapshot', PART, { REQUEST: 'QUESTION' });
golden.codes('progress of a snapshot', PROGRESS);
golden.format('chunk of a snapshot', varints(encodeChunk, decodeChunk), {
  from: 21,
  to: 22,
  transfer: 23,
  number: 24,
  part: PART.LAST,
  bytes: utf8('records'),
});
golden.format('notice of the needed log', varints(encodeLogNotice, decodeLogNotice), {
  startsAfter: 21,
  neededAfter: 22,
  missedBytes: 23,
});
golden.format(
  'notice of the needed log for the receiver of a snapshot',
  varints(encodeLogNotice, decodeLogNotice),
  {
    startsAfter: 21,
    neededAfter: 22,
    missedBytes: 23,
    placedBytes: 24,
  },
);
golden.format('answer to a chunk', varints(encodeChunkResponse, decodeChunkResponse), {
  from: 21,
  transfer: 22,
  received: 23,
  progress: PROGRESS.TAKEN,
});

// -- Records and commands of ranges ------------------------------------------------------------------------------

const MEMBERS = [
  { replica: 11, store: 12, role: ROLE.VOTER },
  { replica: 13, store: 14, role: ROLE.LEARNER },
];
const MERGING = { target: 17, targetEpoch: 18, targetMembersAt: 19, at: 20 };
const DESCRIPTOR: Descriptor = {
  id: 3,
  keySpaceId: 4,
  service: SERVICE.SESSIONS,
  version: 10,
  epoch: 5,
  boundary: BOUNDARY,
  members: MEMBERS,
  membersAt: 15,
  changing: true,
  nextReplica: 16,
  merging: MERGING,
  absorbed: [{ range: 21, epoch: 22 }],
  isEmpty: false,
};

golden.codes('role of a replica', ROLE);
golden.codes('outcome of a command', commands.OUTCOME);
golden.format('descriptor', fields(writeDescriptor, readDescriptor), DESCRIPTOR);
golden.format('descriptor that is changing', fields(writeDescriptor, readDescriptor), {
  ...DESCRIPTOR,
  merging: undefined,
});
golden.format('head of a batch in the log', fields(writeBatchHead, readBatchHead), {
  term: 3,
  count: 4,
  hasConfiguration: true,
});
golden.format(
  'entry in the log',
  fields(writeEntry, reader => readEntry(reader, 26, 26)),
  ENTRIES[1]!,
);
golden.format('state of a log', fields(writeLogState, readLogState), {
  replica: 12,
  hardState: { term: 13, vote: 14, commit: 15 },
  applied: 16,
  snapshot: { index: 17, term: 18, configuration: CONFIGURATION },
});

const NEIGHBOUR = {
  ...DESCRIPTOR,
  id: 6,
  epoch: 7,
  merging: undefined,
  boundary: { start: BOUNDARY.end, end: utf8('zzzz') },
};

for (const [name, write] of Object.entries({
  'for a service': () => commands.serviceCommand(11, utf8('command')),
  'with its lowest open number': () => commands.serviceCommand(11, utf8('command'), 12),
  'with a batch in order': () =>
    commands.commandsInOrder(
      11,
      12,
      Buffer.concat([Buffer.alloc(commands.IN_ORDER_HEAD_BYTES), utf8('commands')]),
    ),
  'to split': () => commands.splitCommand(11, 12, utf8('split key')),
  'to change the members': () => commands.configureCommand(21, 22, MEMBERS),
  'to prepare a merge': () => commands.mergeCommand(DESCRIPTOR, NEIGHBOUR)!,
  'to commit a merge': () => commands.commitMergeCommand(DESCRIPTOR, MERGING, 23),
  'to fence a merge': () => commands.fenceCommand(11),
  'to roll a merge back': () => commands.rollBackMergeCommand(11, 12),
  'to recover': () => commands.recoverCommand(11, { nowMs: NOW_MS, child: 12, end: utf8('the end') }),
  'to discard': () => commands.discardCommand(11),
  'to raise the version': () => commands.raiseCommand(11, 12),
}))
  golden.lines(`range command ${name}`, () => [`range command: ${textOf(write())}`]);

golden.lines('applied numbers of a proposer', () =>
  stored(writer => {
    const applied = new ProposalDedup(3);
    applied.open(writer);
    for (const sequence of [9, 10, 11, 12, 13, 20]) applied.mark(4, sequence, 7, 21, writer);
    applied.finish(writer);
  }),
);

golden.lines('runs of a store', () => {
  const engine = new MemoryEngine();
  const history = new RunHistory(engine, { wallMs: () => NOW_MS, monotonicMs: () => 0 }, 0);
  history.setRestored(3, true);
  history.receive(4, new VarintWriter().number(5).number(6).number(7).number(8).copy());
  const lines = stored(writer => history.write(writer, true), engine);
  history.durable();
  return [...lines, `report: ${textOf(history.reportTo(4))}`];
});

golden.lines('time of the last entries of a store', () => {
  const engine = new MemoryEngine();
  return stored(writer => new TimeMark(engine, () => NOW_MS).write(writer, true), engine);
});

golden.value('key of a range with a large id', () =>
  localKey(new ByteWriter(), SERVICE.SESSIONS, 2 ** 40 + 3, 4).view(),
);

golden.value('fingerprints for a merge', () => {
  const [placements, progress] = [
    new Placements(SERVICE.SESSIONS, 3),
    new ImportProgress(SERVICE.SESSIONS, 3),
  ];
  const engine = new MemoryEngine();
  stored(writer => {
    placements.set(PLACEMENT, writer);
    progress.acceptStep(new ByteReader(writeStep(new ByteWriter(), 4, 1).view()), writer);
    progress.finish(writer);
  }, engine);
  return [placements.digest, progress.digest(engine)];
});

// -- A range of the map, from its start to its removal -----------------------------------------------------------

const [RANGE, CHILD] = [0xa1, 0xa2];
const isRecord = (key: Uint8Array) => key[0] === 0x4c && key[1] === 1;

/** Keeps the records of these kinds, and all other lines but deletions. */
const records =
  (...kinds: number[]): Selector =>
  (label, key) =>
    label === 'stored'
      ? !isRecord(key) || kinds.includes(key[2]!)
      : label !== 'deleted' && label !== 'frame' && label !== 'read';

const world = new Stores(golden, records());
let leader: Store;
let follower: Store;
let sequence = 0;

function propose(command: Uint8Array): void {
  const replica = leader.ranges.raft.replica(RANGE)!;
  replica.proposeCommand(77, ++sequence, command);
  leader.ranges.raft.touch(replica);
  world.settle();
}

function configure(...learners: Store[]): void {
  const members = [
    { store: leader.id, role: ROLE.VOTER },
    ...learners.map(({ id }) => ({ store: id, role: ROLE.LEARNER })),
  ];
  leader.ranges.raft.configure(RANGE, 77, ++sequence, members);
  world.until(
    () =>
      follower.ranges.raft.replica(RANGE)?.descriptor?.changing === (learners.length > 0 ? false : undefined),
  );
}

world.step(
  'a store creates a range',
  () => {
    [leader, follower] = [world.add(0xb1), world.add(0xb2)];
    leader.bootstrap(SERVICE.MAP, RANGE);
    world.pass(100);
  },
  records(RECORD.IDENTITY, RECORD.DESCRIPTOR, RECORD.STATE),
);

golden.codes('status of the map', MAP_STATUS);

world.step('the map is changed and read', () => {
  for (const command of [
    encodePut({ key: 'dir/first', value: utf8('first value'), nowMs: NOW_MS }),
    encodePut({ key: 'dir/gone', value: utf8('gone value'), nowMs: NOW_MS + 1 }),
    encodePut({ key: 'dir/last', value: utf8('last value'), nowMs: NOW_MS + 2, expected: 0 }),
    encodePut({ key: 'dir/first', value: utf8('conflict'), nowMs: NOW_MS + 3, expected: 9 }),
    encodeDelete({ key: 'dir/gone', nowMs: NOW_MS + 4, expected: 2 }),
  ])
    propose(commands.serviceCommand(1, command));
  const list = { prefix: 'dir/', from: mapKey('dir/a'), entriesMax: 1, bytesMax: 5000, withValues: true };
  for (const query of [
    encodeGet('dir/last'),
    encodeGet('absent'),
    encodeList(list),
    encodeList({ ...list, entriesMax: 6, withValues: false }),
  ]) {
    const answer = new ByteWriter();
    leader.ranges.raft.query(RANGE, 1, new ByteReader(query), answer);
    world.note('map query', query, '=>', answer.copy());
  }
});

world.step(
  'a range splits',
  () => propose(commands.splitCommand(1, CHILD, mapKey('dir/g'))),
  records(RECORD.DESCRIPTOR),
);

world.step(
  'a new replica gets a snapshot',
  () => {
    configure(follower);
    const chunk = decodeChunk(world.item(ITEM.CHUNK).subarray(1))!;
    world.name(chunk.transfer, 'transfer');
    world.note('snapshot', chunk.bytes);
  },
  records(RECORD.STAGE, RECORD.RECEIVED),
);

world.step(
  'a command is appended to the logs',
  () =>
    propose(commands.serviceCommand(2, encodePut({ key: 'dir/b', value: utf8('logged'), nowMs: NOW_MS }))),
  (label, key) => label === 'stored' && isRecord(key) && key[2] === RECORD.LOG,
);

world.step(
  'a replica that was removed asks whether it is a member',
  () => {
    world.gone.add(follower.id);
    leader.ranges.raft.configure(RANGE, 77, ++sequence, [{ store: leader.id, role: ROLE.VOTER }]);
    world.until(() => leader.ranges.raft.replica(RANGE)!.descriptor!.members.length === 1);
    world.gone.clear();
    world.forget();
    follower.ranges.raft.inquire(RANGE);
    world.settle();
    world.noteItem(ITEM.INQUIRY);
    world.noteItem(ITEM.GONE);
  },
  records(RECORD.TOMBSTONE, RECORD.GARBAGE),
);

world.step(
  'a gateway locates a range and proposes to it',
  () => {
    leader.bootstrap(SERVICE.SESSIONS, 0xa3, { epoch: 9 });
    world.gossip();
    world.forget();
    const { directory } = follower.ranges.inbox.proposer;
    directory.probe(directory.ranges[0]!);
    // The proposal is sent on a wire of its own, so that its numbers are chosen here.
    const { raft } = follower.ranges;
    const server = new ProposalServer(raft, directory, () => undefined, new GatewayWire(raft));
    const address = { epoch: 11, boundary: wholeService(SERVICE.SESSIONS), range: 0xa3, rangeEpoch: 12 };
    server.send(leader.id, address, { session: 13, sequence: 15, lowest: 14, commands: utf8('commands') });
    raft.flushFrames();
    world.settle();
    for (const kind of [
      GATEWAY_MESSAGE.LOCATE,
      GATEWAY_MESSAGE.LOCATIONS,
      GATEWAY_MESSAGE.PROPOSE,
      GATEWAY_MESSAGE.OUTCOME,
    ])
      world.noteItem(ITEM.GATEWAY, kind);
  },
  label => label === 'gateway message',
);

golden.codes('kind of a gateway message', GATEWAY_MESSAGE, { READ_RESPONSE: 'READ_ANSWER' });

// -- Clients of the map, and balancers ---------------------------------------------------------------------------

golden.codes('kind of an attempt', CALL_KIND);

golden.format(
  'attempt',
  varints(writeAttempt, bytes => readAttempt(new VarintReader(bytes), 13)),
  {
    range: 11,
    epoch: 12,
    callKind: CALL_KIND.QUERY,
    session: 13,
    sequence: 20,
    lowest: 14,
    body: utf8('query'),
  },
);

golden.format(
  'answer to an attempt',
  varints(writeResponse, bytes => readResponse(new VarintReader(bytes))),
  {
    sequence: 11,
    outcome: commands.OUTCOME.MERGING,
    output: utf8('output'),
    locations: [
      {
        range: 12,
        epoch: 13,
        boundary: BOUNDARY,
        keySpaceId: 14,
        isEmpty: true,
        term: 15,
        leader: 16,
        stores: [17, 18],
      },
    ],
  },
);

for (const [name, order] of Object.entries<Order>({
  transfer: { kind: 'transfer', range: 1, to: 2 },
  split: { kind: 'split', range: 1, key: utf8('key') },
  merge: { kind: 'merge', range: 1 },
  move: { kind: 'move', range: 1, from: 2, to: 3 },
  recover: { kind: 'recover', range: 1, forced: true },
  recreate: { kind: 'recreate', ...BOUNDARY },
  'list tenants': { kind: 'tenants', range: 1 },
  stop: { kind: 'stopping' },
  drain: { kind: 'drain', wanted: 'yes' },
  'drain for good': { kind: 'drain', wanted: 'for-good' },
  'end a drain': { kind: 'drain', wanted: 'no' },
  'stand back': { kind: 'stand-back' },
  'list balancers': { kind: 'balancers' },
}))
  golden.format(`order to ${name}`, { write: encodeOrder, read: decodeOrder }, order);

const BALANCER = {
  name: 'split',
  running: true,
  commands: 1,
  failures: 2,
  last: 'last',
  lastAgoMs: 3,
  restsMs: 4,
};

for (const [name, answer] of Object.entries<OrderResponse>({
  done: { kind: 'done' },
  begun: { kind: 'begun' },
  refused: { kind: 'refused', why: 'reason', leader: 1 },
  balancers: { kind: 'balancers', balancers: [BALANCER] },
  tenants: { kind: 'tenants', tenants: [{ name: TENANT, count: 1 }], more: 2 },
}))
  golden.format(`answer to an order: ${name}`, { write: encodeResponse, read: decodeResponse }, answer);

golden.format(
  'changed storage rules',
  { write: encodeOverrides, read: decodeOverrides },
  { changes: { voters: 5 }, stopped: ['split'], atMs: NOW_MS },
);
for (const rule of Object.keys(DEFAULT_RULES))
  golden.value(`storage rule ${rule}`, () => typeof DEFAULT_RULES[rule as 'voters']);
golden.value('keys of statuses and rules', () => [storeKey(1000), replicaKey(1000, 2000), RULES_KEY]);

// FlatBuffers omit a flag that is false, so each flag is set once.
for (let flag = 0; flag < 5; flag++)
  golden.format(
    `status of a replica with flag ${flag + 1}`,
    { write: encodeReplica, read: decodeReplica },
    {
      epoch: 3,
      boundary: BOUNDARY,
      replica: 4,
      term: 5,
      members: MEMBERS,
      membersAt: 6,
      keySpaceId: 7,
      version: 10,
      leads: flag === 0,
      isEmpty: flag === 1,
      changing: flag === 2,
      catchingUp: flag === 3,
      restored: flag === 4,
      load: {
        bytes: 21,
        sessions: 22,
        writesPerSecond: 23,
        applyMicros: 24,
        queriesPerSecond: 25,
        queryMicros: 26,
        fanOut: 27,
        splitKey: utf8('split key'),
        epochSinceMs: NOW_MS,
      },
    },
  );

const LAGS = (['log', 'waiting', 'copy', 'install', 'no-room'] as const).map(step => ({
  range: 21,
  step,
  doneBytes: 22,
  leftBytes: 23,
  bytesPerSecond: 24,
  restarts: 25,
}));
for (const [name, isFull, stop, lags, brokenLinks] of [
  ['draining store', false],
  ['full store', true],
  ['store that stops and defers wills', false, { defersWills: true }],
  ['store that stops and publishes wills', false, { defersWills: false }],
  ['store that is behind', false, undefined, LAGS],
  ['store without a broken link', false, undefined, undefined, []],
  ['store with broken links', false, undefined, undefined, [11, 12]],
] as const)
  golden.format(
    `status of a ${name}`,
    { write: encodeStore, read: decodeStore },
    {
      host: 3,
      node: 4,
      thread: 5,
      zone: 'zone',
      name: 'name',
      cores: 6,
      ...(lags && { lags }),
      ...(brokenLinks && { brokenLinks }),
      draining: !isFull,
      isFull,
      ...(stop && { stop }),
      delays: { flushMs: 7, stallMs: 8, slow: 2 },
      capacityBytes: 9,
      services: [SERVICE.MAP, SERVICE.SESSIONS],
      version: 10,
    },
  );

// -- Transfers ---------------------------------------------------------------------------------------------------

golden.codes('state of a transfer', state.STATE);
golden.codes('phase of a move', PHASE);

const { READ, IMPORT, PLACE, PLACEMENTS, TENANTS } = state.STATE_REQUEST;
const service = SERVICE.SESSIONS;
const leaving = { tenant: TENANT, move: 8 };

// Releases up to 0.11.0 sent these requests without their last flag.
for (const [name, request] of Object.entries<state.StateRequest>({
  'an export with stamps from a key': { kind: READ, service, reader: 7, from: utf8('first key'), leaving },
  'an export with stamps': { kind: READ, service, reader: 7, leaving },
}))
  golden.format(
    `request for ${name}`,
    {
      label: 'transfer request',
      write: value => state.encodeStateRequest(value).subarray(0, -1),
      read: bytes => state.readStateRequest(new ByteReader(bytes)),
    },
    request,
  );

for (const [name, request] of Object.entries<state.StateRequest>({
  'an export with owners': { kind: READ, service, reader: 7, leaving },
  'an import': { kind: IMPORT, service, source: 7, at: 8, piece: utf8('piece') },
  'a step of a move': { kind: PLACE, service, placement: PLACEMENT },
  placements: { kind: PLACEMENTS, service, since: 7 },
  tenants: { kind: TENANTS, service, after: TENANT },
}))
  golden.format(
    `request for ${name}`,
    {
      label: 'transfer request',
      write: state.encodeStateRequest,
      read: bytes => state.readStateRequest(new ByteReader(bytes)),
    },
    request,
  );

const pages = fields(state.writeStatePage, state.readStatePage);
const PAGE = { state: state.STATE.LOST, reader: 7, isLast: true, piece: utf8('piece') };
golden.format('inner page of an export', pages, { ...PAGE, isLast: false });
golden.format('last page of an export', pages, PAGE);
golden.format('last page of a store', pages, { ...PAGE, next: utf8('next key') });
golden.format('status of an import', fields(state.writeImportStatus, state.readImportStatus), {
  state: state.STATE.LATER,
  held: 7,
  steps: 8,
  taken: 9,
});
golden.format(
  'status of an import with its skipped records',
  fields(state.writeImportStatus, state.readImportStatus),
  {
    state: state.STATE.OK,
    held: 7,
    steps: 8,
    taken: 9,
    skipped: { expired: 10, present: 11 },
  },
);
golden.format('page of placements', fields(state.writePlacements, state.readPlacements), {
  state: state.STATE.ELSEWHERE,
  change: 7,
  placements: [PLACEMENT],
});

// -- Values of sessions, with the fields that the scenario of inbox.test.ts leaves equal -------------------------

golden.codes('outcome of an attach command', ATTACH);

const DELIVERED = { spans: [BOUNDARY], named: ['member\0group'] };

golden.format('exported session', fields(writeSessionExport, readSessionExport), {
  tenant: TENANT,
  clientId: 'client',
  expirySeconds: 3,
  detachedAtMs: NOW_MS,
  nextSeq: 4,
  sentSeq: 5,
  will: { delaySeconds: 6, dueMs: NOW_MS + 7, value: utf8('will') },
  subscriptions: SUBSCRIPTIONS,
  received: [8, 9, 10],
  pendingPubrels: [11],
  queue: [{ seq: 12, value: utf8('entry') }],
  partlyDelivered: new Map([[13, DELIVERED]]),
  queueLimits: QUEUE_LIMITS,
});

golden.format(
  'progress of a message',
  { write: progressBytes, read: readProgress },
  {
    number: 3,
    members: [{ clientId: 'member', group: 'group', draw: 0, qos: 2, retain: true, ids: [4, 5, 6] }],
    delivered: DELIVERED,
  },
);

const sessions = fields<Partial<SessionRecord>>(
  (writer, some) => Object.assign(new SessionRecord(TENANT, 'client'), some).write(writer),
  reader => new SessionRecord(TENANT, 'client').read(reader),
);

golden.format('record of a session', sessions, {
  instance: 3,
  attachment: 4,
  store: 5,
  storeIncarnation: 6,
  claim: 7,
  lastAttachment: 8,
  expirySeconds: 9,
  willDelaySeconds: 10,
  detachedAtMs: 11,
  willDueMs: 12,
  nextSeq: 13,
  sentSeq: 14,
  queueMessages: 15,
  queueBytes: 16,
  source: 17,
  queueLimits: QUEUE_LIMITS,
  connectedMs: 18,
  grownFromBytes: 19,
});

for (const [name, some] of Object.entries<Partial<SessionRecord>>({
  new: { isNew: true },
  'with a will': { hasWill: true },
  'with a deferred will': { isWillDeferred: true },
  stalled: { isStalled: true },
  'with messages of groups': { hasGroupMessages: true },
}))
  golden.format(`record of a session: ${name}`, sessions, some);

golden.lines('room of a range', () =>
  stored(writer => {
    const room = new BacklogCapacity(3);
    const grant = {
      baseBytes: 4,
      capacityBytes: 5,
      creditBytes: 6,
      shares: { readers: 7, stopsStalled: true },
    };
    room.applyGrant(new ByteReader(writeGrant(new ByteWriter().u53(3), grant).view()));
    room.chargedBytes = 8;
    room.finish(writer);
  }),
);

const OWNER = {
  tenant: TENANT,
  clientId: 'client',
  instance: 11,
  isByClient: true,
  nextSeq: 12,
  queueMessages: 13,
  queueBytes: 14,
};

golden.format<(readonly [line: string, ...fields: unknown[]])[]>(
  'record of the journal',
  {
    write(lines) {
      const record = new JournalRecord();
      for (const [line, ...values] of lines)
        if (line === 'open') record.open(new Tail(10, OWNER));
        else Reflect.apply(record[line as 'close'], record, values);
      return record.lines.view();
    },
    read(bytes) {
      const lines: unknown[] = [];
      const visitor = new Proxy(
        {},
        {
          get:
            (_, line) =>
            (...values: unknown[]) =>
              lines.push([line, ...values]),
        },
      );
      new JournalRecord().replay(bytes, visitor as never);
      return lines;
    },
  },
  [
    ['open', { id: 10, ...OWNER }],
    ['append', 15, utf8('\x02\x01\x00message')],
    ['remove', 16, 17, 18],
    ['removeFirst', 19, 20],
    ['addReceipt', 21, 22],
    ['removeReceipt', 23, 24],
    ['close', 25],
  ],
);

golden.format<{ readonly tails: readonly number[]; readonly values: readonly Uint8Array[] }>(
  'record of the journal with a run',
  {
    write({ tails, values }) {
      const record = new JournalRecord();
      const blobs = new ByteWriter();
      const offsets = [0, ...values.map(value => blobs.blob(value).length)];
      const run = new EntryRun(blobs.bytes, blobs.bytes.buffer, offsets, 0);
      for (const tail of tails) record.appendRun(tail, run);
      return record.lines.view();
    },
    read(bytes) {
      const byTail = new Map<number, Uint8Array[]>();
      const append = (tail: number, value: Uint8Array) => byTail.getOrInsert(tail, []).push(value);
      new JournalRecord().replay(bytes, { append } as never);
      return { tails: [...byTail.keys()], values: byTail.get(27)! };
    },
  },
  { tails: [26, 27], values: [utf8('\x01\x00\x00first'), utf8('\x01\x00\x00second')] },
);

golden.format<{ readonly values: readonly Uint8Array[] }>(
  'record of the journal with a run in a kept entry',
  {
    write({ values }) {
      const record = new JournalRecord();
      const data = utf8('..first--second');
      const writer = { link: () => true } as never;
      record.applying({ data, record: { key: data, dataAt: 35 }, writer });
      const messages = Object.assign(new RunMessages(), {
        bytes: data,
        count: 2,
        starts: [2, 9],
        ends: [7, 15],
        size: 11,
      });
      record.appendRun(28, record.newRun(values[0]!.subarray(0, 3), messages));
      return record.lines.view();
    },
    read(bytes) {
      const record = new JournalRecord();
      record.kept.replayed = number => (number === 1 ? utf8('first--second'.padStart(50)) : undefined);
      const values: Uint8Array[] = [];
      record.replay(bytes, { append: (_: number, value: Uint8Array) => values.push(value) } as never);
      return { values };
    },
  },
  { values: [utf8('\x01\x00\x00first'), utf8('\x01\x00\x00second')] },
);
