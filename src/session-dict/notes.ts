import { VarintReader, VarintWriter } from '../base/varint.js';

/**
 * What hosts tell each other about client ids. A holder is the host of a connection, a keeper the one that everybody asks
 * about its id. Numbers are varints.
 *
 * batch:  byte level, sender's id, epoch, serial, sender's clock in ms, n, n × note
 * answer: byte level, byte status, n, n × note
 *
 * | note | from → to | fields |
 * | --- | --- | --- |
 * | CLAIM | holder → keeper | key, claim, age in ms; a client waits for GRANTED |
 * | KEEP | holder → keeper | the same; this connection stands already |
 * | WILL | holder → executor | key, the will as contract/message.ts writes it (empty: there is none any more), age of the connection |
 * | LEFT | holder → keeper | key, claim: nothing is left |
 * | GRANTED | keeper → holder | claim: all others are closed |
 * | CLOSE | keeper → holder | key, claim, number: what has this id there under this claim or an older one is to end |
 * | CLOSED | holder → keeper | number: it has, and its will is published |
 * | EXECUTED | executor → holder | epoch: the holder was held for dead, and the wills that it told in that epoch are published |
 *
 * key: tenant, a zero, client id. claim: a number of the holder that grows.
 */
export const NOTE = {
  CLAIM: 0,
  KEEP: 1,
  WILL: 2,
  LEFT: 3,
  GRANTED: 4,
  CLOSE: 5,
  CLOSED: 6,
  EXECUTED: 7,
} as const;

export const ANSWER = {
  OK: 0,
  /** The receiver knows nothing of what came before this batch: all is to be told anew, in a new epoch. */
  UNKNOWN: 1,
} as const;

/**
 * The version of batches that this release speaks and reads; each host is written to in the lower one of both. WILL and EXECUTED
 * came with 2.
 */
export const NOTE_VERSION = 2;

export interface Note {
  readonly kind: number;
  /** '' where a number says all. */
  readonly key: string;
  /** Of CLOSED the number of its CLOSE, of EXECUTED the epoch. */
  readonly claim: number;
  /** CLAIM, KEEP, WILL: when it began, by the writer's clock, or, once read, by the reader's. CLOSE: its number. */
  readonly more: number;
  /** Of WILL alone: bytes as a string of as many characters, which takes a tenth of the memory of so small a buffer. */
  readonly will?: string;
}

export interface Batch {
  readonly from: number;
  readonly epoch: number;
  readonly serial: number;
  readonly sentMs: number;
  /** Their ages are still to be made times: `more` is the age. */
  readonly notes: readonly Note[];
}

export interface Answer {
  readonly status: number;
  readonly notes: readonly Note[];
}

const KEY_BYTES_MAX = 2 * 65_535 + 1;
const NOTES_MAX = 4_096;
const NOTE_BYTES_MIN = 2;

export function encodeBatch(level: number, batch: Batch, nowMs: number): Uint8Array {
  const writer = WRITER.reset().byte(level);
  writer.number(batch.from).number(batch.epoch).number(batch.serial).number(batch.sentMs);
  writeNotes(writer, batch.notes, nowMs);
  return writer.copy();
}

export function encodeAnswer(level: number, { status, notes }: Answer, nowMs: number): Uint8Array {
  const writer = WRITER.reset().byte(level).byte(status);
  writeNotes(writer, notes, nowMs);
  return writer.copy();
}

/** Undefined for bytes that are none, or of a level that is not known here. */
export function decodeBatch(bytes: Uint8Array): Batch | undefined {
  const reader = new VarintReader(bytes);
  if (!isKnown(reader.byte())) return undefined;
  const from = reader.number();
  const epoch = reader.number();
  const serial = reader.number();
  const sentMs = reader.number();
  const notes = readNotes(reader);
  return reader.isDone ? { from, epoch, serial, sentMs, notes } : undefined;
}

export function decodeAnswer(bytes: Uint8Array): Answer | undefined {
  const reader = new VarintReader(bytes);
  if (!isKnown(reader.byte())) return undefined;
  const status = reader.byte();
  const notes = readNotes(reader);
  return reader.isDone && status <= ANSWER.UNKNOWN ? { status, notes } : undefined;
}

function isKnown(level: number): boolean {
  return level > 0 && level <= NOTE_VERSION;
}

function writeNotes(writer: VarintWriter, notes: readonly Note[], nowMs: number): void {
  writer.number(notes.length);
  for (const { kind, key, claim, more, will } of notes) {
    writer.byte(kind).number(claim);
    if (isWithoutKey(kind)) continue;
    writeKey(writer, key);
    if (kind === NOTE.WILL) writer.blob(Buffer.from(will!, 'latin1'));
    if (kind === NOTE.CLOSE) writer.number(more);
    else if (kind !== NOTE.LEFT) writer.number(Math.max(0, Math.floor(nowMs - more)));
  }
}

function readNotes(reader: VarintReader): Note[] {
  const notes: Note[] = [];
  const count = reader.count(NOTE_BYTES_MIN);
  if (count > NOTES_MAX) reader.broken = true;
  for (let at = 0; at < count && !reader.broken; at++) {
    const kind = reader.byte();
    const claim = reader.number();
    if (kind > NOTE.EXECUTED) reader.broken = true;
    if (isWithoutKey(kind)) notes.push({ kind, key: '', claim, more: 0 });
    else {
      const key = readKey(reader);
      if (kind === NOTE.WILL) {
        const will = textOf(reader.blob(), 'latin1');
        notes.push({ kind, key, claim, more: reader.number(), will });
      } else notes.push({ kind, key, claim, more: kind === NOTE.LEFT ? 0 : reader.number() });
    }
  }
  return notes;
}

function isWithoutKey(kind: number): boolean {
  return kind === NOTE.GRANTED || kind === NOTE.CLOSED || kind === NOTE.EXECUTED;
}

/** Most are ASCII, for which a loop is faster than a call of the platform. */
function writeKey(writer: VarintWriter, key: string): void {
  const { length } = key;
  const start = writer.length;
  writer.number(length);
  for (let at = 0; at < length; at++) {
    const unit = key.charCodeAt(at);
    if (unit < 128) writer.byte(unit);
    else {
      writer.length = start;
      writer.blob(Buffer.from(key, 'utf8'));
      return;
    }
  }
}

function readKey(reader: VarintReader): string {
  const bytes = reader.blob();
  if (bytes.length > KEY_BYTES_MAX) reader.broken = true;
  return textOf(bytes, 'utf8');
}

function textOf(bytes: Uint8Array, encoding: 'utf8' | 'latin1'): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString(encoding);
}

const WRITER = new VarintWriter(4_096);
