import { PRESSURE } from '../../common/base/memory-pressure.js';

/** The state of a node that decides whether it admits a new client. */
export interface AdmissionSample {
  /** The highest memory pressure since the last sample. */
  readonly pressure: number;
  readonly lacksDescriptors?: boolean;
  readonly connectionsMax: number;
  readonly listeners: readonly { readonly open: number; readonly connectionsMax?: number | undefined }[];
}

/** A node counts as refusing after this many samples in a row, so that a brief peak does not take it out of a balancer. */
const REFUSING_SAMPLES = 2;
/** The node is ready again after this many samples with capacity, because a node with few connections draws all new clients. */
const HOLD_SAMPLES = 10;

/** Decides from one sample a second whether a node refuses all new clients for lack of room. */
export class RefusalWatch {
  /** The reason for the strict readiness probe, or undefined. */
  reason: string | undefined;
  private refusing = 0;
  private admitting = 0;

  sample(sample: AdmissionSample): void {
    const cause = causeOf(sample);
    this.refusing = cause === undefined ? 0 : this.refusing + 1;
    this.admitting = cause === undefined ? this.admitting + 1 : 0;
    if (this.refusing >= REFUSING_SAMPLES) this.reason = `the node refuses new clients, because ${cause}`;
    else if (this.admitting >= HOLD_SAMPLES) this.reason = undefined;
  }
}

function causeOf({
  pressure,
  lacksDescriptors,
  connectionsMax,
  listeners,
}: AdmissionSample): string | undefined {
  if (listeners.length === 0) return undefined;
  if (lacksDescriptors) return 'it has no file descriptors left';
  if (pressure >= PRESSURE.NO_CONNECTIONS) return 'it is short of memory';
  if (listeners.reduce((sum, { open }) => sum + open, 0) >= connectionsMax)
    return `it has reached its limit of ${connectionsMax} connections`;
  const areFull = listeners.every(one => one.open >= (one.connectionsMax ?? Number.POSITIVE_INFINITY));
  return areFull ? 'each listener has reached its connectionsMax' : undefined;
}
