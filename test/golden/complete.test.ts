/** Checks that each kind of frame, command, read and key in the product's tables occurs in the golden files. */

import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { OP } from '../../src/common/contract/contract.js';
import { RECORD as EXPORTED, STATE_REQUEST } from '../../src/common/contract/state.js';
import { Message as GOSSIP } from '../../src/common/schema/gen/message.js';
import { Packet } from '../../src/common/schema/gen/packet.js';
import { CheckedBuffer } from '../../src/common/schema/schema.js';
import { INBOX_COMMAND } from '../../src/storage/inbox/format/commands.js';
import { DATA, KIND, NUMBER_BYTES } from '../../src/storage/inbox/format/keys.js';
import { READ } from '../../src/storage/inbox/format/read-kinds.js';
import { SERVICE } from '../../src/storage/kv/keys.js';
import { GATEWAY_MESSAGE } from '../../src/storage/kv/propose/gateway-wire.js';
import { MESSAGE } from '../../src/storage/kv/raft/message.js';
import { COMMAND } from '../../src/storage/kv/replicated/commands.js';
import { RECORD } from '../../src/storage/kv/replicated/records.js';
import { RETAIN_COMMAND } from '../../src/storage/retain/commands.js';
import { allWith } from '../support/golden/golden.js';
import { filesIn } from '../support/project-files.js';

/** These frames never leave their process, so a release may change them. */
const LOCAL_FRAMES = [
  OP.ROUTES_MATCH,
  OP.ROUTES_ADD,
  OP.ROUTES_REMOVE,
  OP.ROUTES_CHANGED,
  OP.ROUTES_SYNCED,
  OP.ROUTES_CONFIRM,
  OP.ROUTES_LOAD,
  OP.ROUTES_RANGE,
  OP.INBOX_SERVED,
  OP.RETAIN_WILL,
  OP.RETAIN_BATCH,
  OP.DICT_CLAIM,
  OP.DICT_RELEASE,
  OP.DICT_KICK,
  OP.DICT_CHECK,
  OP.DICT_PROBE,
  OP.DICT_WILL_DUE,
  OP.SHARD_EVICT,
  OP.SHARD_PUBLISH,
  OP.SHARD_SHARED,
  OP.SHARD_SHARED_PACKETS,
  OP.SHARD_ANNOUNCE,
  OP.SHARD_PACKETS,
  OP.BACKEND_LOST,
  OP.KV_OPEN,
  OP.KV_CLUSTER_VIEW,
  OP.KV_MAP_CHANGED,
  OP.KV_PUBLISH,
  OP.KV_FRAME,
  OP.KV_CALL,
  OP.KV_CALL_EVENT,
  OP.KV_RESPONSES,
  OP.KV_CALLER,
  OP.KV_STEER,
  OP.KV_STATE,
];

const firstBytes = (label: string) => allWith(label).map(bytes => bytes[0]!);
const keys = allWith('stored');
const LOCAL = 0x4c;

/** The rest of each key of a client, behind `s tenant 0 z client-id 0`. */
const ofClients = keys
  .filter(key => key[0] === SERVICE.SESSIONS && key[key.indexOf(0) + 1] === KIND.CLIENTS)
  .map(key => key.subarray(key.indexOf(0, key.indexOf(0) + 1) + 1));

/** Finds the kinds of keys that single files declare for themselves, as `const KIND_NAME = 0x61`. */
function kindsInSource(): Record<string, number> {
  const found = filesIn('src')
    .filter(path => path.endsWith('.ts'))
    .flatMap(path =>
      [...readFileSync(path, 'utf8').matchAll(/const (KIND_\w+) = (0x[\da-f]{2});/g)].map(
        ([, name, kind]) => [`${name} in ${path}`, Number(kind)],
      ),
    );
  expect(found.length).toBeGreaterThan(0);
  return Object.fromEntries(found);
}

type Table = Readonly<Record<string, number | string>>;

function lacking(table: Table, found: readonly (number | null | undefined)[]): string[] {
  return Object.keys(table).filter(name => typeof table[name] === 'number' && !found.includes(table[name]));
}

it.each<[string, Table, readonly (number | null | undefined)[]]>([
  ['frame', OP, [...firstBytes('frame'), ...LOCAL_FRAMES]],
  ['command of the inbox', INBOX_COMMAND, firstBytes('inbox command')],
  ['command for retained messages', RETAIN_COMMAND, firstBytes('retain command')],
  ['command of a range', COMMAND, firstBytes('range command')],
  ['read', READ, firstBytes('read')],
  ['Raft message', MESSAGE, firstBytes('raft message')],
  ['gateway message', GATEWAY_MESSAGE, [...firstBytes('gateway message'), GATEWAY_MESSAGE.READ]],
  ['request of a transfer', STATE_REQUEST, firstBytes('transfer request')],
  ['exported record', EXPORTED, firstBytes('exported')],
  [
    'gossip message',
    GOSSIP,
    [
      GOSSIP.NONE,
      ...allWith('packet').map(bytes =>
        Packet.getRootAsPacket(new CheckedBuffer().over(bytes)).messagesType(0),
      ),
    ],
  ],
  ['service', SERVICE, keys.map(key => key[0])],
  // Only release 0.2.0 and older wrote keys of the kind NAME.
  ['key of a client', KIND, [...ofClients.map(rest => rest[0]), KIND.CLIENTS, KIND.NAME]],
  [
    'key of a session',
    DATA,
    ofClients.filter(rest => rest[0] === KIND.DATA).map(rest => rest[1 + NUMBER_BYTES]),
  ],
  ['record of a store', RECORD, keys.filter(key => key[0] === LOCAL && key[1] === 1).map(key => key[2])],
])('every %s has golden bytes', (_, table, found) => {
  expect(lacking(table, found)).toEqual([]);
});

it('every other key of a range or a tenant has golden bytes', () => {
  const found = keys.filter(key => key[1] !== 1).map(key => key[key[0] === LOCAL ? 6 : key.indexOf(0) + 1]);
  expect(lacking(kindsInSource(), found)).toEqual([]);
});
