/**
 * Estimates the memory of a thread's connections on Node's TLS, which V8 does not report. Node gives each connection a
 * buffer of 16 KiB for either direction, and keeps it until the close. Its pages become resident only when long records
 * pass, so one broadcast can add half to the memory of an idle fleet.
 */

const KIB = 1024;

export interface TlsCost {
  /** The memory of a connection that has sent and received long records. */
  readonly bytes: number;
  /** The part of that which an idle connection may not have taken yet. */
  readonly growthBytes: number;
}

export const HANDLE_COST: TlsCost = { bytes: 64 * KIB, growthBytes: 32 * KIB };
/** `node:tls` also keeps the unencrypted slice of each write until the next turn. */
export const STREAM_COST: TlsCost = { bytes: 80 * KIB, growthBytes: 48 * KIB };

class TlsMemory {
  connections = 0;
  bytes = 0;
  growthBytes = 0;

  /** Counts a connection from the start of its handshake (1) to its close (-1). */
  count({ bytes, growthBytes }: TlsCost, change: 1 | -1): void {
    this.connections += change;
    this.bytes += change * bytes;
    this.growthBytes += change * growthBytes;
  }
}

/** The sum of this thread. */
export const TLS_MEMORY = new TlsMemory();

/** The reason why a handshake is not started while `ConnectionSlots.isExhausted`. */
export const NO_MEMORY = 'this node is short of memory';
