import { ByteWriter } from '../../base/bytes.js';
import { INBOX_COMMAND } from '../state/commands.js';
import type { Allowance, InboxLimits } from '../state/queue.js';
import type { Session } from '../state/session.js';
import { BacklogBudget, cautiousAllowance } from './backlog-budget.js';

/** The bounds of queues that a gateway puts at the head of each proposal, so that all replicas apply the same ones. */
export class ProposalLimits {
  /** The LIMITS command. It has a fixed size, and the proposal queues share its buffer. */
  readonly prelude: Buffer;
  queues: InboxLimits;
  allowance: Allowance;
  private readonly backlogBudget = new BacklogBudget();

  constructor(limits: InboxLimits) {
    this.queues = limits;
    this.allowance = cautiousAllowance(limits);
    this.prelude = limitsCommand(limits, this.allowance);
  }

  /** Changes the limits for later proposals. */
  set(limits: InboxLimits): void {
    this.queues = limits;
    this.allowance = cautiousAllowance(limits);
    this.prelude.set(limitsCommand(limits, this.allowance));
  }

  /** Divides the budget anew. Only a gateway that has replicas of all ranges knows the totals. */
  update(backlogged: Set<Session>, isAllLocal: boolean, nowMs: number): void {
    const local = this.backlogBudget.allowanceFor(this.queues, backlogged, nowMs);
    const now = isAllLocal ? local : cautiousAllowance(this.queues);
    const { readingBytes, stalledBytes } = this.allowance;
    if (now.readingBytes === readingBytes && now.stalledBytes === stalledBytes) return;
    this.allowance = now;
    this.prelude.set(limitsCommand(this.queues, now));
  }
}

function limitsCommand(
  {
    queueMessagesMax,
    queueBytesMax,
    queueDropPolicy,
    backlogAwaySecondsMax = 0,
    backlogWhileConnected = false,
  }: InboxLimits,
  allowance: Allowance,
): Buffer {
  return new ByteWriter(64)
    .u8(INBOX_COMMAND.LIMITS)
    .u53(queueMessagesMax)
    .u53(queueBytesMax)
    .u8(queueDropPolicy === 'newest' ? 0 : 1)
    .u53(allowance.readingBytes)
    .u53(allowance.stalledBytes)
    .u32(backlogAwaySecondsMax)
    .u8(Number(backlogWhileConnected))
    .copy();
}
