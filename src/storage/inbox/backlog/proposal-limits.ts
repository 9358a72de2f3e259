import type { QueueSettings } from '../../../common/base/queue-policy.js';
import { limitsCommand } from '../format/queue-commands.js';
import { STALLED_SHARE } from '../state/growth.js';

/** The settings of queues that a gateway puts at the head of each proposal, so that all replicas apply the same ones. */
export class ProposalLimits {
  /** The LIMITS command. It has a fixed size, and the proposal queues share its buffer. */
  readonly prelude: Buffer;
  settings: QueueSettings;

  constructor(settings: QueueSettings) {
    this.settings = settings;
    this.prelude = preludeOf(settings);
  }

  /** Changes the settings for later proposals. */
  set(settings: QueueSettings): void {
    this.settings = settings;
    this.prelude.set(preludeOf(settings));
  }
}

function preludeOf(settings: QueueSettings): Buffer {
  const stalledBytes = Math.floor((settings.connectedQueuesBytesMax ?? 0) * STALLED_SHARE);
  return limitsCommand({ ...settings, stalledBytes });
}
