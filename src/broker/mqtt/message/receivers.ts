import type { EncodedSpans } from '../../../common/contract/spans.js';
import type { TopicGroup } from './topic-group.js';

export const NONE: readonly never[] = [];

/** Another node that has subscribers of a topic. Several topics may share one instance. */
export class HostTarget {
  readonly peer: number;
  /** The node's WANTS bits (contract/interest.ts). */
  readonly wants: number;

  constructor(peer: number, wants: number) {
    this.peer = peer;
    this.wants = wants;
  }
}

/** The receivers of a topic, apart from this shard's ordinary subscriptions. Many topics share one instance. */
export interface Receivers {
  /** Other shards of this node with connected subscribers, as mesh peers. */
  readonly shards: readonly number[];
  /** The shards that also need messages of QoS 1 and 2. The subscribers of the others get these from their inboxes. */
  readonly liveShards: readonly number[];
  /** The other nodes with subscribers. Each node finds its own subscribers. */
  readonly hosts: readonly HostTarget[];
  /**
   * The keys of the stored sessions that may subscribe, or null if there are none. QoS 1 and 2 messages go to the
   * ranges of these keys, which find the sessions.
   */
  readonly spans: EncodedSpans | null;
  readonly groups: readonly TopicGroup[];
  /** The store threads whose sessions may belong to groups that are missing here. */
  readonly unknownStores: readonly number[];
}

export const NO_RECEIVERS: Receivers = {
  shards: NONE,
  liveShards: NONE,
  hosts: NONE,
  spans: null,
  groups: NONE,
  unknownStores: NONE,
};
