import { RANGE_VERSION_MIN } from './records.js';

/**
 * Describes how the entries of an unconverted range differ from today's.
 *
 * This release proposes no service command below {@link RANGE_VERSION_MIN}, but it finds such commands in logs. The
 * replicas of a stopped cluster have applied different prefixes with their old release, and a node of 0.3.0 starts every
 * range at version 2. Replicas end identical only if the remaining entries have the effect that they had elsewhere.
 */
export interface Replay {
  /** Below version 5, a new session is keyed by its instance, until inbox/state/rekey.ts converts it. */
  readonly keysByInstance: boolean;
  /** Below version 5, a proposer's recency is the index of its last entry, even if that lies in another range's log. */
  readonly ranksByIndex: boolean;
  /** Below version 6, a deduplication id is ignored, and so are the groups of a message's targets. */
  readonly ignoresDeduplicationIds: boolean;
  /** The number of proposers that the range remembers. */
  readonly proposersMax: number;
}

/**
 * Returns undefined from {@link RANGE_VERSION_MIN} on. Every range with a `Replay` also lacks what came with version 7:
 * numbered QoS 2 messages, fences, a session's own queue limits, OPTION.OWN_COPY, and the group flag of a queue entry.
 */
export function replayOf(version: number): Replay | undefined {
  if (version >= RANGE_VERSION_MIN) return undefined;
  return {
    keysByInstance: version < 5,
    ranksByIndex: version < 5,
    ignoresDeduplicationIds: version < 6,
    proposersMax: 1024,
  };
}

/** Returns whether a range may be served. */
export function isConverted({ version }: { readonly version: number }): boolean {
  return version >= RANGE_VERSION_MIN;
}
