import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { OP, STATUS } from '../../contract/contract.js';
import { DELAYED_ADDRESS, readDelayedId, writeDelayedId } from '../../contract/delayed.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { onlyKey } from '../../kv/kv.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import { type RangeProposer, RangeRequest } from '../../kv/propose/range-proposer.js';
import type { InboxCoprocessor } from '../inbox.js';
import { INBOX_COMMAND } from '../state/commands.js';
import { type Client, InboxKeys } from '../state/keys.js';
import type { Sessions } from '../state/sessions.js';
import type { ThreadCalls } from './thread-calls.js';

export interface DueMessagesContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly threads: ThreadCalls;
  readonly engine: KvReader;
  readonly sessions: () => Sessions;
  /** Returns true if this store may publish for the range of a client. */
  readonly publishesFor: (client: Client) => boolean;
  readonly nowMs: () => number;
}

/** One step takes at most this many messages, and stops when they exceed the size. */
const STEP_MESSAGES_MAX = 512;
const STEP_BYTES_MAX = 256 * 1024;
/** The most tenants that have a step in progress. The other calls to mqtt threads stay free for wills. */
const STEPS_MAX = 64;
const KEYS = new InboxKeys();

/**
 * Publishes the delayed messages that are due (state/delayed-messages.ts), on the leader of the range that has them. In
 * one step, an mqtt thread publishes a tenant's first messages, and DELAYED_DELETE deletes them. A tenant has one step at
 * a time, which keeps the order. Receivers get a message once even if its step is repeated, also by another leader.
 *
 * A step that has failed is repeated with a single message, so that only a message that fails itself stays stored.
 */
export class DueMessages {
  private readonly context: DueMessagesContext;
  private readonly running = new Set<string>();
  /** The tenants whose last step has failed. They are retried once a second. */
  private readonly failed = new Set<string>();
  /** The tenants that wait for a step, with the most messages that it may take. */
  private readonly waiting = new Map<string, number>();

  constructor(context: DueMessagesContext) {
    this.context = context;
  }

  /** Finds the tenants that have due messages. Call it ten times a second. */
  tick(): void {
    const nowMs = this.context.nowMs();
    for (const [tenant, { firstDueMs }] of this.context.sessions().delayed.totals)
      if (firstDueMs <= nowMs && !this.isKnown(tenant)) this.waiting.set(tenant, STEP_MESSAGES_MAX);
  }

  private isKnown(tenant: string): boolean {
    return this.running.has(tenant) || this.failed.has(tenant) || this.waiting.has(tenant);
  }

  /** Call it about once a second. */
  retry(): void {
    for (const tenant of this.failed) this.waiting.set(tenant, 1);
    this.failed.clear();
  }

  /** True if `turned` has work. */
  get behind(): boolean {
    return this.waiting.size > 0 && this.running.size < STEPS_MAX && this.context.threads.hasRoom;
  }

  turned(): void {
    while (this.behind) {
      const [tenant, countMax] = this.waiting.entries().next().value!;
      this.waiting.delete(tenant);
      const due = this.serves(tenant) ? this.dueOf(tenant, countMax) : [];
      if (due.length > 0) this.publish(tenant, due, countMax);
    }
  }

  private serves(tenant: string): boolean {
    const { proposer, publishesFor } = this.context;
    const range = proposer.coprocessorFor(KEYS.client(tenant, DELAYED_ADDRESS));
    return (
      publishesFor({ tenant, clientId: DELAYED_ADDRESS }) && range?.placements.isMovedOut(tenant) === false
    );
  }

  private dueOf(tenant: string, countMax: number): Uint8Array[] {
    const { sessions, engine } = this.context;
    const nowMs = this.context.nowMs();
    const due: Uint8Array[] = [];
    let bytes = 0;
    sessions().delayed.scan(tenant, engine, (delayed, dueMs) => {
      bytes += delayed.length;
      return dueMs <= nowMs && due.push(copyOf(delayed)) < countMax && bytes <= STEP_BYTES_MAX;
    });
    return due;
  }

  private publish(tenant: string, due: readonly Uint8Array[], countMax: number): void {
    const write = (body: ByteWriter) => {
      body.text(tenant);
      for (const delayed of due) body.blob(delayed);
    };
    this.running.add(tenant);
    this.context.threads.ask(OP.INBOX_DELAYED_DUE, write, status => {
      if (status === STATUS.OK) return this.delete(tenant, due, countMax);
      this.running.delete(tenant);
      this.failed.add(tenant);
    });
  }

  private delete(tenant: string, published: readonly Uint8Array[], countMax: number): void {
    const writer = new ByteWriter(256).u8(INBOX_COMMAND.DELAYED_DELETE).text(tenant);
    for (const delayed of published) writeDelayedId(writer, readDelayedId(new ByteReader(delayed)));
    const command = writer.view();
    this.context.proposer.scatter(
      new RangeRequest(NO_CALLER, 0, command),
      onlyKey(KEYS.client(tenant, DELAYED_ADDRESS)),
      part => part.raw(command),
      () => {
        this.running.delete(tenant);
        this.waiting.set(tenant, Math.min(2 * countMax, STEP_MESSAGES_MAX));
      },
    );
  }
}
