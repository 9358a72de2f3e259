import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { OP, STATUS } from '../../../common/contract/contract.js';
import {
  DELAYED_ADDRESS,
  type DelayedId,
  readDelayedId,
  writeDelayedDeletion,
} from '../../../common/contract/delayed.js';
import { INBOX_COMMAND } from '../format/commands.js';
import { type Client, InboxKeys } from '../format/keys.js';
import { type PartDone, type StepContext, StepLoop } from './step-loop.js';

interface DueTenant extends Client {
  /** The most messages that the next step may take. */
  countMax: number;
}

/** One step takes at most this many messages, and stops when they exceed the size. */
const STEP_MESSAGES_MAX = 512; // @tiny 1 4
const STEP_BYTES_MAX = 256 * 1024; // @tiny 128 2048
/** The most tenants that have a step in progress. */
const STEPS_MAX = 64; // @tiny 1 2
const KEYS = new InboxKeys();
const DUE = new ByteWriter();
const READER = new ByteReader();

/**
 * Publishes the delayed messages that are due (state/delayed-messages.ts), on the leader of the range that has them. In
 * one step (step-loop.ts), an mqtt thread publishes a tenant's first messages, and DELAYED_DELETE deletes them.
 * Receivers get a message once even if its step is repeated, also by another leader.
 *
 * A step that has failed is repeated with a single message, so that only a message that fails itself stays stored.
 */
export class DueMessages {
  private readonly context: StepContext;
  readonly loop: StepLoop<DueTenant>;
  /** The tenants whose last step has failed. They are retried once a second. */
  private readonly failed = new Set<string>();

  constructor(context: StepContext) {
    this.context = context;
    this.loop = new StepLoop(context, STEPS_MAX, (owner, begin) => this.step(owner, begin));
  }

  /** Finds the tenants that have due messages. Call it ten times a second. */
  tick(): void {
    const nowMs = this.context.nowMs();
    for (const [tenant, { firstDueMs }] of this.context.sessions().delayed.totals)
      if (firstDueMs <= nowMs && !this.failed.has(tenant))
        this.loop.add({ tenant, clientId: DELAYED_ADDRESS, countMax: STEP_MESSAGES_MAX });
  }

  /** Call it about once a second. */
  retry(): void {
    for (const tenant of this.failed) this.loop.add({ tenant, clientId: DELAYED_ADDRESS, countMax: 1 });
    this.failed.clear();
  }

  private step(owner: DueTenant, begin: () => PartDone): void {
    const { tenant, clientId, countMax } = owner;
    const range = this.context.proposer.coprocessorFor(KEYS.client(tenant, clientId));
    if (range === undefined || range.placements.isMovedOut(tenant)) return;
    const ids = this.readDue(tenant, countMax);
    if (ids.length > 0) this.publish(owner, ids, begin());
  }

  /** Fills `DUE` with the body of an INBOX_DELAYED_DUE, and returns the ids of its messages. */
  private readDue(tenant: string, countMax: number): DelayedId[] {
    const { sessions, engine } = this.context;
    const nowMs = this.context.nowMs();
    const ids: DelayedId[] = [];
    DUE.reset().text(tenant);
    sessions().delayed.scan(tenant, engine, (delayed, dueMs) => {
      if (dueMs > nowMs) return false;
      DUE.blob(delayed);
      return ids.push(readDelayedId(READER.over(delayed))) < countMax && DUE.length <= STEP_BYTES_MAX;
    });
    return ids;
  }

  private publish(owner: DueTenant, ids: readonly DelayedId[], done: PartDone): void {
    const write = (body: ByteWriter) => body.raw(DUE.bytes, 0, DUE.length);
    this.context.threads.request(OP.INBOX_DELAYED_DUE, write, status => {
      if (status === STATUS.OK) return this.delete(owner, ids, done);
      this.failed.add(owner.tenant);
      done(false);
    });
  }

  private delete(owner: DueTenant, ids: readonly DelayedId[], done: PartDone): void {
    const writer = writeDelayedDeletion(
      new ByteWriter(256).u8(INBOX_COMMAND.DELAYED_DELETE),
      owner.tenant,
      ids,
    );
    owner.countMax = Math.min(2 * owner.countMax, STEP_MESSAGES_MAX);
    this.loop.propose(owner, writer.view(), done);
  }
}
