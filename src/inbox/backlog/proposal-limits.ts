import { ByteWriter } from '../../base/bytes.js';
import type { QueueSettings } from '../../base/queue-policy.js';
import { INBOX_COMMAND } from '../format/commands.js';
import { STALLED_SHARE } from '../state/growth.js';

/** The settings of queues that a gateway puts at the head of each proposal, so that all replicas apply the same ones. */
export class ProposalLimits {
  /** The LIMITS command. It has a fixed size, and the proposal queues share its buffer. */
  readonly prelude: Buffer;
  settings: QueueSettings;

  constructor(settings: QueueSettings) {
    this.settings = settings;
    this.prelude = limitsCommand(settings);
  }

  /** Changes the settings for later proposals. */
  set(settings: QueueSettings): void {
    this.settings = settings;
    this.prelude.set(limitsCommand(settings));
  }
}

function limitsCommand(settings: QueueSettings): Buffer {
  const { connectedQueuesBytesMax = 0, backlogAwaySecondsMax = 0, backlogWhileConnected = false } = settings;
  return new ByteWriter(64)
    .u8(INBOX_COMMAND.LIMITS)
    .u53(settings.queueMessagesMax)
    .u53(settings.queueBytesMax)
    .u8(settings.queueDropPolicy === 'newest' ? 0 : 1)
    .u53(connectedQueuesBytesMax)
    .u53(Math.floor(connectedQueuesBytesMax * STALLED_SHARE))
    .u32(backlogAwaySecondsMax)
    .u8(Number(backlogWhileConnected))
    .copy();
}
