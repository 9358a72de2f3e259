import type { Env } from '../../common/base/env.js';
import type { HybridClock } from '../../common/base/hlc.js';
import type { HostId, Message, Path } from '../underlay/message.js';
import type { AgentOutput } from './agent.js';

/** The state that all parts of one host's overlay share. */
export interface Context {
  readonly own: HostId;
  readonly env: Env;
  readonly clock: HybridClock;
  /** The total size of the unacknowledged messages on all links. */
  readonly budget: { bytes: number };
  /** Returns a new, higher epoch for the sending end of a link. */
  nextEpoch(): number;
  /** Sends a message through the underlay. It does nothing if the host has left the view. */
  send(to: HostId, path: Path, message: Extract<Message, { kind: 'payload' | 'crdt' }>): void;
  /** Emits an agent's event. Events are delivered in the order of the calls. */
  emit(output: AgentOutput): void;
}
