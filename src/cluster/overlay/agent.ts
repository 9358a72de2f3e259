import type { HostId } from '../underlay/message.js';

/**
 * A member that a host has registered under an agent. Members with the same name on several hosts form a multicast
 * group.
 */
export interface AgentMember {
  readonly host: HostId;
  readonly name: string;
  /** Opaque, at most `METADATA_BYTES_MAX`. */
  readonly metadata: Uint8Array;
  /** Hybrid logical clock of the registration or of the last change of the metadata. */
  readonly hlc: number;
}

/** An agent emits exactly one event for each change. Replaying the events gives `members()`, `hosts()` and the maps. */
export type AgentOutput =
  | {
      readonly kind: 'member-joined' | 'member-updated' | 'member-left';
      readonly agent: string;
      readonly member: AgentMember;
    }
  /** A host has joined or left the landscape, which is the set of hosts that carry the agent. */
  | { readonly kind: 'host-joined' | 'host-left'; readonly agent: string; readonly host: HostId }
  | {
      readonly kind: 'message';
      readonly agent: string;
      readonly from: { readonly host: HostId; readonly member: string };
      /** The local member that the message is addressed to. */
      readonly to: string;
      readonly bytes: Uint8Array;
    }
  /** Counts the messages that were unacknowledged when their host left. Each may or may not have arrived. */
  | { readonly kind: 'undelivered'; readonly agent: string; readonly host: HostId; readonly messages: number }
  | {
      readonly kind: 'map-changed';
      readonly agent: string;
      readonly map: string;
      readonly keys: readonly string[];
    };

/**
 * The result of a send. `full` means that the link has too many unacknowledged bytes and the message was not accepted.
 */
export type AgentSent = 'sent' | 'full' | 'no-such-member';

/**
 * A named group that this host has joined with `overlay.host(name)`. Exceeding a limit of limits.ts fails an assertion.
 * Bytes that are passed in are kept by reference and must not change. Received bytes are views into a packet.
 */
export interface Agent {
  readonly name: string;
  /**
   * Registers a member of this host, or changes its metadata. The registration is restored automatically after a
   * partition heals. A host has at most `MEMBERS_PER_HOST_MAX` members.
   */
  register(member: string, metadata: Uint8Array): void;
  deregister(member: string): void;
  /** Members of hosts that are in the underlay's view, sorted by name and host. */
  members(): readonly AgentMember[];
  hosts(): readonly HostId[];
  /**
   * Sends up to `MESSAGE_BYTES_MAX` bytes from the local member `from` to one member, which may be local too. Messages
   * to one host arrive once and in order. They are resent until they are acknowledged or the host is gone.
   */
  unicast(from: string, host: HostId, member: string, bytes: Uint8Array): AgentSent;
  /**
   * Sends to the members with this name on every host, including this one. It returns the hosts whose links were full.
   */
  multicast(from: string, member: string, bytes: Uint8Array): readonly HostId[];
  /** Returns a map that all hosts of the agent share, and creates it on first use. */
  map(name: string): SharedMap;
}

/**
 * A replicated map: every host of the agent has all of it, writes go at once to the own copy and from there to the
 * others. Concurrent writes of one key: the later by the hybrid logical clock wins (ties by host id).
 */
export interface SharedMap {
  readonly name: string;
  get(key: string): Uint8Array | undefined;
  /**
   * Writes an entry. An `owned` entry belongs to this host: it disappears with the host, and is restored after a
   * partition heals. It returns false, without writing, if the agent already has `ENTRIES_MAX` entries.
   */
  set(key: string, value: Uint8Array, owned: boolean): boolean;
  /** Deletes an entry, unless another host owns it and would only write it again. */
  delete(key: string): void;
  keys(): IterableIterator<string>;
  /** Returns the host that owns an entry, or undefined if the entry has no owner. */
  ownerOf(key: string): HostId | undefined;
}
