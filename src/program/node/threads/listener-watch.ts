import type { Admission } from '../../../broker/mqtt/connection/admission.js';
import type { Listener } from '../../../broker/transport/transport.js';
import type { Log } from '../../../common/base/env.js';
import { hasFreeDescriptors } from '../../../common/base/io/descriptors.js';
import { type CounterBlock, LISTENER_EVENTS, TRANSPORT_INDEX } from '../../../common/base/metrics.js';
import { DESCRIPTORS_REMEDY } from '../process/file-limit.js';
import type { AdmissionInput } from './mqtt-worker.js';

const LOG_MS = 60_000;
/** The number of values of the `event` label. */
const EVENTS = 4;

/**
 * Copies the counters of a thread's listeners into its counter block, and logs refused clients once a minute. It suspends
 * the listeners while the process has no file descriptors.
 */
export class ListenerWatch {
  private readonly admission: Admission;
  input: AdmissionInput;
  private readonly log: Log;
  /** The counts that have been added to the block so far, because several listeners share a transport. */
  private readonly added = new WeakMap<Listener, readonly number[]>();
  private reported = 0;
  private reportedAtMs = Number.NEGATIVE_INFINITY;

  constructor(admission: Admission, input: AdmissionInput, log: Log) {
    this.admission = admission;
    this.input = input;
    this.log = log;
  }

  sample(listeners: readonly Listener[], { values }: CounterBlock, nowMs: number): void {
    const canAccept = hasFreeDescriptors(1);
    for (const listener of listeners) {
      if (!canAccept) listener.suspend();
      const { accepted, refusedAtLimit, handshakeFailed, acceptErrors } = listener.counters;
      const counts = [accepted, refusedAtLimit, handshakeFailed, acceptErrors];
      const base = LISTENER_EVENTS + TRANSPORT_INDEX[listener.transport] * EVENTS;
      const before = this.added.get(listener);
      for (const [at, count] of counts.entries()) values[base + at]! += count - (before?.[at] ?? 0);
      this.added.set(listener, counts);
    }
    const refused = this.admission.refused - this.reported;
    if (refused === 0 || nowMs - this.reportedAtMs < LOG_MS) return;
    this.reported = this.admission.refused;
    this.reportedAtMs = nowMs;
    const { connectionsMax, isLimitedByOpenFiles } = this.input;
    const remedy = isLimitedByOpenFiles ? DESCRIPTORS_REMEDY : 'raise limits.connectionsMax';
    const reason = isLimitedByOpenFiles
      ? 'the limit of open files is reached'
      : 'limits.connectionsMax is reached';
    this.log.warn({ refused, connectionsMax }, `connections are refused, ${reason}: ${remedy}`);
  }
}
