import { expect } from 'vitest';
import type { Receivers } from '../../../../../src/broker/mqtt/message/receivers.js';
import type { Remote } from '../../../../../src/broker/mqtt/peers/remote.js';
import { callerPeer, HOST_PEER } from '../../../../../src/common/contract/hosts.js';
import { DEFAULT_TENANT } from '../../../../../src/common/plugin/plugin.js';
import { Broker, type BrokerOptions } from './harness.js';

/** Node b for the threads of a, and the thread of a that calls b. */
export const B = HOST_PEER + 1;
export const A_AT_B = callerPeer(1, 0);

/** The way from one broker to the other, by hand. */
export class Way implements Remote {
  readonly frames: { readonly peer: number; bytes: Buffer }[] = [];
  /** The nodes that a flush of the cluster asks. */
  peers: number[] = [];
  isGone = false;
  isFull = false;
  isOverfull = false;
  stuck = 0;
  readonly held = new Set<number>();

  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    if (!this.isGone) this.frames.push({ peer, bytes: Buffer.from(bytes.subarray(start, end)) });
    return !this.isGone;
  }
  lastFrame = () => this.frames.length;
  /** Frames leave when they are carried. */
  extend(peer: number, frame: number, bytes: Uint8Array, start: number, end: number): boolean {
    const last = this.frames.at(-1);
    if (last?.peer !== peer || frame !== this.frames.length) return false;
    last.bytes = Buffer.concat([last.bytes, bytes.subarray(start, end)]);
    return true;
  }
  mqttPeers = () => this.peers;
  selfId = 1;
  identities = () => [];
  isLate = () => false;
  has = () => !this.isGone;
  congested = () => this.isFull;
  overfull = () => this.isOverfull;
  fullTicks = 0;
  excess = 0;
  congestedTicks = () => this.fullTicks;
  excessBytes = () => this.excess;
  totalExcessBytes = () => this.excess;
  stuckTicks = () => this.stuck;
  hold = (peer: number) => void this.held.add(peer);
  release = (peer: number) => void this.held.delete(peer);
}

/** Returns the receivers that a broker's first thread knows for a topic to which it has routed a message. */
export function receiversOf({ shards }: Broker, name: string): Receivers {
  const { router } = shards[0]!;
  const topic = router.topicOf(router.tenant(DEFAULT_TENANT), Buffer.from(name), 0, name.length);
  expect(router.cache.isRouted(topic)).toBe(true);
  return topic.receivers;
}

/** Makes a broker's first thread find these receivers for a topic from now on, as if its match thread had named them. */
export function setReceivers({ shards }: Broker, name: string, receivers: Partial<Receivers>): void {
  const { cache } = shards[0]!.router;
  const isRouted = cache.isRouted.bind(cache);
  cache.isRouted = topic => {
    if (!isRouted(topic)) return false;
    if (topic.name === name) topic.receivers = { ...topic.receivers, ...receivers };
    return true;
  };
}

/** Two nodes with a link between their first threads. */
export function openPair(options: { a?: BrokerOptions; b?: BrokerOptions } = {}) {
  const [there, back] = [new Way(), new Way()];
  const a = new Broker({ ...options.a, remote: there });
  const b = new Broker({ ...options.b, remote: back });
  const carry = () => {
    for (const { bytes } of there.frames.splice(0)) {
      // The frame's memory is somebody else's at once.
      b.shards[0]!.onFrame(A_AT_B, bytes, 0, bytes.length);
      bytes.fill(0xee);
    }
    b.pump();
    for (const { peer, bytes } of back.frames.splice(0)) {
      expect(peer).toBe(A_AT_B);
      a.shards[0]!.onFrame(B, bytes, 0, bytes.length);
    }
    a.pump();
  };
  return { a, b, there, back, carry };
}
