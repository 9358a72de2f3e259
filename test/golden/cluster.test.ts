/** Gossip, the overlay, RPC, the registry of client ids, and the hashes on which nodes must agree. */
import { expect } from 'vitest';
import {
  type Batch,
  decodeBatch,
  decodeResponse,
  encodeBatch,
  encodeResponse,
  MESSAGE,
  RESPONSE,
} from '../../src/broker/session-dict/messages.js';
import { dictService } from '../../src/broker/session-dict/service.js';
import { TicketKeys } from '../../src/broker/transport/io/tls/tls-tickets.js';
import { meshNeighbours } from '../../src/cluster/crdt/mesh.js';
import type { CrdtMessage } from '../../src/cluster/crdt/message.js';
import { OrMap } from '../../src/cluster/crdt/or-map.js';
import {
  decodeEntry,
  decodeLinkMessage,
  type EntryValue,
  encodeEntry,
  encodeLinkMessage,
} from '../../src/cluster/overlay/codec.js';
import { MEMBERS, memberKey, WITHDRAWN } from '../../src/cluster/overlay/entry.js';
import { CHANNEL } from '../../src/cluster/overlay/links.js';
import { decodeWithdrawn, Withdrawals, type Withdrawn } from '../../src/cluster/overlay/withdrawals.js';
import { decodeAnnouncement, encodeAnnouncement } from '../../src/cluster/rpc/announcement.js';
import {
  DestinationHeaders,
  END_MARK,
  failureStatus,
  marked,
  STREAM_PATH,
  UNARY_PATH,
} from '../../src/cluster/rpc/io/grpc-wire.js';
import { ServiceView } from '../../src/cluster/rpc/service-view.js';
import { decodeWeights, directiveKey, encodeWeights, UNTAGGED } from '../../src/cluster/rpc/traffic.js';
import { FrameReader } from '../../src/cluster/underlay/io/frame-reader.js';
import { Seal } from '../../src/cluster/underlay/io/seal.js';
import type { Message, Packet } from '../../src/cluster/underlay/message.js';
import { decodePacket, encodePacket } from '../../src/cluster/underlay/wire/codec.js';
import { environmentHash } from '../../src/cluster/underlay/wire/environment.js';
import { decodeRecord, encodeRecord } from '../../src/cluster/underlay/wire/record-bytes.js';
import { NO_BYTES } from '../../src/common/base/bytes.js';
import { digestOf } from '../../src/common/base/digest.js';
import { hashNumber, hashText } from '../../src/common/base/hash.js';
import { HybridClock } from '../../src/common/base/hlc.js';
import { rendezvousPick } from '../../src/common/base/rendezvous.js';
import { BRIDGE_ID_PREFIX } from '../../src/common/contract/bridges.js';
import { DEAD_LETTERS_ID_PREFIX, QUEUE_SOURCE_PREFIX } from '../../src/common/contract/dead-letters.js';
import { NODE_AGENT } from '../../src/common/contract/host-ports.js';
import { FRAME_VERSION_MIN, linkIdOf } from '../../src/common/contract/hosts.js';
import { recipientOf } from '../../src/common/contract/inbox-push.js';
import { QUEUE_ID_PREFIX } from '../../src/common/contract/queues.js';
import { RETURNED_ID_MIN, WILL_ID_MIN } from '../../src/common/contract/will.js';
import { recordIdOf, uuidOf } from '../../src/integrations/connector/sink-record.js';
import { StoredData } from '../../src/program/node/cluster/stored-data.js';
import { kvService, serverIdOf } from '../../src/storage/kv/client/service.js';
import { crc32c } from '../../src/storage/kv/engine/crc32c.js';
import { Golden } from '../support/golden/golden.js';
import { CLUSTER_KEY, FULL_MESSAGE, NOW_MS, TENANT, utf8 } from '../support/golden/values.js';

const golden = new Golden('cluster');

// -- Gossip ------------------------------------------------------------------------------------------------------

const HOST = {
  id: 21,
  incarnation: 22,
  name: 'name',
  address: 'node.example:4800',
  version: '0.6.0',
  startedMs: NOW_MS,
  agents: ['first', 'second'],
};
const ENTRY = { key: 'entry key', replica: 31, counter: 32, value: utf8('value') };
const crdt = (message: CrdtMessage): Message => ({ kind: 'crdt', map: 'map name', message });
const packets = { write: encodePacket, read: decodePacket };
const HEAD: Packet = { environment: 3, from: 4, incarnation: 5, hlc: 6, wallMs: 7, messages: [] };

golden.format('record of a host', { write: encodeRecord, read: decodeRecord }, HOST);

golden.format('packet with a time and a claim', packets, {
  ...HEAD,
  time: { sinceMs: 8, nowMs: 9 },
  claim: {
    store: 10,
    keySpaces: [
      { name: 11, keySpaceId: 12, isWritten: true },
      { name: 13, keySpaceId: 14, isWritten: false },
    ],
    hasYielded: true,
  },
});

for (const [name, message] of Object.entries<Message>({
  ping: { kind: 'ping', sequence: 11, target: 12, suspected: 13 },
  'request for a ping': {
    kind: 'ping-request',
    sequence: 11,
    target: 12,
    address: 'address',
    nackAfterMs: 13,
  },
  acknowledgement: { kind: 'ack', sequence: 11, target: 12 },
  'negative acknowledgement': { kind: 'nack', sequence: 11, target: 12 },
  'mistaken identity': { kind: 'mistaken', sequence: 11, target: 12 },
  join: { kind: 'join', record: HOST, expected: 11, reply: true, environment: 'environment' },
  'live host': { kind: 'alive', record: HOST },
  suspicion: { kind: 'suspect', id: 11, incarnation: 12, by: 13 },
  'failed host': { kind: 'gone', id: 11, incarnation: 12, reason: 'failed', by: 13 },
  'host that left': { kind: 'gone', id: 11, incarnation: 12, reason: 'left', by: 13 },
  'replaced host': { kind: 'gone', id: 11, incarnation: 12, reason: 'replaced', by: 13 },
  'notice of an eviction': { kind: 'notice', id: 11, incarnation: 12, reason: 'evicted' },
  refusal: { kind: 'refused', why: 'reason' },
  'conflict of data': { kind: 'conflict', why: 'data', record: HOST, rank: 11, reply: true, owner: 'owner' },
  'conflict of stores': {
    kind: 'conflict',
    why: 'store',
    record: HOST,
    rank: 11,
    reply: false,
    owner: 'owner',
  },
  payload: { kind: 'payload', channel: 'channel', bytes: utf8('payload') },
  'delta of a map': crdt({ kind: 'delta', seq: 12, entries: [ENTRY], dropped: [13, 14, 15] }),
  'acknowledged delta': crdt({ kind: 'ack', seq: 11 }),
  'root of a map': crdt({ kind: 'root', low: 11, high: 12, count: 13 }),
  'buckets of a map': crdt({
    kind: 'buckets',
    digests: Array.from({ length: 16 }, (_, at) => 12 + at),
    check: 11,
  }),
  'dots of a map': crdt({ kind: 'dots', ranges: [11, 12], dots: [13, 14] }),
  'repair of a map': crdt({ kind: 'repair', entries: [ENTRY], dropped: [11, 12, 13], wanted: [14, 15] }),
}))
  golden.format(`packet: ${name}`, { ...packets, label: 'packet' }, { ...HEAD, messages: [message] });

for (const [name, keys] of Object.entries({
  'no key': [],
  'a key': [CLUSTER_KEY],
  'a pass phrase': ['a public pass phrase'],
})) {
  let seal: Seal;
  golden.format<Uint8Array>(
    `envelope of a packet with ${name}`,
    {
      write(packet) {
        // The prefix of a nonce is random otherwise.
        seal = Object.assign(new Seal(keys), {
          counters: { datagram: { prefix: utf8('a prefix'), next: 3 } },
        });
        return seal.seal(packet, 'datagram', NOW_MS);
      },
      read: bytes => (seal.open(bytes, NOW_MS) as { bytes?: Uint8Array }).bytes,
    },
    utf8('packet'),
  );
}

golden.value('frame of a stream of packets, as the reader finds it', () => {
  const frames: Buffer[] = [];
  new FrameReader(100).push(utf8('\0\0\0\x06packet'), frame => frames.push(frame) > 0);
  return frames;
});

// -- The overlay and RPC -----------------------------------------------------------------------------------------

const linkMessages = { write: encodeLinkMessage, read: decodeLinkMessage };
golden.format('message between members', linkMessages, {
  kind: 'data',
  agent: 'agent',
  target: 3,
  epoch: 4,
  sequence: 5,
  from: 'sender',
  to: 'receiver',
  bytes: utf8('message'),
});
golden.format('acknowledgement between members', linkMessages, {
  kind: 'ack',
  agent: 'agent',
  epoch: 3,
  sequence: 4,
});

golden.format<EntryValue>(
  'entry of a shared map',
  { write: ({ stamp, isOwned, bytes }) => encodeEntry(stamp, isOwned, bytes), read: decodeEntry },
  { stamp: 3, isOwned: true, bytes: utf8('value') },
);

golden.format<Withdrawn>(
  'withdrawn entries',
  {
    write({ floor, stamps }) {
      const withdrawals = new Withdrawals();
      withdrawals.addAll(floor);
      for (const stamp of stamps) withdrawals.add(stamp, 0);
      return withdrawals.encode();
    },
    read: decodeWithdrawn,
  },
  { floor: 3, stamps: new Set([4, 5]) },
);

golden.value('names in the overlay', () => [CHANNEL, MEMBERS, WITHDRAWN, memberKey(1000, 'member')]);
golden.codes('agent of every node', NODE_AGENT);

golden.format(
  'announcement of a server',
  { write: encodeAnnouncement, read: decodeAnnouncement },
  {
    id: 'server',
    address: 'node.example:4801',
    groups: ['gold', 'silver'],
    attributes: { name: 'value' },
    version: '0.6.0',
    draining: true,
  },
);

golden.format('traffic directive', { write: encodeWeights, read: decodeWeights }, { [UNTAGGED]: 3, gold: 4 });
golden.value('map and key of a traffic directive', () => {
  const names: string[] = [];
  const map = (name: string) => {
    names.push(name);
    throw new Error('the view has named its map');
  };
  expect(() => new ServiceView('service', { map } as never, {} as never)).toThrow('named its map');
  return [...names, directiveKey(TENANT)];
});
golden.value('paths of gRPC', () => [UNARY_PATH, STREAM_PATH]);
golden.value('end of a stream, and a body that begins like it', () => [END_MARK, marked(END_MARK)]);

golden.value('destination of a call', () =>
  new DestinationHeaders().of('service/method', { server: 'server', tenant: TENANT } as never, 3).getMap(),
);

for (const kind of [
  'server-not-found',
  'unavailable',
  'throttled',
  'deadline',
  'aborted',
  'unknown-outcome',
] as const)
  golden.value(`failure of a call: ${kind}`, () => {
    const { code, details, metadata } = failureStatus({ kind, detail: 'detail' });
    return [code, details, metadata.getMap()];
  });

for (const { name, methods } of [kvService, dictService])
  for (const method of Object.keys(methods)) golden.value(`method ${name}/${method}`, () => true);

const { request: storeRequests } = kvService.methods.steer;
golden.format(
  'request to one store',
  { write: storeRequests.encode, read: storeRequests.decode },
  { store: 3, order: utf8('order') },
);
golden.value('server of a store', () => serverIdOf(1000));

// -- The registry of client ids ----------------------------------------------------------------------------------

/** A batch holds the ages of connections, so the writer takes their start times. */
const AGE_MS = 21;
const key = `${TENANT}\0cliënt`;
const batches = {
  write: (batch: Batch) => encodeBatch(batch, 2 * AGE_MS),
  read: decodeBatch,
};

const FIELDS: Record<keyof typeof MESSAGE, object> = {
  CLAIM: { key, claim: 20, sinceMs: AGE_MS },
  REGISTER: { key, claim: 20, sinceMs: AGE_MS },
  WILL: { key, will: 'will', sinceMs: AGE_MS, waitMs: 20 },
  RELEASE: { key, claim: 20, sinceMs: 0 },
  GRANTED: { claim: 20 },
  CLOSE: { key, claim: 20, closeId: AGE_MS },
  CLOSED: { closeId: 20 },
  WILLS_PUBLISHED: { epoch: 20 },
  CHECK: { key, checkId: 20, connectedMs: AGE_MS },
  SUPERSEDED: { checkId: 20 },
  NOT_SUPERSEDED: { checkId: 20 },
  REFUSED: { key, claim: 20, user: 'digest' },
  STOPPING: { waitMs: 20 },
};

for (const [name, kind] of Object.entries(MESSAGE)) {
  const message = { kind, ...FIELDS[name as keyof typeof MESSAGE] } as Batch['messages'][number];
  golden.format(`registry: ${name.toLowerCase().replaceAll('_', ' ')}`, batches, {
    from: 13,
    epoch: 14,
    sequence: 15,
    sentMs: 16,
    messages: [message],
  });
}

golden.format('registry: claim of a user', batches, {
  from: 13,
  epoch: 14,
  sequence: 15,
  sentMs: 16,
  messages: [{ kind: MESSAGE.CLAIM, key, claim: 20, sinceMs: AGE_MS, user: 'digest' }],
});

golden.codes('status of the registry', RESPONSE);

golden.format<Parameters<typeof encodeResponse>[0]>(
  'response of the registry',
  { write: response => encodeResponse(response, 0), read: decodeResponse },
  {
    status: RESPONSE.UNKNOWN,
    messages: [
      { kind: MESSAGE.CLOSE, key: `${TENANT}\0client`, claim: 13, closeId: 14 },
      { kind: MESSAGE.GRANTED, claim: 15 },
    ],
  },
);

const { request, response } = dictService.methods.notes;
golden.format('frame of batches', { write: request.encode, read: request.decode }, [
  utf8('first'),
  utf8('second'),
]);
golden.format('frame of responses', { write: response.encode, read: response.decode }, [
  utf8('first'),
  undefined,
  NO_BYTES,
]);

// -- Hashes and placements ---------------------------------------------------------------------------------------

const TEXTS = ['', 'a', TENANT, 'a longer text with ü and 𝄞'];
const IDS = Array.from({ length: 40 }, (_, at) => (at + 1) * 2 ** 40 + at);

golden.value('hashes of texts', () => TEXTS.map(text => hashText(text, 3)));
golden.value('hashes of numbers', () => [0, 1, 2 ** 53 - 1].map(number => hashNumber(number, 3)));
golden.value('hashes of environments', () => TEXTS.map(environmentHash));
golden.value('recipients of pushes', () => TEXTS.map(text => recipientOf(TENANT, text)));
golden.value('digest of a body', () => digestOf(TENANT, utf8('body')));
golden.value('checksums', () => TEXTS.map(utf8).map(bytes => crc32c(bytes, 0, bytes.length, 3)));
golden.value('hosts that keys choose', () =>
  [...TEXTS, 3, 4].map(one => IDS.indexOf(rendezvousPick(one, IDS)!)),
);

golden.value('weighted names that keys choose', () =>
  IDS.map(id => rendezvousPick(id, ['a', 'bb', 'cccc'], name => name.length)!.length).join(''),
);

golden.value('neighbours of a replica', () =>
  meshNeighbours(IDS, IDS[7]!)
    .map(id => IDS.indexOf(id))
    .sort((one, other) => one - other),
);

golden.value('digests of a map', () => {
  const map = new OrMap(3);
  for (const text of TEXTS.slice(1)) map.set(text, utf8('value'));
  return [map.digest.low, map.digest.high, map.digest.buckets()];
});

golden.value('key of TLS tickets', () =>
  new TicketKeys({ all: [utf8('secret')] }, utf8('scope'), false).sealingKey(),
);
golden.value('names of key spaces', () => {
  const statuses = { view: () => ({ stores: [] }), hostOf: () => 0 } as never;
  const data = new StoredData(new Map(['', 'gold'].map(group => [group, { statuses }])));
  const keySpaces = [{ service: 0x73, keySpaceId: 3, isWritten: true }];
  for (const thread of [0, 1]) data.opened(thread, { store: 4 + thread, keySpaces, isReplicated: true });
  return data.keySpaces().map(({ name }) => name);
});

golden.value('stamp of a hybrid clock', () => new HybridClock().next(1_800_000_000_000));
golden.value('ids of stores on links', () => [linkIdOf(1000, 3), linkIdOf(2, 3)]);
golden.value('oldest version of frames', () => FRAME_VERSION_MIN);
golden.value('lowest ids of wills and of returned messages', () => [WILL_ID_MIN, RETURNED_ID_MIN]);
golden.value('client ids of the broker', () => [
  BRIDGE_ID_PREFIX,
  QUEUE_ID_PREFIX,
  DEAD_LETTERS_ID_PREFIX,
  QUEUE_SOURCE_PREFIX,
]);

golden.value('id of a record of a sink', () =>
  uuidOf(
    recordIdOf(FULL_MESSAGE, 2 ** 30 + 3, 'sink', TENANT, (bytes, earlier) =>
      crc32c(bytes, 0, bytes.length, earlier),
    ),
  ),
);
