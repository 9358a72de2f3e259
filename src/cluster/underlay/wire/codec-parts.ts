import { HostRecord as RecordTable } from '../../../common/schema/gen/host-record.js';
import { CheckedBuffer, MALFORMED, MessageBuilder } from '../../../common/schema/schema.js';
import type { HostRecord } from '../message.js';

/**
 * The largest incarnation or sequence number on the wire. Larger values, and times above 2^53, are clamped when
 * written, so that no received value can make this host's own packets unreadable.
 */
const U32_MAX = 0xffff_ffff;

/** Largest incarnation: one below the wire's limit, since a ping carries the suspected one plus one. */
export const INCARNATION_MAX = U32_MAX - 1;

/** Returns a required part of a packet, or throws MALFORMED if it is missing. */
export function present<T>(part: T | null): T {
  if (part === null) throw MALFORMED;
  return part;
}

/** A host id, clock or version from the wire: an integer in [0, 2^53). */
export function checkedInteger(value: number): number {
  if (!(value >= 0 && value <= Number.MAX_SAFE_INTEGER && Number.isInteger(value))) throw MALFORMED;
  return value;
}

/** Milliseconds since 1970, perhaps with a fraction. */
export function checkedMs(value: number): number {
  if (!(value >= 0 && value <= Number.MAX_SAFE_INTEGER)) throw MALFORMED;
  return value;
}

/** Checks a host id from the wire. No host has the id 0. */
export function checkedHostId(value: number): number {
  if (value === 0) throw MALFORMED;
  return checkedInteger(value);
}

export function checkedIncarnation(value: number): number {
  if (value > INCARNATION_MAX) throw MALFORMED;
  return value;
}

export function u32(value: number): number {
  return value < U32_MAX ? value : U32_MAX;
}

export function incarnationOf(value: number): number {
  return value < INCARNATION_MAX ? value : INCARNATION_MAX;
}

/** Writes a string and returns its offset. The empty string gets offset 0, which means absent. */
export function addText(builder: MessageBuilder, text: string): number {
  return text === '' ? 0 : builder.createString(text);
}

export function addRecord(builder: MessageBuilder, record: HostRecord): number {
  const name = addText(builder, record.name);
  const address = addText(builder, record.address);
  const version = addText(builder, record.version);
  const agents =
    record.agents.length === 0
      ? 0
      : RecordTable.createAgentsVector(
          builder,
          record.agents.map(agent => builder.createString(agent)),
        );
  RecordTable.startHostRecord(builder);
  RecordTable.addId(builder, record.id);
  RecordTable.addStartedMs(builder, Math.min(record.startedMs, Number.MAX_SAFE_INTEGER));
  RecordTable.addIncarnation(builder, incarnationOf(record.incarnation));
  RecordTable.addName(builder, name);
  RecordTable.addAddress(builder, address);
  RecordTable.addVersion(builder, version);
  RecordTable.addAgents(builder, agents);
  return RecordTable.endHostRecord(builder);
}

/** Throws {@link MALFORMED}. */
export function readRecord(table: RecordTable): HostRecord {
  const count = table.agentsLength();
  const agents: string[] = [];
  for (let at = 0; at < count; at++) agents.push(table.agents(at) ?? '');
  return {
    id: checkedHostId(table.id()),
    incarnation: checkedIncarnation(table.incarnation()),
    name: table.name() ?? '',
    address: table.address() ?? '',
    version: table.version() ?? '',
    startedMs: checkedMs(table.startedMs()),
    agents,
  };
}

const builder = new MessageBuilder(512);
const buffer = new CheckedBuffer();
const recordTable = new RecordTable();

/** Encodes a host's value in the host map into a new buffer. */
export function encodeHostRecord(record: HostRecord): Uint8Array {
  builder.clear();
  builder.finish(addRecord(builder, record));
  return builder.asUint8Array().slice();
}

/** Decodes a host record. Returns undefined for malformed bytes and never throws. */
export function decodeHostRecord(bytes: Uint8Array): HostRecord | undefined {
  try {
    return readRecord(RecordTable.getRootAsHostRecord(buffer.over(bytes), recordTable));
  } catch (error) {
    if (error !== MALFORMED) throw error;
    return undefined;
  } finally {
    buffer.release();
  }
}
