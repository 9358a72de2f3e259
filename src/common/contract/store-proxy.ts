import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { isInboxRequest, OP, type Op } from './contract.js';
import { MODULE } from './hosts.js';

/**
 * Starts a frame between the store thread of a node that lacks a module (the frontend) and that of a node which has it
 * (the backend). The frames use the stores' existing links, and none is answered by call id. An epoch is the period for
 * which a frontend uses one backend.
 *
 * Each frame begins with `u8 op, u32 0, u8 module`. The module is MODULE.INBOX or MODULE.RETAIN, so a frontend may have
 * two backends. Threads are named by their mesh index.
 *
 * | op | direction | body | meaning |
 * | --- | --- | --- | --- |
 * | PROXY_OPEN | to the backend | u32 epoch, u16 n, n × u16 thread | these threads use the backend from now on |
 * | PROXY_FRAME | both | u16 thread, frame | a frame from, or for, a thread of the frontend |
 * | PROXY_LOST | to the backend | u16 thread | the thread has died and been replaced |
 * | PROXY_ACK | both | u53 bytes | the PROXY_FRAME bytes consumed in this epoch, which grants credit |
 * | PROXY_STATE | to the frontend | u32 epoch, u8 {@link BACKEND_STATE} | sent first, and after each change |
 * | PROXY_CLOSE | to the backend | u32 epoch | the frontend has chosen another backend |
 * | PROXY_CLOSE | to the frontend | u32 epoch | the frontend is unknown or no longer served |
 *
 * The first thread in PROXY_OPEN is the match thread, or 0 if that needs no stored filters. Frames that precede the
 * first PROXY_STATE belong to a previous epoch.
 */
export function beginProxyFrame(writer: ByteWriter, op: Op, module: number): ByteWriter {
  return writer.reset().u8(op).u32(0).u8(module);
}

/** The flag bits with which a backend reports its state. */
export const BACKEND_STATE = {
  /** The backend holds everything that was stored before it started. */
  STORED: 1,
  /** The backend's ranges have leaders, so a majority is reachable. */
  LED: 2,
} as const;

export function writeThreads(writer: ByteWriter, threads: readonly number[]): void {
  writer.u16(threads.length);
  for (const thread of threads) writer.u16(thread);
}

export function readThreads(reader: ByteReader): number[] {
  return Array.from({ length: reader.u16() }, () => reader.u16());
}

/** Returns true if the op code of an mqtt thread's request belongs to the module. */
export function isOf(module: number, op: Op): boolean {
  if (module === MODULE.INBOX) return isInboxRequest(op);
  return op === OP.RETAIN_SET || op === OP.RETAIN_BATCH || op === OP.RETAIN_LOOKUP;
}
