import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { NO_BYTES } from '../base/bytes.js';
import { duplicate } from '../base/word-copy.js';

/**
 * Defines the frames between a node's main thread, which has the cluster membership and the RPC calls, and its store
 * threads, which have the ranges. Main relays a store's traffic with other nodes as opaque bytes. Any frame from one
 * store to another may be lost.
 *
 * | op | direction | body |
 * | --- | --- | --- |
 * | KV_OPEN | store → main | f64 store, u8 n, n × u8 service that it replicates; sent once, when the thread is ready |
 * | KV_CLUSTER_VIEW | main → store | u8 settled, f64 own host, u32 n, n × f64 host, u8 n, n × u8 bootstrapped service |
 * | KV_MAP_CHANGED | main → store | u32 n, n × (text key, u8 present, blob): the new entries of the shared map |
 * | KV_PUBLISH | store → main | the same layout: entries to write to the shared map |
 * | KV_FRAME | main → store | a frame from another store |
 * | KV_FRAME | store → main | f64 store, a frame for that store |
 * | KV_CALL | main → store | u32 caller, one message of its stream of attempts; the first message opens the stream |
 * | KV_CALL_EVENT | main → store | u32 caller, u8 CALL_EVENT |
 * | KV_RESPONSES | store → main | u32 caller, one message of replies for that caller |
 * | KV_CALLER | store → main | u32 caller, u8 CALLER_WANTS |
 * | KV_STEER | main → store | an order of kv/balance, with a callId; the reply is u8 STATUS and the reply |
 * | KV_STATE | main → store | a request of contract/state.ts, with a callId; the reply is u8 STATUS and the reply |
 *
 * KV_CLUSTER_VIEW carries the underlay's view, at the start and after each change. The view is settled once the cluster
 * has been found, or if there is none to find. No first range may be created for a bootstrapped service.
 *
 * Main assigns the caller numbers and never reuses them. A restarted store thread has no callers, and main fails the
 * earlier ones.
 */
export const CALL_EVENT = { ENDED: 0, CLOSED: 1 } as const;
export const CALLER_WANTS = { PAUSE: 0, RESUME: 1, END: 2 } as const;

/** Writes the body of KV_OPEN. */
export function writeOpen(writer: ByteWriter, store: number, services: readonly number[]): ByteWriter {
  writer.f64(store).u8(services.length);
  for (const service of services) writer.u8(service);
  return writer;
}

/** Reads the store id from KV_OPEN. Main needs none of the other fields. */
export function readOpen(reader: ByteReader): number {
  return reader.f64();
}

export interface StoreClusterView {
  readonly isSettled: boolean;
  readonly self: number;
  readonly hosts: ReadonlySet<number>;
  readonly bootstrapped: ReadonlySet<number>;
}

/** Writes the body of KV_CLUSTER_VIEW. */
export function writeClusterView(writer: ByteWriter, view: StoreClusterView): ByteWriter {
  const { isSettled, self, hosts, bootstrapped } = view;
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

/** An entry of the shared map. `bytes` is undefined if the entry does not exist. */
export interface MapEntry {
  readonly key: string;
  readonly bytes: Uint8Array | undefined;
}

/** Writes the body of KV_MAP_CHANGED or KV_PUBLISH. */
export function writeEntries(writer: ByteWriter, entries: readonly MapEntry[]): ByteWriter {
  writer.u32(entries.length);
  for (const { key, bytes } of entries)
    writer
      .text(key)
      .u8(bytes === undefined ? 0 : 1)
      .blob(bytes ?? NO_BYTES);
  return writer;
}

/** Reads the body of KV_MAP_CHANGED or KV_PUBLISH, copying the bytes of each entry. */
export function readEntries(reader: ByteReader): MapEntry[] {
  const entries: MapEntry[] = [];
  for (let left = reader.u32(); left > 0; left--) {
    const key = reader.text();
    const isThere = reader.u8() === 1;
    const bytes = duplicate(reader.blob());
    entries.push({ key, bytes: isThere ? bytes : undefined });
  }
  return entries;
}

/** Writes the body of a KV_FRAME from a store to main. */
export function writeFrameTo(writer: ByteWriter, store: number, frame: Uint8Array): ByteWriter {
  return writer.f64(store).raw(frame);
}

/** Reads the destination store of a KV_FRAME. {@link rest} then returns the frame. */
export function readFrameTo(reader: ByteReader): number {
  return reader.f64();
}

/** Writes the body of KV_CALL or KV_RESPONSES. */
export function writeCallerMessage(writer: ByteWriter, caller: number, message: Uint8Array): ByteWriter {
  return writer.u32(caller).raw(message);
}

/**
 * Writes the body of KV_CALL_EVENT, with one of {@link CALL_EVENT}, or of KV_CALLER, with one of {@link CALLER_WANTS}.
 */
export function writeCallerSignal(writer: ByteWriter, caller: number, signal: number): ByteWriter {
  return writer.u32(caller).u8(signal);
}

/** Reads the caller number at the start of a call frame. Continue with {@link readCallerSignal} or {@link rest}. */
export function readCaller(reader: ByteReader): number {
  return reader.u32();
}

export function readCallerSignal(reader: ByteReader): number {
  return reader.u8();
}

/** Copies the rest of a frame. The ring will be overwritten, and some APIs do not accept shared memory. */
export function rest(reader: ByteReader): Buffer {
  return duplicate(reader.raw(reader.remaining));
}
