import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { NO_BYTES } from '../base/bytes.js';

/**
 * Main and the stores of its node: main has the cluster and calls, a store thread has the ranges. What other nodes send
 * to a store, and what it sends them, goes through main as opaque bytes. Any frame of a store to another may be lost.
 *
 * KV_OPEN          store → main, once when the thread serves: f64 store, u8 n, n × u8 service that it takes ranges of
 * KV_STANDING      main → store, at first and after each change: u8 settled, f64 own host, u32 n, n × f64 host,
 *                  u8 n, n × u8 service that nothing may begin of
 *                  (the underlay's view; settled: the cluster was found, or there is none to be found)
 * KV_HEARD         main → store: u32 n, n × (text key, u8 present, blob): entries of the shared map are now so
 * KV_PUBLISH       store → main: the same layout: these entries are to be made so
 * KV_FRAME         main → store: the frame of another store
 *                  store → main: f64 store, the frame for it
 * KV_CALL          main → store: u32 caller, one message of its stream of attempts; the first one of a caller opens it
 * KV_CALL_EVENT    main → store: u32 caller, u8 CALL_EVENT
 * KV_ANSWERS       store → main: u32 caller, one message of answers for it
 * KV_CALLER        store → main: u32 caller, u8 CALLER_WANTS
 * KV_STEER         main → store, with a callId: an order of kv/balance; reply: u8 STATUS, its answer
 * KV_STATE         main → store, with a callId: see contract/state.ts; reply: u8 STATUS, its answer
 *
 * Numbers of callers are main's own and never used again. A store thread that starts again has no callers; main fails
 * those that it had.
 */
export const CALL_EVENT = { ENDED: 0, CLOSED: 1 } as const;
export const CALLER_WANTS = { PAUSE: 0, RESUME: 1, END: 2 } as const;

/** KV_OPEN. */
export function writeOpen(writer: ByteWriter, store: number, services: readonly number[]): ByteWriter {
  writer.f64(store).u8(services.length);
  for (const service of services) writer.u8(service);
  return writer;
}

/** The store; main needs no more. */
export function readOpen(reader: ByteReader): number {
  return reader.f64();
}

export interface StoreClusterView {
  readonly isSettled: boolean;
  readonly self: number;
  readonly hosts: ReadonlySet<number>;
  readonly bootstrapped: ReadonlySet<number>;
}

/** KV_STANDING. */
export function writeClusterView(writer: ByteWriter, standing: StoreClusterView): ByteWriter {
  const { isSettled, self, hosts, bootstrapped } = standing;
  writer
    .u8(isSettled ? 1 : 0)
    .f64(self)
    .u32(hosts.size);
  for (const host of hosts) writer.f64(host);
  writer.u8(bootstrapped.size);
  for (const service of bootstrapped) writer.u8(service);
  return writer;
}

export function readClusterView(reader: ByteReader): StoreClusterView {
  const isSettled = reader.u8() === 1;
  const self = reader.f64();
  const hosts = new Set<number>();
  for (let left = reader.u32(); left > 0; left--) hosts.add(reader.f64());
  const bootstrapped = new Set<number>();
  for (let left = reader.u8(); left > 0; left--) bootstrapped.add(reader.u8());
  return { isSettled, self, hosts, bootstrapped };
}

/** An entry of the shared map; without bytes there is none. */
export interface MapEntry {
  readonly key: string;
  readonly bytes: Uint8Array | undefined;
}

/** KV_HEARD, KV_PUBLISH. */
export function writeEntries(writer: ByteWriter, entries: readonly MapEntry[]): ByteWriter {
  writer.u32(entries.length);
  for (const { key, bytes } of entries)
    writer
      .text(key)
      .u8(bytes === undefined ? 0 : 1)
      .blob(bytes ?? NO_BYTES);
  return writer;
}

/** Their bytes are copies. */
export function readEntries(reader: ByteReader): MapEntry[] {
  const entries: MapEntry[] = [];
  for (let left = reader.u32(); left > 0; left--) {
    const key = reader.text();
    const isThere = reader.u8() === 1;
    const bytes = Buffer.from(reader.blob());
    entries.push({ key, bytes: isThere ? bytes : undefined });
  }
  return entries;
}

/** KV_FRAME on its way to main. */
export function writeFrameTo(writer: ByteWriter, store: number, frame: Uint8Array): ByteWriter {
  return writer.f64(store).raw(frame);
}

/** The store that it is for; the frame is the {@link rest}. */
export function readFrameTo(reader: ByteReader): number {
  return reader.f64();
}

/** KV_CALL, KV_ANSWERS. */
export function writeCallerMessage(writer: ByteWriter, caller: number, message: Uint8Array): ByteWriter {
  return writer.u32(caller).raw(message);
}

/** KV_CALL_EVENT with one of {@link CALL_EVENT}, KV_CALLER with one of {@link CALLER_WANTS}. */
export function writeCallerSignal(writer: ByteWriter, caller: number, word: number): ByteWriter {
  return writer.u32(caller).u8(word);
}

/** The caller that each of these begins with; then comes {@link readCallerSignal}, or the message as the {@link rest}. */
export function readCaller(reader: ByteReader): number {
  return reader.u32();
}

export function readCallerSignal(reader: ByteReader): number {
  return reader.u8();
}

/** A copy: a ring's memory is written again, and is shared memory, which not everything that reads bytes takes. */
export function rest(reader: ByteReader): Buffer {
  return Buffer.from(reader.raw(reader.remaining));
}
