import { compareKeys } from '../../kv/keys.js';
import { type Boundary, covers, NO_HINTS, overlap, type RangeHints } from '../../kv/kv.js';
import { Deadlines } from './deadlines.js';
import { DUE_BYTES } from './keys.js';
import { QueueLengths } from './queue-lengths.js';
import type { Session } from './session.js';
import type { Subscribers } from './subscribers.js';

/** A store's in-memory state for one tenant, shared by all ranges that hold a part of the tenant. */
export class TenantState {
  readonly tenant: string;
  /** The span that contains all keys of the tenant. */
  readonly span: Boundary;
  /** The sessions that are attached or were read recently, by client id. */
  readonly byClient = new Map<string, Session>();
  /** The tenant's deadlines, by kind of entry: EXPIRY, WILL_DUE or GARBAGE. */
  readonly deadlines = new Map<number, Deadlines>();
  readonly queueLengths = new QueueLengths();
  subscribers: Subscribers | undefined;
  /** The number of the tenant's sessions, and of those that are still keyed by instance. */
  count = 0;
  byInstance = 0;
  /** The number and total size of the tenant's queued messages. */
  messages = 0;
  bytes = 0;

  constructor(tenant: string, span: Boundary) {
    this.tenant = tenant;
    this.span = span;
  }

  get isEmpty(): boolean {
    return this.count + this.deadlines.size === 0;
  }

  addDue(key: Uint8Array): void {
    const kind = key[key.length - DUE_BYTES]!;
    if (!this.deadlines.has(kind)) this.deadlines.set(kind, new Deadlines());
    this.deadlines.get(kind)!.add(key);
  }

  removeDue(key: Uint8Array): void {
    const kind = key[key.length - DUE_BYTES]!;
    const deadlines = this.deadlines.get(kind);
    deadlines?.remove(key);
    if (deadlines?.isEmpty) this.deadlines.delete(kind);
  }
}

/** The approximate size of a session record with one subscription. */
const SESSION_BYTES = 200;
const SAMPLES = 64;
/** The smaller side of a split must hold at least this many samples. */
const SAMPLES_MIN = SAMPLES / 8;

/**
 * Estimates a range's size and proposes a split key. A tenant that spans several ranges is assumed to be spread evenly.
 * The split key always lies between two tenants: a split within a tenant turns each of its messages into a command for
 * both halves, so only an operator may ask for one.
 */
export function estimateHints(
  all: Iterable<TenantState>,
  boundary: Boundary,
  rangesIn: (span: Boundary) => number,
): RangeHints {
  const tenants = [...all].filter(({ span }) => overlap(span, boundary));
  const bytesOf = ({ bytes, count, span }: TenantState) =>
    Math.round((bytes + count * SESSION_BYTES) / (covers(boundary, span) ? 1 : rangesIn(span)));
  const bytes = tenants.reduce((sum, one) => sum + bytesOf(one), 0);
  const sample: Uint8Array[] = [];
  let below = 0;
  for (const one of tenants)
    for (below += bytesOf(one); sample.length * bytes < below * SAMPLES; ) sample.push(one.span.start);
  sample.sort(compareKeys);
  for (let lesser = SAMPLES / 2; lesser >= SAMPLES_MIN; lesser--)
    for (const at of [lesser, SAMPLES - lesser])
      if (sample[at] !== sample[at - 1]) return { ...NO_HINTS, bytes, splitKey: sample[at]! };
  return { ...NO_HINTS, bytes };
}
