import { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { Message, readMessage } from '../../common/contract/message.js';
import type { KvReader } from '../kv/engine/engine.js';
import { copyOf, KIND_TOPIC, kindAt, ordered53, SERVICE, tenantKey, tenantOf } from '../kv/keys.js';
import { entriesIn, wholeService } from '../kv/kv.js';
import type { Due } from './commands.js';
import { dueKey, dueOf, KIND_DUE } from './retain.js';

/** One call of `Expiry.due` examines at most this many tenants, entries and bytes. */
const TENANTS_MAX = 512;
const ENTRIES_MAX = 2000; // @tiny 2 16
const SWEPT_BYTES_MAX = 1024 * 1024;
/** The scan of all messages goes on at once if at least this share of the entries has expired. */
const EXPIRED_SHARE_MIN = 1 / 16;
const ALL = wholeService(SERVICE.RETAINED);

/**
 * Finds retained messages that have expired. Each call does a bounded amount of work, and the next call resumes there.
 */
export class Expiry {
  private readonly key = new ByteWriter(64);
  private readonly reader = new ByteReader();
  private readonly message = new Message();
  private nextTenant = ALL.start;
  private nextSwept = ALL.start;
  /** True if this round over the tenants has left due entries of one of them. */
  private hasLeftSome = false;
  private readonly isMovedOut: (tenant: string) => boolean;

  /** The messages of a tenant that has moved out do not expire here. */
  constructor(isMovedOut: (tenant: string) => boolean) {
    this.isMovedOut = isMovedOut;
  }

  /**
   * Returns some expired messages, and says whether another call is likely to find more once they are deleted. After a
   * split (`wasSplit`) only a tenant's last range has `x` entries, so all messages are also scanned gradually.
   */
  due(reader: KvReader, nowMs: number, wasSplit: boolean): { due: Due[]; hasMore: boolean } {
    const due: Due[] = [];
    const listsMore = this.listed(reader, nowMs, due);
    const sweepsMore = wasSplit && this.sweep(reader, nowMs, due);
    return { due, hasMore: listsMore || sweepsMore };
  }

  /** Collects the `x` entries that are due, visiting the tenants round-robin. */
  private listed(reader: KvReader, nowMs: number, due: Due[]): boolean {
    for (let left = TENANTS_MAX; left > 0 && due.length < ENTRIES_MAX; left--) {
      const [first] = entriesIn(reader, { start: this.nextTenant, end: ALL.end }, 1);
      if (first === undefined) return this.endRound();
      const tenant = tenantOf(first[0]);
      this.nextTenant = tenantKey(this.key, SERVICE.RETAINED, tenant, 0xff).copy();
      if (this.isMovedOut(tenant)) continue;
      const start = tenantKey(this.key, SERVICE.RETAINED, tenant, KIND_DUE).copy();
      const end = ordered53(this.key, Math.floor(nowMs) + 1).copy();
      for (const [key] of entriesIn(reader, { start, end }, ENTRIES_MAX - due.length))
        due.push({ tenant, key });
    }
    this.hasLeftSome ||= due.length === ENTRIES_MAX;
    return this.hasLeftSome || due.length > 0;
  }

  /** Returns true if the next round must begin at once. */
  private endRound(): boolean {
    const { hasLeftSome } = this;
    this.nextTenant = ALL.start;
    this.hasLeftSome = false;
    return hasLeftSome;
  }

  private sweep(reader: KvReader, nowMs: number, due: Due[]): boolean {
    const [from, listed] = [this.nextSwept, due.length];
    this.nextSwept = ALL.start;
    let entries = 0;
    let bytes = 0;
    reader.scan(from, ALL.end, (key, value) => {
      if (entries++ === ENTRIES_MAX || bytes > SWEPT_BYTES_MAX) {
        this.nextSwept = copyOf(key);
        return false;
      }
      bytes += value.length;
      if (key[kindAt(key)] !== KIND_TOPIC) return true;
      const dueMs = dueOf(readMessage(this.reader.over(value), this.message));
      if (dueMs < 0 || dueMs > nowMs) return true;
      const tenant = tenantOf(key);
      due.push({ tenant, key: dueKey(this.key, tenant, dueMs, this.message.topic).copy() });
      return true;
    });
    return this.nextSwept !== ALL.start && due.length - listed >= entries * EXPIRED_SHARE_MIN;
  }
}
