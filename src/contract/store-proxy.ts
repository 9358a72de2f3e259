import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { OP } from './contract.js';
import { MODULE } from './hosts.js';

/**
 * What the store thread of a node that lacks a module (its *guest*) and that of a node which has it (its *home*) say to each
 * other, by the links that they have anyway. No frame is answered by its call id.
 *
 * Each frame begins with `u8 op, u32 0, u8 module`, one of MODULE.INBOX and MODULE.RETAIN: a guest may have two homes.
 *
 * PROXY_OPEN    guest → home: u32 stay, u16 n, n × u16 thread. Threads of the guest's node, by their mesh index, ask the home
 *               from now on; the first is the match thread, 0 if it is not to be told anything
 * PROXY_FRAME   guest → home: u16 thread, the frame that it has sent; home → guest: u16 thread, the frame for it
 * PROXY_LOST    guest → home: u16 thread: it died, and has a successor
 * PROXY_ACK   both: u53 bytes of FRONTEND_FRAMEs taken since the stay began, so that the other may send as many more
 * PROXY_STATE   home → guest: u32 stay, u8 {@link BACKEND_STATE}: at first, and when it changes. What comes before it is of a
 *               former stay
 * PROXY_CLOSE    guest → home: u32 stay: it has another home. home → guest: it is not known, or not served any more
 */
export function beginProxyFrame(writer: ByteWriter, op: number, module: number): ByteWriter {
  return writer.reset().u8(op).u32(0).u8(module);
}

/** Bits. */
export const BACKEND_STATE = {
  /** All is here that was stored before the home came. */
  STORED: 1,
  /** A majority answers. */
  LED: 2,
} as const;

export function writeThreads(writer: ByteWriter, threads: readonly number[]): void {
  writer.u16(threads.length);
  for (const thread of threads) writer.u16(thread);
}

export function readThreads(reader: ByteReader): number[] {
  return Array.from({ length: reader.u16() }, () => reader.u16());
}

/** Whether a request of an mqtt thread is for that module. */
export function isOf(module: number, op: number): boolean {
  return module === MODULE.INBOX
    ? op >= OP.INBOX_ATTACH && op <= OP.INBOX_RELEASED
    : op === OP.RETAIN_SET || op === OP.RETAIN_LOOKUP;
}
