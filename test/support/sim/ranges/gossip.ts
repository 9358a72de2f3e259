import type { Random } from '../../../../src/common/base/env.js';
import type { AttemptResponse } from '../../../../src/storage/kv/client/attempt-codec.js';
import type { Attempt } from '../../../../src/storage/kv/client/client.js';
import type { SimNode } from '../node.js';
import type { SeededRandom } from '../random.js';

/** One key of the shared map, or a host's heartbeat. The higher version wins. */
export interface GossipEntry {
  readonly key: string;
  readonly version: number;
  readonly bytes: Uint8Array | undefined;
}

/** A message between the processes of this world. */
export type Parcel =
  | { readonly kind: 'frame'; readonly from: number; readonly bytes: Uint8Array }
  | { readonly kind: 'gossip'; readonly entries: readonly GossipEntry[] }
  /** `hasCome` makes an attempt arrive once, as on a stream, even if the network duplicates the packet. */
  | { readonly kind: 'attempt'; readonly attempt: Attempt; readonly client: SimNode; hasCome: boolean }
  | { readonly kind: 'answer'; readonly store: number; readonly answer: AttemptResponse };

const HEART = 'heart/';
/** A host that was not heard of for this long is taken out of the view. */
const HOST_LOST_MS = 6000;

/**
 * A minimal stand-in for the overlay's shared map and the underlay's view: each process periodically sends all its
 * entries to some others. Only one process writes each key, so a counter suffices as its version.
 */
export class Gossip {
  /** The underlay's id of this process. */
  readonly host: number;
  readonly #entries = new Map<string, GossipEntry>();
  readonly #heardMs = new Map<number, { beat: number; ms: number }>();
  readonly #incarnation: number;
  #version: number;
  onEntry: (key: string, bytes: Uint8Array | undefined) => void = () => undefined;

  constructor(_random: Random | SeededRandom, incarnation: number, index: number) {
    this.#incarnation = incarnation;
    this.host = index * 1000 + incarnation;
    this.#version = this.#incarnation * 1_000_000;
  }

  put(key: string, bytes: Uint8Array | undefined): void {
    this.#entries.set(key, { key, version: ++this.#version, bytes });
  }

  /** Writes an entry that has no owner, so the caller supplies the version. */
  write(key: string, bytes: Uint8Array, version: number): void {
    this.hear([{ key, version, bytes }]);
  }

  /** Deletes an entry of a process that is down. */
  erase(key: string): void {
    this.hear([{ key, version: (this.#entries.get(key)?.version ?? 0) + 1, bytes: undefined }]);
  }

  beat(): void {
    this.put(`${HEART}${this.host}`, undefined);
  }

  all(): readonly GossipEntry[] {
    return [...this.#entries.values()];
  }

  hear(entries: readonly GossipEntry[]): void {
    for (const entry of entries) {
      const known = this.#entries.get(entry.key);
      if (known !== undefined && known.version >= entry.version) continue;
      this.#entries.set(entry.key, entry);
      if (!entry.key.startsWith(HEART)) this.onEntry(entry.key, entry.bytes);
    }
  }

  /** Returns the hosts with a recent heartbeat, including this one. */
  hostsAlive(nowMs: number): ReadonlySet<number> {
    const alive = new Set<number>([this.host]);
    for (const { key, version } of this.#entries.values()) {
      if (!key.startsWith(HEART)) continue;
      const host = Number(key.slice(HEART.length));
      const heard = this.#heardMs.get(host);
      if (heard?.beat !== version) this.#heardMs.set(host, { beat: version, ms: nowMs });
      if (nowMs - this.#heardMs.get(host)!.ms < HOST_LOST_MS) alive.add(host);
    }
    return alive;
  }
}
