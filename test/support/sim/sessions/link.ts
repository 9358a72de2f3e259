import type { SeededRandom } from '../random.js';
import type { StoreNode } from './node.js';

export interface Will {
  readonly topic: string;
  readonly text: string;
  readonly retain: boolean;
  readonly delaySeconds: number;
}

export interface Publish {
  readonly kind: 'publish';
  readonly id: number;
  readonly qos: number;
  readonly topic: string;
  readonly text: string;
  readonly retain: boolean;
  /** The number of the publisher's connection on which this copy was sent. */
  readonly via: number;
  readonly dup?: boolean;
}

/** The MQTT packets, reduced to the fields that the simulation needs. */
export type Packet =
  | {
      readonly kind: 'connect';
      readonly tenant?: string;
      readonly clean: boolean;
      readonly expiry: number;
      readonly will?: Will;
    }
  | { readonly kind: 'connack'; readonly ok: boolean; readonly present: boolean }
  | Publish
  /** These QoS 1 messages for one topic arrive in one read. */
  | { readonly kind: 'batch'; readonly messages: readonly Publish[] }
  /** `isRefused` means that the message was not stored, as far as the node knows. */
  | { readonly kind: 'puback' | 'pubrec'; readonly id: number; readonly isRefused: boolean }
  | { readonly kind: 'pubrel' | 'pubcomp'; readonly id: number }
  | { readonly kind: 'subscribe'; readonly id: number; readonly filter: string; readonly qos: number }
  | { readonly kind: 'unsubscribe'; readonly id: number; readonly filter: string }
  | { readonly kind: 'suback' | 'unsuback'; readonly id: number }
  | { readonly kind: 'look'; readonly id: number; readonly filter: string }
  | { readonly kind: 'found'; readonly id: number; readonly texts: ReadonlyMap<string, string> }
  | { readonly kind: 'disconnect' }
  /** The connection is gone, and this end has noticed. */
  | { readonly kind: 'closed' };

/** The client's end of a link. */
export interface LinkClient {
  readonly id: string;
  /** The connection that the broker has accepted last. */
  readonly link: Link | undefined;
  /** The connections that broke before their CONNACK, and whose nodes have not noticed that yet. */
  readonly abandoned: Set<Link>;
  packet(link: Link, packet: Packet): void;
}

const DELAY_MS_MAX = 1.5;
/** The time that a server needs to notice a client that vanished without closing its connection. */
const KEEP_ALIVE_MS = 15_000;
const PACKET_BYTES = 100;

/** A client's connection to a node: in order in both directions, until it breaks. */
export class Link {
  readonly client: LinkClient;
  readonly at: StoreNode;
  readonly #incarnation: number;
  readonly #random: SeededRandom;
  #upMs = 0;
  #downMs = 0;
  isBroken = false;
  #isAnswered = false;
  /** The will of the connection's CONNECT. */
  #will: Will | undefined;

  constructor(client: LinkClient, at: StoreNode, random: SeededRandom) {
    this.client = client;
    this.at = at;
    this.#incarnation = at.node.incarnation;
    this.#random = random;
  }

  /** Sends a packet to the node. */
  up(packet: Packet): void {
    const { time } = this.at.world;
    if (packet.kind === 'connect') this.#will = packet.will;
    this.#upMs = Math.max(this.#upMs, time.nowMs + this.#random.between(0.1, DELAY_MS_MAX));
    time.after(this.#upMs - time.nowMs, () => {
      if (!this.isBroken) this.#arrive(packet);
    });
  }

  #arrive(packet: Packet): void {
    const { node } = this.at;
    if (node.incarnation !== this.#incarnation || !node.isUp) this.break();
    else node.arrive({ kind: 'packet', link: this, packet }, PACKET_BYTES, node.address, 'stream');
  }

  /** Sends a packet to the client. */
  down(packet: Packet): void {
    const { time } = this.at.world;
    if (packet.kind === 'connack') this.#isAnswered = true;
    this.#downMs = Math.max(this.#downMs, time.nowMs + this.#random.between(0.1, DELAY_MS_MAX));
    time.after(this.#downMs - time.nowMs, () => {
      if (!this.isBroken) this.client.packet(this, packet);
    });
  }

  /** Records that the node has closed the connection for its own reasons, and gives the client a minute to return. */
  isSentAway(): void {
    if (this.#will !== undefined) this.at.world.truth.wills.get(this.#will.text)!.isPutOff = true;
  }

  /** Breaks the connection and loses the packets in flight. Both ends notice, the node sometimes late. */
  break(): void {
    if (this.isBroken) return;
    this.isBroken = true;
    if (!this.#isAnswered) this.client.abandoned.add(this);
    const { time } = this.at.world;
    time.after(this.#random.between(0, 5), () => this.client.packet(this, { kind: 'closed' }));
    const lateMs = this.#random.chance(0.2) ? KEEP_ALIVE_MS : 1;
    time.after(lateMs, () => {
      this.client.abandoned.delete(this);
      const { node } = this.at;
      if (node.incarnation === this.#incarnation && node.isUp)
        node.arrive({ kind: 'packet', link: this, packet: { kind: 'closed' } }, 0, node.address, 'stream');
    });
  }
}
