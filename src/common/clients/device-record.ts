/**
 * The record of a device: its key, a summary of fixed length, and its last connections, newest first. A *row* is a record
 * with only its newest connection. Threads, nodes and the file all use these bytes (ops/devices/feature.ts).
 *
 * The device's timeline (device-timeline.ts) is at the end of the newest connection. A saved record may lack it.
 *
 * In memory a record is a string with one character for each byte. That is far smaller than objects, and such
 * strings sort like the lists of clients.
 */
import { ByteReader, ByteWriter } from '../base/bytes.js';
import type { DisconnectReason } from '../plugin/plugin.js';
import { joinTimelines, readTimeline, secondOf, type Timeline, writeTimeline } from './device-timeline.js';
import type { ClientKey } from './scan.js';

/** The state of a device's latest connection. */
export const OUTCOME = {
  /** The client had an assigned id or ran inside the broker, so its absence means nothing. */
  UNLISTED: 0,
  DISCONNECTED: 1,
  /** The broker has ended the connection through no fault of the device, as in a stop or a drain. */
  SENT_AWAY: 2,
  LOST: 3,
  TAKEN_OVER: 4,
  CONNECTED: 5,
} as const;

/** Says how likely a client id is to belong to a real device. */
export const STANDING = {
  /** Like `ONCE`, but its address has brought many such ids. */
  RANDOM: 0,
  /** The id has had one connection, which was brief or ended with a DISCONNECT. */
  ONCE: 1,
  ESTABLISHED: 2,
} as const;

/** A count is multiplied by 1/e in this time. At a steady rate, it thus equals the events of such a period. */
export const TRAFFIC_PERIOD_MS = 300_000;
const BREAKS_PERIOD_MS = 3_600_000;

/** A record has these many recent connections, and may have one older one that has ended more unusually than the newest. */
export const CONNECTIONS_KEPT = 5;

export interface RecentTraffic {
  messagesIn: number;
  bytesIn: number;
  messagesOut: number;
  bytesOut: number;
}

export interface Summary extends RecentTraffic {
  outcome: number;
  standing: number;
  /** The end of the latest connection, or the present time while it is open. The counts are those of this time. */
  atMs: number;
  /** The time of the last PUBLISH, or 0. */
  publishedAtMs: number;
  /** The recent connections that were lost or taken over. */
  breaks: number;
  /** A saved record may have none; see `timelineOf`. */
  timeline?: Timeline | undefined;
  /** The address and the user of an id that has had one connection. Only `readRow` sets it. */
  origin?: string | undefined;
}

export interface PastConnection extends DisconnectReason {
  readonly connectedAtMs: number;
  readonly atMs: number;
  readonly user: string;
  readonly address: string;
  readonly port: number;
}

export const SUMMARY_BYTES = 38;

/** These texts are stored by their position, so new ones go at the end. */
const COMMON_REASONS = [
  'the client sent DISCONNECT',
  'the client closed its socket without a DISCONNECT',
  'the socket failed with ECONNRESET',
  'no packet arrived within one and a half times the keep-alive',
  'another connection has this client identifier',
  'the server shuts down',
  'another node is to serve this client',
];
/** The severities of those texts. Any other reason of the server or the network has the highest. */
const COMMON_SEVERITIES = [0, 1, 1, 2, 0, 0, 0];
const SEVERITY_MAX = 2;
/** Fills the fields for the end of a connection in the row of an open one. */
export const OPEN: DisconnectReason = { by: 'client', reasonCode: undefined, reason: COMMON_REASONS[0]! };
const CAUSES = ['client', 'server', 'network', 'takeover'] as const;
const NONE = 0xff;
/** A loop copies this many bytes faster than a native call. */
const LOOP_BYTES_MAX = 48;

const keyWriter = new ByteWriter();
const summaryBytes = new Uint8Array(SUMMARY_BYTES);
const fields = new DataView(summaryBytes.buffer);

export function isBreak(outcome: number): boolean {
  return outcome === OUTCOME.LOST || outcome === OUTCOME.TAKEN_OVER;
}

/** Returns whether the client has an assigned id or runs inside the broker, so that nobody expects it to return. */
export function isUnlisted({ outcome, standing }: Summary): boolean {
  return outcome === OUTCOME.UNLISTED || (outcome === OUTCOME.CONNECTED && standing === STANDING.RANDOM);
}

/** Returns the weight of a break of this age. */
export function breakWeight(ageMs: number): number {
  return Math.exp(-Math.max(0, ageMs) / BREAKS_PERIOD_MS);
}

export function trafficWeight(ageMs: number): number {
  return Math.exp(-Math.max(0, ageMs) / TRAFFIC_PERIOD_MS);
}

/** Returns the timeline of a summary, or as much of it as the other fields reveal. */
export function timelineOf({ timeline, standing, atMs, publishedAtMs }: Summary): Timeline {
  if (timeline !== undefined) return timeline;
  const spans = publishedAtMs > 0 ? [secondOf(publishedAtMs), secondOf(publishedAtMs)] : [];
  const isSingle = standing !== STANDING.ESTABLISHED;
  return { isSingle, firstSecond: secondOf(atMs), connectedAtMs: atMs, publishes: spans.length / 2, spans };
}

/** Adds the older of two summaries of a device to the newer one, and returns that. An open connection is the newer. */
export function joinSummaries(one: Summary, other: Summary): Summary {
  const isOneNewer =
    other.outcome !== OUTCOME.CONNECTED && (one.outcome === OUTCOME.CONNECTED || one.atMs > other.atMs);
  const newer = isOneNewer ? one : other;
  const older = isOneNewer ? other : one;
  const weight = trafficWeight(newer.atMs - older.atMs);
  newer.timeline = joinTimelines(timelineOf(older), timelineOf(newer));
  newer.origin = undefined;
  newer.standing = STANDING.ESTABLISHED;
  newer.publishedAtMs = Math.max(newer.publishedAtMs, older.publishedAtMs);
  newer.breaks += older.breaks * breakWeight(newer.atMs - older.atMs);
  newer.messagesIn += older.messagesIn * weight;
  newer.bytesIn += older.bytesIn * weight;
  newer.messagesOut += older.messagesOut * weight;
  newer.bytesOut += older.bytesOut * weight;
  return newer;
}

// -- Keys ----------------------------------------------------------------------------------------------------

/** Returns the UTF-8 of a text, with one character for each byte. */
export function byteString(text: string): string {
  return /[\u0080-\uffff]/.test(text) ? Buffer.from(text).toString('latin1') : text;
}

export function deviceKey({ tenant, clientId }: ClientKey): string {
  return byteString(`${tenant}\0${clientId}\0`);
}

/** Also accepts the beginning of a key. */
export function clientOfKey(key: string): ClientKey {
  const [tenant = '', clientId = ''] = Buffer.from(key, 'latin1').toString().split('\0');
  return { tenant, clientId };
}

/** Returns the position behind the key that begins at `start`. */
export function keyEnd(record: string, start = 0): number {
  return record.indexOf('\0', record.indexOf('\0', start) + 1) + 1;
}

/** Returns a copy of the key that begins at `start`. A part of a string would compare slowly, and keep the whole alive. */
export function keyOf(record: string, start = 0): string {
  const { bytes, length } = writeByteString(keyWriter.reset(), record, start, keyEnd(record, start));
  return bytes.toString('latin1', 0, length);
}

// -- Writers and readers -------------------------------------------------------------------------------------

export function writeByteString(writer: ByteWriter, text: string, start = 0, end = text.length): ByteWriter {
  writer.reserve(end - start);
  if (end - start > LOOP_BYTES_MAX) writer.bytes.write(text.slice(start, end), writer.length, 'latin1');
  else for (let at = start, to = writer.length; at < end;) writer.bytes[to++] = text.charCodeAt(at++);
  writer.length += end - start;
  return writer;
}

export function writeRow(writer: ByteWriter, key: string, summary: Summary): ByteWriter {
  fields.setUint8(0, summary.outcome);
  fields.setUint8(1, summary.standing);
  fields.setFloat64(2, summary.atMs, true);
  fields.setFloat64(10, summary.publishedAtMs, true);
  fields.setFloat32(18, summary.breaks, true);
  fields.setFloat32(22, summary.messagesIn, true);
  fields.setFloat32(26, summary.bytesIn, true);
  fields.setFloat32(30, summary.messagesOut, true);
  fields.setFloat32(34, summary.bytesOut, true);
  return writeByteString(writer, key).raw(summaryBytes);
}

export function readSummary(record: string, start = keyEnd(record)): Summary {
  for (let at = 0; at < SUMMARY_BYTES; at++) summaryBytes[at] = record.charCodeAt(start + at);
  return {
    outcome: fields.getUint8(0),
    standing: fields.getUint8(1),
    atMs: fields.getFloat64(2, true),
    publishedAtMs: fields.getFloat64(10, true),
    breaks: fields.getFloat32(18, true),
    messagesIn: fields.getFloat32(22, true),
    bytesIn: fields.getFloat32(26, true),
    messagesOut: fields.getFloat32(30, true),
    bytesOut: fields.getFloat32(34, true),
    timeline: undefined,
    origin: undefined,
  };
}

/** Reads the summary of a row or a record, with its timeline and origin. */
export function readRow(record: string, start = keyEnd(record)): Summary {
  const summary = readSummary(record, start);
  const connection = start + SUMMARY_BYTES;
  const [timesAt, end] = [timesIn(record, connection), connectionEnd(record, connection)];
  const timelineAt = timelineIn(record, timesAt);
  for (let at = 0; at < 8; at++) summaryBytes[at] = record.charCodeAt(timesAt + at);
  const connectedAtMs = fields.getFloat64(0, true);
  summary.timeline =
    timelineAt < end
      ? readTimeline(record, timelineAt, end, summary, connectedAtMs)
      : { ...timelineOf(summary), connectedAtMs };
  if (!summary.timeline.isSingle) return summary;
  const address = addressAt(record, connection);
  summary.origin = address + record.slice(connection + 8 + address.length, timesAt);
  return summary;
}

/** Writes a connection behind its length, with the timeline of `summary`. Its texts must have less than 64 KB together. */
export function writeConnection(writer: ByteWriter, connection: PastConnection, summary?: Summary): void {
  const { connectedAtMs, atMs, by, reasonCode = NONE, reason, user, address, port } = connection;
  const common = COMMON_REASONS.indexOf(reason);
  const start = writer.u16(0).length;
  writer
    .text(address)
    .u16(port)
    .text(user)
    .f64(connectedAtMs)
    .f64(atMs)
    .u8(CAUSES.indexOf(by))
    .u8(reasonCode);
  if (common < 0) writer.u8(NONE).text(reason);
  else writer.u8(common);
  endConnection(writer, start, summary);
}

/** Copies the connection that begins at `start`, and replaces its timeline with that of `summary` or with none. */
export function copyConnection(writer: ByteWriter, record: string, start: number, summary?: Summary): void {
  const copy = writer.length + 2;
  writeByteString(writer, record, start, timelineIn(record, timesIn(record, start)));
  endConnection(writer, copy, summary);
}

function endConnection(writer: ByteWriter, start: number, summary: Summary | undefined): void {
  if (summary?.timeline !== undefined) writeTimeline(writer, summary.timeline, summary);
  writer.bytes.writeUInt16LE(writer.length - start, start - 2);
}

export function readConnections(record: string): PastConnection[] {
  const bytes = Buffer.from(record, 'latin1');
  const connections: PastConnection[] = [];
  for (let at = keyEnd(record) + SUMMARY_BYTES; at < record.length; at = connectionEnd(record, at)) {
    const reader = new ByteReader(bytes, at + 2);
    const [address, port, user] = [reader.text(), reader.u16(), reader.text()];
    const [connectedAtMs, atMs, by, code] = [reader.f64(), reader.f64(), CAUSES[reader.u8()]!, reader.u8()];
    const reason = COMMON_REASONS[reader.u8()] ?? reader.text();
    const reasonCode = code === NONE ? undefined : code;
    connections.push({ connectedAtMs, atMs, by, reasonCode, reason, user, address, port });
  }
  return connections;
}

/** Returns 0 for a normal end or an open connection, and more for an end that is likelier to explain an outage. */
export function severityOf({
  by,
  reason = '',
}: {
  by?: string | undefined;
  reason?: string | undefined;
}): number {
  if (by !== 'server' && by !== 'network') return 0;
  return COMMON_SEVERITIES[COMMON_REASONS.indexOf(reason)] ?? SEVERITY_MAX;
}

/** Like `severityOf`, for the connection that begins at `start`. */
export function severityAt(record: string, start: number): number {
  const cause = timesIn(record, start) + 16;
  const by = CAUSES[record.charCodeAt(cause)];
  if (by !== 'server' && by !== 'network') return 0;
  return COMMON_SEVERITIES[record.charCodeAt(cause + 2)] ?? SEVERITY_MAX;
}

/** Returns the position behind the connection that begins at `start`. */
export function connectionEnd(record: string, start: number): number {
  return start + 2 + u16In(record, start);
}

/** Returns the address of the connection that begins at `start`, without decoding the rest. */
export function addressAt(record: string, start: number): string {
  return record.slice(start + 6, start + 6 + u16In(record, start + 2));
}

/** Returns the position of the times of the connection that begins at `start`. They follow its address, port and user. */
function timesIn(record: string, start: number): number {
  const user = start + 8 + u16In(record, start + 2);
  return user + 4 + u16In(record, user);
}

/** Returns the position behind a connection's times, cause, reason code and reason. */
function timelineIn(record: string, timesAt: number): number {
  const reason = timesAt + 19;
  return record.charCodeAt(reason - 1) === NONE ? reason + 4 + u16In(record, reason) : reason;
}

function u16In(record: string, at: number): number {
  return record.charCodeAt(at) | (record.charCodeAt(at + 1) << 8);
}

/** Yields the records of a batch, in which each follows its length. */
export function* readRecords(batch: Buffer): Iterable<string> {
  for (let at = 0; at < batch.length;) {
    const end = at + 4 + batch.readUInt32LE(at);
    yield batch.toString('latin1', at + 4, end);
    at = end;
  }
}
