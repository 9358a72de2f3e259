import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { type Lifetime, lifetimeOf } from '../../../common/contract/queue-entry.js';
import { type Client, InboxKeys, nameOf } from '../../../storage/inbox/format/keys.js';
import { expireMessagesCommand } from '../../../storage/inbox/format/queue-commands.js';
import type { InboxService } from '../../../storage/inbox/service/service.js';
import type { KvReader } from '../../../storage/kv/engine/engine.js';

/** A tick reads about this many entries. A session counts like several. */
const TICK_ENTRIES = 4096;
const SESSION_ENTRIES = 4;
/** A later entry of a longer queue expires when it has moved up, or when its client returns. */
const SCANNED_MAX = 1024;
const ROUND_MS = 1000;

interface ExpiriesOptions {
  readonly inbox: InboxService;
  readonly engine: KvReader;
  nowMs(): number;
}

/**
 * Removes followed messages from the queues of absent clients when they expire, so that their events do not wait for the
 * clients' return. Only a range's leader does that. It keeps the deadlines in memory, and therefore reads the queues again
 * whenever the store's ranges or their leaders have changed.
 */
export class Expiries {
  private readonly options: ExpiriesOptions;
  private readonly isFollowed: (entry: Uint8Array) => boolean;
  private readonly keys = new InboxKeys();
  /** The earliest deadline in each queue, by {@link nameOf}. */
  private readonly deadlines = new Map<string, Client & { readonly dueMs: number }>();
  private earliestMs = Number.POSITIVE_INFINITY;
  private seenChanges = -1;
  private unvisited: Iterator<Client> | undefined;
  private nextRoundMs = 0;

  constructor(options: ExpiriesOptions, isFollowed: (entry: Uint8Array) => boolean) {
    this.options = options;
    this.isFollowed = isFollowed;
  }

  note(client: Client, lifetime: Lifetime): void {
    this.visitAt(client, endOf(lifetime));
  }

  private visitAt({ tenant, clientId }: Client, dueMs: number): void {
    if (dueMs === Number.POSITIVE_INFINITY) return;
    const name = nameOf(tenant, clientId);
    if (dueMs >= (this.deadlines.get(name)?.dueMs ?? Number.POSITIVE_INFINITY)) return;
    this.deadlines.set(name, { tenant, clientId, dueMs });
    this.earliestMs = Math.min(this.earliestMs, dueMs);
  }

  tick(): void {
    const { proposer } = this.options.inbox;
    const nowMs = this.options.nowMs();
    if (proposer.isBehind || (this.unvisited === undefined && nowMs < this.nextRoundMs)) return;
    this.unvisited ??= this.round(nowMs);
    for (let left = TICK_ENTRIES; left > 0; left -= SESSION_ENTRIES) {
      const next = this.unvisited.next();
      if (next.done === true) {
        this.unvisited = undefined;
        this.nextRoundMs = nowMs + ROUND_MS;
        return;
      }
      left -= this.visit(next.value, nowMs);
    }
  }

  private *round(nowMs: number): Generator<Client> {
    const { inbox } = this.options;
    const { changes } = inbox.proposer.directory;
    if (changes !== this.seenChanges) {
      this.seenChanges = changes;
      for (const { tenant, queueLengths } of inbox.localSessions.tenantStates.values())
        for (const clientId of queueLengths.clientIds()) yield { tenant, clientId };
    }
    if (nowMs < this.earliestMs) return;
    this.earliestMs = Number.POSITIVE_INFINITY;
    for (const [name, deadline] of this.deadlines) {
      if (deadline.dueMs > nowMs) this.earliestMs = Math.min(this.earliestMs, deadline.dueMs);
      else {
        this.deadlines.delete(name);
        yield deadline;
      }
    }
  }

  /** Proposes the removal of a queue's expired messages, and returns the number of entries that it has read. */
  private visit(client: Client, nowMs: number): number {
    const { inbox, engine } = this.options;
    const { proposer, localSessions: sessions } = inbox;
    const { tenant, clientId } = client;
    const replica = proposer.directory.replicaAt(this.keys.client(tenant, clientId));
    if (clientId.startsWith(BRIDGE_ID_PREFIX) || !proposer.directory.leads(replica)) return 0;
    const session = sessions.load(tenant, clientId, engine);
    if (session === undefined) return 0;
    const expired: number[] = [];
    let dueMs = Number.POSITIVE_INFINITY;
    let entries = 0;
    // A message whose delivery may have begun is completed even if it has expired [MQTT-4.3.3-7].
    sessions.journal.scan(session, session.sentSeq + 1, engine, (seq, entry) => {
      const endMs = endOf(lifetimeOf(entry));
      if (endMs < Number.POSITIVE_INFINITY && this.isFollowed(entry)) {
        if (endMs <= nowMs) expired.push(seq);
        dueMs = Math.min(dueMs, endMs);
      }
      return ++entries < SCANNED_MAX;
    });
    // The next round sees whether the command has had its effect, or whether a connected client has left.
    this.visitAt(client, Math.max(dueMs, nowMs + ROUND_MS));
    if (expired.length > 0 && !session.isAttached)
      proposer.submitTo(this.keys.client(tenant, clientId), expireMessagesCommand(client, nowMs, expired));
    return entries;
  }
}

function endOf({ publishedAtMs, expirySeconds }: Lifetime): number {
  return expirySeconds < 0 ? Number.POSITIVE_INFINITY : publishedAtMs + expirySeconds * 1000;
}
