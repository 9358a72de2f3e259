import { compareKeys } from '../../kv/keys.js';
import { type Boundary, covers, NO_HINTS, overlap, type RangeHints } from '../../kv/kv.js';
import { Deadlines } from './deadlines.js';
import { DUE_BYTES } from './keys.js';
import type { Session } from './session.js';
import type { Subscribers } from './subscribers.js';

/** What a store has in memory of one tenant, in whichever ranges that lies. */
export class TenantState {
  readonly tenant: string;
  /** All its keys. */
  readonly span: Boundary;
  /** Sessions that have a connection, or were read lately. */
  readonly byClient = new Map<string, Session>();
  /** By kind of entry. */
  readonly deadlines = new Map<number, Deadlines>();
  subscribers: Subscribers | undefined;
  /** Sessions, and those of them that do not lie by client. */
  count = 0;
  byInstance = 0;
  /** What waits for them. */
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

/** A record with a subscription, about. */
const SESSION_BYTES = 200;
const SAMPLES = 64;
/** On the lesser side of a division. */
const SAMPLES_MIN = SAMPLES / 8;

/**
 * What a range holds; of a tenant that lies in several each is taken to have as much. The key is between two tenants: a
 * division within one makes each of its messages a command for both halves, so that is left to an operator.
 */
export function weigh(
  all: Iterable<TenantState>,
  boundary: Boundary,
  rangesIn: (span: Boundary) => number,
): RangeHints {
  const own = [...all].filter(({ span }) => overlap(span, boundary));
  const bytesOf = ({ bytes, count, span }: TenantState) =>
    Math.round((bytes + count * SESSION_BYTES) / (covers(boundary, span) ? 1 : rangesIn(span)));
  const bytes = own.reduce((sum, one) => sum + bytesOf(one), 0);
  const sample: Uint8Array[] = [];
  let below = 0;
  for (const one of own)
    for (below += bytesOf(one); sample.length * bytes < below * SAMPLES; ) sample.push(one.span.start);
  sample.sort(compareKeys);
  for (let lesser = SAMPLES / 2; lesser >= SAMPLES_MIN; lesser--)
    for (const at of [lesser, SAMPLES - lesser])
      if (sample[at] !== sample[at - 1]) return { ...NO_HINTS, bytes, splitKey: sample[at]! };
  return { ...NO_HINTS, bytes };
}
