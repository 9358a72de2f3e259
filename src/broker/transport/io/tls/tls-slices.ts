/**
 * Chooses how much a TLS connection encrypts at once, which is `ClientSocket.sliceBytes`. A slice of up to 16 KiB is one record.
 *
 * | slices | for | because |
 * | --- | --- | --- |
 * | small | a new connection | many devices have 2 kB for a record, do not say so, and close at a larger one |
 * | narrow | a fast connection | they fit into Node's smallest buffer. Node and uWS keep a connection's largest buffer until it closes |
 * | wide | a few busy connections | they save system calls |
 *
 * A connection is fast once it is sent a large packet, which fills whole records with any broker, or more in a short time
 * than a radio link carries. Retained messages do not count, because a device would fail at the same one after each reconnect.
 *
 * Each small slice costs a system call. OpenSSL can cut a slice into small records for far less, but Node.js cannot undo that
 * setting, and bulk data then takes up to twice the CPU time. A connection therefore gets a trial with small slices, in which it
 * may turn out to be fast. OpenSSL cuts its slices if the trial is too long, if its listener has a fixed size, or if many trials
 * begin together, as in a fleet that gets the same messages.
 */
import { PacketBoundaries } from '../packet-boundaries.js';

export const RECORD_BYTES_MAX = 16_384;
/** A record of this size fits into 2 KiB with the overhead of any cipher. */
export const SMALL_BYTES = 1700;
const NARROW_BYTES = 16_000;
const WIDE_BYTES = 65_000;

export const FAST_BYTES = 256 * 1024;
export const FAST_WITHIN_MS = 10_000;
export const LARGE_PACKET_BYTES = 64 * 1024;
/** After so many small slices, OpenSSL keeps the records small instead. */
export const SMALL_SLICES_MAX = 1000;
/** If a thread begins more trials in one period of FAST_WITHIN_MS, all of them end. The slowest would delay the fleet. */
export const TRIALS_MAX = 128;
/** A connection is busy once it has written this much. */
const BUSY_BYTES = 2 * 1024 * 1024;
const WIDE_CONNECTIONS_MAX = 512;
/** The buffers of wide slices take at most this share of the memory. */
const WIDE_SHARE = 1 / 64;

let wideConnectionsMax = WIDE_CONNECTIONS_MAX;
let wideConnections = 0;
let period = { number: 0, trials: 0 };

/** Fits the wide slices of this thread into its share of the node's memory. */
export function fitSlicesInto(memoryBytes: number): void {
  wideConnectionsMax = Math.min(WIDE_CONNECTIONS_MAX, (memoryBytes * WIDE_SHARE) / WIDE_BYTES);
}

/** Counts a new trial, and returns its period. */
function countTrial(): { readonly trials: number } {
  const number = Math.floor(performance.now() / FAST_WITHIN_MS);
  if (number !== period.number) period = { number, trials: 0 };
  period.trials++;
  return period;
}

/** A connection of OpenSSL. */
export interface RecordLimiter {
  setMaxSendFragment(bytes: number): unknown;
}

/** Watches the output of a connection from its first full slice on. */
class Trial {
  fullSlices = 0;
  readonly #period = countTrial();
  readonly #packets = new PacketBoundaries();
  #sinceMs = performance.now();
  #liveBytes = 0;

  get isOver(): boolean {
    return this.fullSlices >= SMALL_SLICES_MAX || this.#period.trials > TRIALS_MAX;
  }

  /** Takes the next write, and returns whether the connection is fast. */
  isFastWith(bytes: Buffer): boolean {
    const packets = this.#packets;
    const nowMs = performance.now();
    if (nowMs - this.#sinceMs > FAST_WITHIN_MS) {
      this.#sinceMs = nowMs;
      this.#liveBytes = 0;
    }
    for (let start = 0, end = 0; start < bytes.length; start = end) {
      end = packets.advance(bytes, start, bytes.length);
      if (!packets.isRetained) this.#liveBytes += end - start;
    }
    return this.#liveBytes >= FAST_BYTES || packets.longestBytes >= LARGE_PACKET_BYTES;
  }
}

export class TlsSlices {
  bytes: number;
  readonly #limiter: RecordLimiter | undefined;
  #trial: Trial | undefined = undefined;
  #bytesUntilBusy = BUSY_BYTES;
  #hasFrames = false;

  /** `recordBytes` is a fixed size of records. Without a `limiter`, it must be RECORD_BYTES_MAX. */
  constructor(limiter: RecordLimiter | undefined, recordBytes: number | undefined, smallBytes = SMALL_BYTES) {
    this.#limiter = limiter;
    this.bytes = smallBytes;
    this.#fixRecords(recordBytes);
  }

  #fixRecords(recordBytes: number | undefined): void {
    if (recordBytes === undefined) return;
    this.bytes = NARROW_BYTES;
    this.#limiter?.setMaxSendFragment(recordBytes);
  }

  /** From now on the writes are WebSocket frames, and their writer calls `notePackets` with each payload. */
  beginFrames(recordBytes: number | undefined): void {
    this.#hasFrames = true;
    this.#fixRecords(recordBytes);
  }

  /** Must be called for each write. */
  note(bytes: Buffer): void {
    if (!this.#hasFrames) this.notePackets(bytes);
  }

  notePackets(bytes: Buffer): void {
    if (this.bytes < NARROW_BYTES) this.#noteSmall(bytes);
    else if (this.#bytesUntilBusy > 0) this.#bytesUntilBusy -= bytes.length;
    else if (this.bytes === NARROW_BYTES && wideConnections < wideConnectionsMax) {
      wideConnections++;
      this.bytes = WIDE_BYTES;
    }
  }

  #noteSmall(bytes: Buffer): void {
    if (bytes.length >= this.bytes) (this.#trial ??= new Trial()).fullSlices++;
    const trial = this.#trial;
    if (trial === undefined) return;
    if (!trial.isFastWith(bytes)) {
      if (!trial.isOver || this.#limiter === undefined) return;
      this.#limiter.setMaxSendFragment(this.bytes);
    }
    this.#trial = undefined;
    this.bytes = NARROW_BYTES;
  }

  /** Lets another connection have wide slices. It must be called when the connection closes. */
  release(): void {
    if (this.bytes === WIDE_BYTES) wideConnections--;
    this.bytes = NARROW_BYTES;
    this.#bytesUntilBusy = Number.POSITIVE_INFINITY;
  }
}
