import type { SeededRandom } from '../random.js';
import { Link, type Packet, type Publish } from '../sessions/link.js';
import { fail } from '../underlay/checkers.js';
import type { DisasterWorld } from './world.js';

const THINK_MS = 1500;
/** A device closes its connection after waiting this long for an answer. */
const TIMEOUT_MS = 14_000;
const EXPIRY_SECONDS = 3600;

/**
 * A client with a persistent session, which subscribes to a topic of its own and sends messages to the other devices of its
 * tenant. Both tenants use the same client ids and topics, and each message names the tenant and the client that it is for.
 */
export class Device {
  readonly tenant: string;
  readonly id: string;
  /** The device's connection, once the broker has accepted it. */
  link: Link | undefined;
  readonly abandoned = new Set<Link>();
  /** True if the broker had a session at the last connect. */
  hadSession = false;
  readonly received = new Set<string>();
  readonly #world: DisasterWorld;
  readonly #random: SeededRandom;
  #trying: Link | undefined;
  /** The callbacks of the requests in flight, by packet id. */
  readonly #open = new Map<number, (isRefused: boolean) => void>();
  #lastId = 0;
  #isSubscribed = false;
  #heardMs = 0;

  constructor(world: DisasterWorld, tenant: string, id: string) {
    this.#world = world;
    this.tenant = tenant;
    this.id = id;
    this.#random = world.random.fork(this.name);
  }

  get name(): string {
    return `${this.tenant}/${this.id}`;
  }

  get isReady(): boolean {
    return this.#isSubscribed && this.#open.size === 0;
  }

  /** Keeps the device connected and busy from now on. */
  start(): void {
    this.#world.time.after(this.#random.between(0, 2 * THINK_MS), () => {
      this.keepConnected();
      if (this.#world.isWorking && this.isReady) this.#work();
      this.start();
    });
  }

  keepConnected(): void {
    const { time, stores } = this.#world;
    const link = this.link ?? this.#trying;
    if (link !== undefined) {
      if (!this.isReady && time.nowMs - this.#heardMs > TIMEOUT_MS) link.break();
      return;
    }
    const running = stores.filter(({ node }) => node.isUp);
    if (running.length === 0) return;
    this.#heardMs = time.nowMs;
    this.#trying = new Link(this, this.#random.pick(running), this.#random);
    this.#trying.up({ kind: 'connect', tenant: this.tenant, clean: false, expiry: EXPIRY_SECONDS });
  }

  #work(): void {
    const draw = this.#random.fraction();
    const peer = this.#random.pick(this.#world.devices.filter(({ tenant }) => tenant === this.tenant));
    if (draw < 0.08) this.link!.break();
    else this.send(peer, draw < 0.5 ? 1 : 2);
  }

  /** Subscribes again, because a disaster may have lost the subscription. */
  subscribe(): void {
    this.#isSubscribed = false;
    const id = this.#request(isRefused => {
      if (isRefused) this.link!.break();
      else this.#isSubscribed = true;
    });
    this.link!.up({ kind: 'subscribe', id, filter: `to/${this.id}`, qos: 2 });
  }

  /** Sends a message. `acknowledged` gets its text if the broker accepts it on this connection. */
  send(to: Device, qos: number, acknowledged?: (text: string) => void, retain = false): void {
    const id = this.#request(isRefused => isRefused || acknowledged?.(text));
    const text = `${to.name} from ${this.id} ${id}`;
    this.link!.up({ kind: 'publish', id, qos, topic: `to/${to.id}`, text, retain, via: 0 });
  }

  /** Packet ids are not reused, because a recovered session may remember one that was released long ago. */
  #request(answered: (isRefused: boolean) => void): number {
    this.#heardMs = this.#world.time.nowMs;
    this.#open.set(++this.#lastId, answered);
    return this.#lastId;
  }

  packet(link: Link, packet: Packet): void {
    if (link !== (this.link ?? this.#trying)) return;
    switch (packet.kind) {
      case 'connack':
        if (!packet.ok) return link.break();
        this.#world.note(this.name, `is connected to ${link.at.node.label}`);
        this.link = link;
        this.hadSession = packet.present;
        return this.subscribe();
      case 'publish':
        return this.#receive(link, packet);
      case 'pubrel':
        return link.up({ kind: 'pubcomp', id: packet.id });
      case 'pubrec':
      case 'puback':
      case 'suback':
        if (packet.kind === 'pubrec' && !packet.isRefused) link.up({ kind: 'pubrel', id: packet.id });
        this.#open.get(packet.id)?.(packet.isRefused);
        return void this.#open.delete(packet.id);
      case 'closed':
        this.link = this.#trying = undefined;
        this.#isSubscribed = false;
        this.#open.clear();
    }
  }

  #receive(link: Link, { id, qos, text }: Publish): void {
    if (!text.startsWith(`${this.name} `)) fail(`wrong delivery: ${this.name} gets the message for ${text}`);
    this.received.add(text);
    this.#world.deliveries++;
    if (qos > 0) link.up({ kind: qos === 1 ? 'puback' : 'pubrec', id });
  }
}
