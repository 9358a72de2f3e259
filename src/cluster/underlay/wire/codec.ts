import { TIME_MAX_MS, type TimeSample } from '../../../common/base/common-time.js';
import { Alive } from '../../../common/schema/gen/alive.js';
import { Answer } from '../../../common/schema/gen/answer.js';
import { Conflict } from '../../../common/schema/gen/conflict.js';
import { CrdtAck } from '../../../common/schema/gen/crdt-ack.js';
import { CrdtBuckets } from '../../../common/schema/gen/crdt-buckets.js';
import { CrdtDelta } from '../../../common/schema/gen/crdt-delta.js';
import { CrdtDots } from '../../../common/schema/gen/crdt-dots.js';
import { CrdtRepair } from '../../../common/schema/gen/crdt-repair.js';
import { CrdtRoot } from '../../../common/schema/gen/crdt-root.js';
import { Gone } from '../../../common/schema/gen/gone.js';
import { GoneReason as ReasonCode } from '../../../common/schema/gen/gone-reason.js';
import { Join } from '../../../common/schema/gen/join.js';
import { Message as Kind } from '../../../common/schema/gen/message.js';
import { Notice } from '../../../common/schema/gen/notice.js';
import { Packet as PacketTable } from '../../../common/schema/gen/packet.js';
import { Payload } from '../../../common/schema/gen/payload.js';
import { Ping } from '../../../common/schema/gen/ping.js';
import { PingRequest } from '../../../common/schema/gen/ping-request.js';
import { Refused } from '../../../common/schema/gen/refused.js';
import { Suspect } from '../../../common/schema/gen/suspect.js';
import { CheckedBuffer, MALFORMED, MessageBuilder } from '../../../common/schema/schema.js';
import type { CrdtMessage } from '../../crdt/message.js';
import type { GoneReason, HostRecord, Message, Packet } from '../message.js';
import { addKeySpaces, readClaim } from './codec-claim.js';
import {
  addCrdt,
  readCrdtAck,
  readCrdtBuckets,
  readCrdtDelta,
  readCrdtDots,
  readCrdtRepair,
  readCrdtRoot,
} from './codec-crdt.js';
import {
  addRecord,
  addText,
  checkedHostId,
  checkedIncarnation,
  checkedInteger,
  checkedMs,
  incarnationOf,
  present,
  readRecord,
  u32,
} from './codec-parts.js';

/**
 * Version of the packet's layout (`src/common/schema/underlay.fbs`). It grows only for a change that an older node would
 * misread; everything else is appended, and nodes of neighbouring releases understand each other.
 */
export const PROTOCOL = 1;

/** The limit on messages in a packet, which bounds the work that one packet causes. */
export const PACKET_MESSAGES_MAX = 4_096;

const builder = new MessageBuilder(4096);
const buffer = new CheckedBuffer();
const kinds: number[] = [];
const offsets: number[] = [];

/** Encodes a packet into a new buffer. Receivers reject more than {@link PACKET_MESSAGES_MAX} messages. */
export function encodePacket(packet: Packet): Uint8Array {
  builder.clear();
  const { messages, claim } = packet;
  kinds.length = 0;
  offsets.length = 0;
  for (let at = 0; at < messages.length; at++) addMessage(messages[at]!);
  const messageVector = PacketTable.createMessagesVector(builder, offsets);
  const kindVector = PacketTable.createMessagesTypeVector(builder, kinds);
  const written = addKeySpaces(builder, claim, true);
  const empty = addKeySpaces(builder, claim, false);
  PacketTable.startPacket(builder);
  PacketTable.addStore(builder, claim?.store ?? 0);
  PacketTable.addFrom(builder, packet.from);
  PacketTable.addHlc(builder, packet.hlc);
  PacketTable.addWallMs(builder, packet.wallMs);
  PacketTable.addTimeSinceMs(builder, packet.time?.sinceMs ?? 0);
  PacketTable.addTimeNowMs(builder, packet.time?.nowMs ?? 0);
  PacketTable.addEnvironment(builder, packet.environment);
  PacketTable.addIncarnation(builder, incarnationOf(packet.incarnation));
  PacketTable.addMessages(builder, messageVector);
  PacketTable.addMessagesType(builder, kindVector);
  PacketTable.addWritten(builder, written);
  PacketTable.addEmpty(builder, empty);
  PacketTable.addHasYielded(builder, claim?.hasYielded ?? false);
  PacketTable.addProtocol(builder, PROTOCOL);
  builder.finish(PacketTable.endPacket(builder));
  return builder.asUint8Array().slice();
}

/**
 * Decodes a packet. Returns undefined if it is malformed or has another {@link PROTOCOL}, and skips messages of unknown
 * kinds. It never throws, allocates at most a small multiple of the input's size, and keeps no reference to `bytes`.
 */
export function decodePacket(bytes: Uint8Array): Packet | undefined {
  try {
    return readPacket(PacketTable.getRootAsPacket(buffer.over(bytes), packetTable));
  } catch (error) {
    if (error !== MALFORMED) throw error;
    return undefined;
  } finally {
    buffer.release();
  }
}

// -- Writing -----------------------------------------------------------------------------------------------

const CRDT_KINDS: Readonly<Record<CrdtMessage['kind'], number>> = {
  delta: Kind.CrdtDelta,
  ack: Kind.CrdtAck,
  root: Kind.CrdtRoot,
  buckets: Kind.CrdtBuckets,
  dots: Kind.CrdtDots,
  repair: Kind.CrdtRepair,
};

const REASON_CODES: Readonly<Record<GoneReason, number>> = {
  failed: ReasonCode.Failed,
  left: ReasonCode.Left,
  replaced: ReasonCode.Replaced,
  evicted: ReasonCode.Evicted,
};

function push(kind: number, offset: number): void {
  kinds.push(kind);
  offsets.push(offset);
}

function addMessage(message: Message): void {
  switch (message.kind) {
    case 'ping':
      Ping.startPing(builder);
      Ping.addTarget(builder, message.target);
      Ping.addSequence(builder, u32(message.sequence));
      Ping.addSuspectedNext(builder, incarnationOf(message.suspected) + 1);
      return push(Kind.Ping, Ping.endPing(builder));
    case 'ping-request':
      return push(
        Kind.PingRequest,
        PingRequest.createPingRequest(
          builder,
          u32(message.sequence),
          message.target,
          addText(builder, message.address),
          u32(Math.ceil(message.nackAfterMs)),
        ),
      );
    case 'ack':
      return push(Kind.Ack, Answer.createAnswer(builder, u32(message.sequence), message.target));
    case 'nack':
      return push(Kind.Nack, Answer.createAnswer(builder, u32(message.sequence), message.target));
    case 'mistaken':
      return push(Kind.Mistaken, Answer.createAnswer(builder, u32(message.sequence), message.target));
    case 'join':
      return push(Kind.Join, addJoin(message));
    case 'alive':
      return push(Kind.Alive, Alive.createAlive(builder, addRecord(builder, message.record)));
    case 'refused':
      return push(Kind.Refused, Refused.createRefused(builder, addText(builder, message.why)));
    case 'conflict':
      return push(Kind.Conflict, addConflict(message));
    case 'payload':
      return push(Kind.Payload, addPayload(message.channel, message.bytes));
    case 'crdt':
      return push(CRDT_KINDS[message.message.kind], addCrdt(builder, message.map, message.message));
    default:
      return addRumour(message);
  }
}

function addRumour(message: Extract<Message, { kind: 'suspect' | 'gone' | 'notice' }>): void {
  const incarnation = incarnationOf(message.incarnation);
  switch (message.kind) {
    case 'suspect':
      return push(Kind.Suspect, Suspect.createSuspect(builder, message.id, incarnation, message.by));
    case 'gone': {
      const reason = REASON_CODES[message.reason];
      return push(Kind.Gone, Gone.createGone(builder, message.id, incarnation, reason, message.by));
    }
    case 'notice':
      return push(
        Kind.Notice,
        Notice.createNotice(builder, message.id, incarnation, REASON_CODES[message.reason]),
      );
  }
}

function addJoin(message: Extract<Message, { kind: 'join' }>): number {
  const environment = addText(builder, message.environment);
  const record = addRecord(builder, message.record);
  return Join.createJoin(builder, record, message.expected, message.reply, environment);
}

function addConflict({ record, why, rank, reply, owner }: Extract<Message, { kind: 'conflict' }>): number {
  const text = addText(builder, owner);
  return Conflict.createConflict(builder, addRecord(builder, record), why === 'store', rank, reply, text);
}

function addPayload(channel: string, bytes: Uint8Array): number {
  const vector = bytes.length === 0 ? 0 : builder.createByteVector(bytes);
  return Payload.createPayload(builder, addText(builder, channel), vector);
}

// -- Reading -----------------------------------------------------------------------------------------------

const REASONS: readonly GoneReason[] = ['failed', 'left', 'replaced', 'evicted'];

const packetTable = new PacketTable();
const pingTable = new Ping();
const pingRequestTable = new PingRequest();
const responseTable = new Answer();
const joinTable = new Join();
const aliveTable = new Alive();
const suspectTable = new Suspect();
const goneTable = new Gone();
const noticeTable = new Notice();
const refusedTable = new Refused();
const conflictTable = new Conflict();
const crdtDeltaTable = new CrdtDelta();
const crdtAckTable = new CrdtAck();
const crdtRootTable = new CrdtRoot();
const crdtBucketsTable = new CrdtBuckets();
const crdtDotsTable = new CrdtDots();
const crdtRepairTable = new CrdtRepair();
const payloadTable = new Payload();

function readPacket(table: PacketTable): Packet | undefined {
  if (table.protocol() !== PROTOCOL) return undefined;
  const count = table.messagesLength();
  if (count > PACKET_MESSAGES_MAX || table.messagesTypeLength() !== count) return undefined;
  const messages: Message[] = [];
  for (let at = 0; at < count; at++) {
    const message = readMessage(table, at);
    if (message !== undefined) messages.push(message);
  }
  return {
    environment: table.environment(),
    from: checkedHostId(table.from()),
    incarnation: checkedIncarnation(table.incarnation()),
    hlc: checkedInteger(table.hlc()),
    wallMs: checkedMs(table.wallMs()),
    time: readTime(table),
    claim: readClaim(table),
    messages,
  };
}

function readTime(table: PacketTable): TimeSample | undefined {
  const sinceMs = checkedInteger(table.timeSinceMs());
  const nowMs = checkedInteger(table.timeNowMs());
  if (sinceMs > nowMs || nowMs > TIME_MAX_MS) throw MALFORMED;
  return nowMs === 0 ? undefined : { sinceMs, nowMs };
}

/** Undefined for a message that only a later release knows. */
function readMessage(packet: PacketTable, at: number): Message | undefined {
  switch (packet.messagesType(at)) {
    case Kind.Ping:
      return readPing(packet.messages(at, pingTable));
    case Kind.PingRequest:
      return readPingRequest(packet.messages(at, pingRequestTable));
    case Kind.Ack:
      return readResponse('ack', packet.messages(at, responseTable));
    case Kind.Nack:
      return readResponse('nack', packet.messages(at, responseTable));
    case Kind.Mistaken:
      return readResponse('mistaken', packet.messages(at, responseTable));
    case Kind.Join:
      return readJoin(packet.messages(at, joinTable));
    case Kind.Alive:
      return { kind: 'alive', record: readPart(packet.messages(at, aliveTable)) };
    case Kind.Suspect:
      return readSuspect(packet.messages(at, suspectTable));
    case Kind.Gone:
      return readGone(packet.messages(at, goneTable));
    case Kind.Notice:
      return readNotice(packet.messages(at, noticeTable));
    case Kind.Refused:
      return { kind: 'refused', why: (packet.messages(at, refusedTable) as Refused).why() ?? '' };
    case Kind.Conflict:
      return readConflict(packet.messages(at, conflictTable));
    case Kind.Payload:
      return readPayload(packet.messages(at, payloadTable));
    default:
      return readCrdt(packet, at);
  }
}

function readCrdt(packet: PacketTable, at: number): Message | undefined {
  switch (packet.messagesType(at)) {
    case Kind.CrdtDelta:
      return readCrdtDelta(packet.messages(at, crdtDeltaTable));
    case Kind.CrdtAck:
      return readCrdtAck(packet.messages(at, crdtAckTable));
    case Kind.CrdtRoot:
      return readCrdtRoot(packet.messages(at, crdtRootTable));
    case Kind.CrdtBuckets:
      return readCrdtBuckets(packet.messages(at, crdtBucketsTable));
    case Kind.CrdtDots:
      return readCrdtDots(packet.messages(at, crdtDotsTable));
    case Kind.CrdtRepair:
      return readCrdtRepair(packet.messages(at, crdtRepairTable));
    default:
      return undefined;
  }
}

function readPing(table: Ping): Message {
  return {
    kind: 'ping',
    sequence: table.sequence(),
    target: checkedInteger(table.target()),
    suspected: table.suspectedNext() - 1,
  };
}

function readPingRequest(table: PingRequest): Message {
  return {
    kind: 'ping-request',
    sequence: table.sequence(),
    target: checkedHostId(table.target()),
    address: table.address() ?? '',
    nackAfterMs: table.nackAfterMs(),
  };
}

function readResponse(kind: 'ack' | 'nack' | 'mistaken', table: Answer): Message {
  return { kind, sequence: table.sequence(), target: checkedInteger(table.target()) };
}

function readPart(table: Alive | Join | Conflict): HostRecord {
  return readRecord(present(table.record()));
}

function readJoin(table: Join): Message {
  return {
    kind: 'join',
    record: readPart(table),
    expected: checkedInteger(table.expected()),
    reply: table.reply(),
    environment: table.environment() ?? '',
  };
}

function readConflict(table: Conflict): Message {
  return {
    kind: 'conflict',
    why: table.sameStore() ? 'store' : 'data',
    record: readPart(table),
    rank: table.rank(),
    reply: table.reply(),
    owner: table.owner() ?? '',
  };
}

function readSuspect(table: Suspect): Message {
  return {
    kind: 'suspect',
    id: checkedHostId(table.id()),
    incarnation: checkedIncarnation(table.incarnation()),
    by: checkedInteger(table.by()),
  };
}

function readGone(table: Gone): Message | undefined {
  const id = checkedHostId(table.id());
  const incarnation = checkedIncarnation(table.incarnation());
  const reason = REASONS[table.reason()];
  return reason && { kind: 'gone', id, incarnation, reason, by: checkedInteger(table.by()) };
}

function readNotice(table: Notice): Message | undefined {
  const id = checkedHostId(table.id());
  const incarnation = checkedIncarnation(table.incarnation());
  const reason = REASONS[table.reason()];
  return reason && { kind: 'notice', id, incarnation, reason };
}

function readPayload(table: Payload): Message {
  return { kind: 'payload', channel: table.channel() ?? '', bytes: table.bytesArray()?.slice() ?? NO_BYTES };
}

const NO_BYTES = new Uint8Array(0);
