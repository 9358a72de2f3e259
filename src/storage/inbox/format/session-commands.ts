/** Encodes the commands that attach, detach and end sessions, and that maintain their range. */

import { type ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { Status } from '../../../common/contract/contract.js';
import { STATUS } from '../../../common/contract/contract.js';
import type { Answers, Attached, Owned } from '../../../common/contract/inbox.js';
import {
  NOT_ATTACHED,
  readAttached,
  WILL,
  writeAnswers,
  writeAttached,
  writeAttachment,
  writeDetach,
  writeOwned,
} from '../../../common/contract/inbox.js';
import type { Placement } from '../../../common/contract/placement.js';
import { readPlacement, writePlacement } from '../../../common/contract/placement.js';
import { type DueRepair, writeDueRepair } from '../../../common/contract/queue-repair.js';
import { readDeduplicationId } from '../../../common/contract/will.js';
import { copyOf } from '../../kv/keys.js';
import type { CommandKind } from './commands.js';
import { INBOX_COMMAND } from './commands.js';
import type { SessionInstance } from './keys.js';

// -- ATTACH and ATTACH_AS ----------------------------------------------------------------------------------------

/** Identifies an ATTACH by the store that proposes it, its incarnation, and its request counter. */
export interface ClaimId {
  readonly store: number;
  readonly storeIncarnation: number;
  readonly claim: number;
}

/** An ATTACH that names this as the range's newest number is never superseded. */
export const SEEN_ALL = Number.MAX_SAFE_INTEGER;

/**
 * Starts an ATTACH: u53 store, u53 store incarnation, u32 claim, u53 newest known number of the range. The body of
 * INBOX_ATTACH follows.
 */
export function writeClaim(writer: ByteWriter, id: ClaimId, seen: number): ByteWriter {
  return writer.u8(INBOX_COMMAND.ATTACH).u53(id.store).u53(id.storeIncarnation).u32(id.claim).u53(seen);
}

export function readClaim(reader: ByteReader): { readonly id: ClaimId; readonly seen: number } {
  const id = { store: reader.u53(), storeIncarnation: reader.u53(), claim: reader.u32() };
  return { id, seen: reader.u53() };
}

/** ATTACH_AS attaches under the gateway's number: u53 attachment, which `readAttachment` reads, and the fields of ATTACH. */
export function writeAttachAs(writer: ByteWriter, attachment: number, attach: Uint8Array): ByteWriter {
  return writeAttachment(writer.u8(INBOX_COMMAND.ATTACH_AS), attachment).raw(attach, 1);
}

/** The first byte of the output of both commands. */
export const ATTACH = {
  DONE: 0,
  /** An earlier session of the client has an unpublished will. The gateway repeats the command after its publication. */
  LATER: 1,
  /** A newer connection has attached, or any other since this command was proposed. */
  SUPERSEDED: 2,
} as const;

/** DONE is followed by the reply to INBOX_ATTACH. Before its lastQueuedSeq stand u53 instance and u53 lastAttachment. */
export function writeAttachDone(
  output: ByteWriter,
  attached: Attached,
  { instance, lastAttachment }: { readonly instance: number; readonly lastAttachment: number },
  lastQueuedSeq: number,
  answers: Answers | undefined,
  repair?: DueRepair,
): void {
  writeAttached(output.u8(ATTACH.DONE).u8(STATUS.OK), attached);
  output.u53(instance).u53(lastAttachment).u53(lastQueuedSeq);
  if (repair !== undefined || answers !== undefined) writeDueRepair(output, repair);
  if (answers !== undefined) writeAnswers(output, answers);
}

/** If no session was attached, the reply ends before those three numbers. */
export function writeNotAttached(output: ByteWriter, status: Status): void {
  writeAttached(output.u8(ATTACH.DONE).u8(status), NOT_ATTACHED);
}

/** Refuses an ATTACH because the session belongs to another user. */
export function writeAttachOwned(output: ByteWriter, owned: Owned): void {
  writeOwned(output.u8(ATTACH.DONE).u8(STATUS.OWNED), owned);
}

export function readAttachDone(output: ByteReader) {
  const { bytes, position: start, end } = output;
  const attached = output.u8() === STATUS.OK ? readAttached(output) : NOT_ATTACHED;
  if (attached.attachment === 0)
    return { attached, instance: 0, lastAttachment: 0, reply: bytes.subarray(start, end) };
  const head = bytes.subarray(start, output.position);
  const [instance, lastAttachment] = [output.u53(), output.u53()];
  return { attached, instance, lastAttachment, reply: Buffer.concat([head, output.raw(output.remaining)]) };
}

/** SUPERSEDED is followed by the range's u53 newest number, and the session's u53 connectedMs if it has one. */
export function writeSuperseded(output: ByteWriter, newest: number, connectedMs: number): void {
  output.u8(ATTACH.SUPERSEDED).u53(newest);
  if (connectedMs !== 0) output.u53(connectedMs);
}

export function readSuperseded(output: ByteReader) {
  return { newest: output.u53(), connectedMs: output.remaining > 0 ? output.u53() : undefined };
}

// -- The ends of connections and sessions ------------------------------------------------------------------------

/** Detaches the sessions that were attached through `store` in any incarnation but this one. */
export interface DetachStore {
  readonly store: number;
  readonly incarnation: number;
  readonly nowMs: number;
  /** True if the store is the range's only one, so that no client could reconnect while it was down. */
  readonly isAlone: boolean;
}

/** DETACH_STORE: u53 store, u53 incarnation, u53 nowMs, u8 isAlone. */
export function detachStoreCommand({ store, incarnation, nowMs, isAlone }: DetachStore): Uint8Array {
  const writer = new ByteWriter(32).u8(INBOX_COMMAND.DETACH_STORE);
  return writer.u53(store).u53(incarnation).u53(nowMs).u8(Number(isAlone)).view();
}

export function readDetachStore(reader: ByteReader): DetachStore {
  return { store: reader.u53(), incarnation: reader.u53(), nowMs: reader.u53(), isAlone: reader.u8() === 1 };
}

/** Detaches some of those sessions, so that no single command takes long. */
export interface DetachLost {
  readonly nowMs: number;
  readonly attachments: readonly number[];
}

/** DETACH_LOST: u53 nowMs, and u53 attachments up to the end. */
export function detachLostCommand({ nowMs, attachments }: DetachLost): Uint8Array {
  return writeAttachments(new ByteWriter(64).u8(INBOX_COMMAND.DETACH_LOST).u53(nowMs), attachments).view();
}

export function readDetachLost(reader: ByteReader): DetachLost {
  return { nowMs: reader.u53(), attachments: readAttachments(reader) };
}

/** A session that a stop has left attached. */
export interface LeftSession {
  readonly attachment: number;
  readonly expirySeconds: number;
}

/** ALIVE says that a range is in service (state/downtime.ts): u53 nowMs. It needs storage format 17. */
export function aliveCommand(nowMs: number): Uint8Array {
  return new ByteWriter(16).u8(INBOX_COMMAND.ALIVE).u53(nowMs).view();
}

export function readAlive(reader: ByteReader): number {
  return reader.u53();
}

/** Returns the DETACH that the stop has not proposed. Its connection may have sent any of the queued messages. */
export function detachLeftCommand(
  { attachment, expirySeconds }: LeftSession,
  defersWill: boolean,
  nowMs: number,
): Uint8Array {
  const writer = new ByteWriter(32).u8(INBOX_COMMAND.DETACH);
  const will = defersWill ? WILL.DEFER : WILL.KEEP;
  writeDetach(writer, { attachment, expirySeconds, nowMs, will, sentSeq: Number.MAX_SAFE_INTEGER });
  return writer.view();
}

export function writeAttachments(writer: ByteWriter, attachments: readonly number[]): ByteWriter {
  for (const attachment of attachments) writer.u53(attachment);
  return writer;
}

export function readAttachments(reader: ByteReader): number[] {
  const attachments: number[] = [];
  while (reader.remaining > 0) attachments.push(reader.u53());
  return attachments;
}

/** Names the `x`, `v` or `g` entries (keys.ts) that are due. */
export interface DueEntries {
  readonly nowMs: number;
  readonly entries: readonly { readonly tenant: string; readonly key: Uint8Array }[];
  /** In EXPIRE, the tenant's `sessionExpirySecondsMax`. */
  readonly limitSeconds?: number | undefined;
}

/** EXPIRE and WILLS_DUE: u53 nowMs, u32 n, n × (tenant, blob key), [u32 limitSeconds]. COLLECT has no nowMs. */
export function dueCommand(kind: CommandKind, { nowMs, entries, limitSeconds }: DueEntries): Uint8Array {
  const writer = new ByteWriter(1024).u8(kind);
  if (kind !== INBOX_COMMAND.COLLECT) writer.u53(nowMs);
  writer.u32(entries.length);
  for (const { tenant, key } of entries) writer.text(tenant).blob(key);
  if (limitSeconds) writer.u32(limitSeconds);
  return writer.view();
}

export function readDue(kind: CommandKind, reader: ByteReader): DueEntries {
  const nowMs = kind === INBOX_COMMAND.COLLECT ? 0 : reader.u53();
  const readEntry = () => ({ tenant: reader.text(), key: copyOf(reader.blob()) });
  const entries = Array.from({ length: reader.u32() }, readEntry);
  return { nowMs, entries, limitSeconds: reader.remaining > 0 ? reader.u32() : undefined };
}

/** WILL_DONE removes a will that has been published: tenant, client id, u53 instance, optional u53 deduplication id. */
export function writeWillDone(writer: ByteWriter, will: SessionInstance, deduplicationId: number): void {
  writer
    .u8(INBOX_COMMAND.WILL_DONE)
    .text(will.tenant)
    .text(will.clientId)
    .u53(will.instance)
    .u53(deduplicationId);
}

export function readWillDone(reader: ByteReader): SessionInstance & { readonly deduplicationId: number } {
  const [tenant, clientId, instance] = [reader.text(), reader.text(), reader.u53()];
  return { tenant, clientId, instance, deduplicationId: readDeduplicationId(reader) };
}

// -- The range ---------------------------------------------------------------------------------------------------

/** PLACE takes one step of a tenant's move (kv/coprocessor/placements.ts): Placement, u53 nowMs. */
export function placeCommand(placement: Placement, nowMs: number): Uint8Array {
  return writePlacement(new ByteWriter(64).u8(INBOX_COMMAND.PLACE), placement).u53(nowMs).view();
}

export function readPlace(reader: ByteReader): { readonly placement: Placement; readonly nowMs: number } {
  return { placement: readPlacement(reader), nowMs: reader.u53() };
}

/** REKEY converts some sessions to the current key layout (migrate/rekey.ts): tenant. */
export function rekeyCommand(tenant: string): Uint8Array {
  return new ByteWriter(64).u8(INBOX_COMMAND.REKEY).text(tenant).view();
}

export function readRekey(reader: ByteReader): string {
  return reader.text();
}

/** NUMBERS advances the range's counter: u32 count [u53 last number]. */
export function numbersCommand(count: number): Uint8Array {
  return new ByteWriter(8).u8(INBOX_COMMAND.NUMBERS).u32(count).copy();
}

export function readNumbers(reader: ByteReader): number {
  return reader.u32();
}
