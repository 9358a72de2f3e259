import type { AnyPacket } from '../../unit/broker/mqtt/fake-socket.js';
import { FakeSocket } from '../../unit/broker/mqtt/fake-socket.js';
import type { WholeNode } from '../devices/node.js';
import { ClientSocket } from '../devices/socket.js';
import { fail } from '../underlay/checkers.js';

/** A message of the fleet. Its number is its index in the list of all messages. */
export interface Sent {
  readonly number: number;
  readonly topic: string;
  readonly qos: number;
  readonly retain: boolean;
  readonly isDeletion: boolean;
}

export interface Traits {
  readonly filter: string;
  readonly qos: number;
  readonly retainHandling: number;
  readonly isPersistent: boolean;
}

/** The connection of a client that may stop reading. */
export class StallingSocket extends ClientSocket {
  override write(bytes: Buffer): number {
    this.writes.length = 0;
    return this.stalled ? FakeSocket.prototype.write.call(this, bytes) : super.write(bytes);
  }

  override drain(): void {
    this.stalled = false;
    super.write(Buffer.alloc(0));
    super.drain();
  }
}

/** Connects an MQTT 5 client that answers every packet of QoS 1 and 2. */
export function connect(
  node: WholeNode,
  thread: number,
  clientId: string,
  expiry: number,
  onPacket: (packet: AnyPacket) => void = () => {},
): StallingSocket {
  const socket = new StallingSocket(node, 5, thread);
  socket.onReceived = packet => {
    const { cmd, qos, messageId, reasonCode = 0 } = packet;
    socket.received.length = 0;
    if (cmd === 'publish' && qos > 0) socket.up({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId });
    else if (cmd === 'pubrec' && reasonCode < 0x80) socket.up({ cmd: 'pubrel', messageId });
    else if (cmd === 'pubrel') socket.up({ cmd: 'pubcomp', messageId });
    onPacket(packet);
  };
  const properties = { sessionExpiryInterval: expiry };
  socket.up({ cmd: 'connect', protocolVersion: 5, clientId, clean: true, keepalive: 0, properties });
  return socket;
}

/** A subscriber that judges each message as it arrives, and its state at the end. */
export class Viewer {
  readonly socket: StallingSocket;
  readonly node: WholeNode;
  readonly thread: number;
  isClosed = false;
  readonly #name: string;
  readonly #traits: Traits;
  readonly #sent: readonly Sent[];
  /** The last message of each topic, and the last one that was published with RETAIN. */
  readonly #last = new Map<string, Sent>();
  readonly #lastRetained = new Map<string, Sent>();
  /** The last message of each topic that has arrived at QoS 1 or 2. */
  readonly #lastAcknowledged = new Map<string, Sent>();
  /** All that has arrived, for the report of a failure. A SUBACK has no topic. */
  readonly #log: { topic?: string; text: string }[] = [];
  readonly #arrivalsAtQos2 = new Map<Sent, number>();
  /** The number of messages that had been sent when each SUBACK arrived, or infinity. */
  readonly #subscribedAt: number[] = [];
  /** The index of the SUBSCRIBE since which the subscription has had no gap. */
  #unbrokenFrom = 0;
  /** The messages below this number were retained before any viewer came. */
  readonly #firstLive: number;

  constructor(node: WholeNode, thread: number, id: string, traits: Traits, sent: Sent[], firstLive: number) {
    this.node = node;
    this.thread = thread;
    this.#name = `${id} ${JSON.stringify(traits)}`;
    this.#traits = traits;
    this.#sent = sent;
    this.#firstLive = firstLive;
    this.socket = connect(node, thread, id, traits.isPersistent ? 600 : 0, packet => this.#receive(packet));
    this.subscribe();
  }

  subscribe(): void {
    const { filter: topic, qos, retainHandling: rh } = this.#traits;
    const messageId = this.#subscribedAt.push(Number.POSITIVE_INFINITY);
    this.socket.up({ cmd: 'subscribe', messageId, subscriptions: [{ topic, qos, rh }] });
  }

  unsubscribeAndSubscribe(): void {
    this.socket.up({ cmd: 'unsubscribe', messageId: 65_535, unsubscriptions: [this.#traits.filter] });
    this.#unbrokenFrom = this.#subscribedAt.length;
    this.subscribe();
  }

  #receive({ cmd, messageId, topic, qos, retain, properties, reasonCode }: AnyPacket): void {
    if (cmd === 'suback' || cmd === 'unsuback') this.#note(cmd);
    if (cmd === 'suback') this.#subscribedAt[messageId - 1] = this.#sent.length;
    if (cmd === 'disconnect' && reasonCode !== 0x97) fail(`${this.#name} is disconnected with ${reasonCode}`);
    this.isClosed ||= cmd === 'closed';
    if (cmd === 'publish')
      this.#judge(this.#sent[Number(properties?.contentType)] ?? this.#deletionOf(topic, qos), qos, retain);
  }

  /** The repair of a deletion has no properties. It stands for the first one that the viewer lacks, or below QoS 2 for its last. */
  #deletionOf(topic: string, qos: number): Sent {
    const from = (this.#last.get(topic)?.number ?? -1) + Number(qos === 2);
    const all = this.#sent.filter(one => one.topic === topic && one.isDeletion);
    const deletion = all.find(({ number }) => number >= from) ?? all.at(-1);
    return deletion ?? fail(`${this.#name} gets a deletion of ${topic} that nobody has published`);
  }

  #judge(message: Sent, qos: number, isLookedUp: boolean): void {
    const { topic, number } = message;
    const declines = this.#traits.retainHandling === 2;
    const complain = (words: string) => fail(this.#report(topic, `gets ${number} ${words}`));
    this.#note(`${number} at QoS ${qos}${isLookedUp ? ' with RETAIN' : ''}`, topic);
    if (declines && number < this.#firstLive) complain('from before its subscription');
    // A SUBSCRIBE brings the retained message also if a later one was not retained.
    const isAskedFor = isLookedUp && !declines;
    // MQTT orders only the messages of one QoS. If QoS 0 has passed the queue, `lack` requires that its value comes again.
    const isQueued = qos > 0 && !isAskedFor;
    const newest = (isAskedFor ? this.#lastRetained : isQueued ? this.#lastAcknowledged : this.#last).get(
      topic,
    );
    if (number < (newest?.number ?? 0)) complain(`after ${newest!.number}`);
    this.#last.set(topic, message);
    if (message.retain) this.#lastRetained.set(topic, message);
    if (qos > 0) this.#lastAcknowledged.set(topic, message);
    if (qos < 2) return;
    const arrivals = (this.#arrivalsAtQos2.get(message) ?? 0) + 1;
    const renewals = declines ? 0 : this.#subscribedAt.slice(1).filter(count => number < count).length;
    this.#arrivalsAtQos2.set(message, arrivals);
    if (arrivals > 1 + renewals) complain('twice');
  }

  /** Returns the first of these retained messages that the viewer lacks, although it has nothing newer on the topic. */
  lack(retained: Iterable<Sent>): string | undefined {
    const { filter, retainHandling } = this.#traits;
    for (const message of retained) {
      const { topic, number, isDeletion } = message;
      const wasLive = number >= this.#subscribedAt[this.#unbrokenFrom]!;
      if (!topic.startsWith(filter.slice(0, -1)) || !(wasLive || (retainHandling === 0 && !isDeletion)))
        continue;
      const last = this.#last.get(topic);
      if (isDeletion && last?.isDeletion !== false) continue;
      if ((last?.number ?? -1) < number)
        return this.#report(topic, `ends with ${last?.number} in place of ${number}`);
    }
    return undefined;
  }

  #note(text: string, topic?: string): void {
    this.#log.push({ topic, text: `${text}, when ${this.#sent.length} were sent` });
  }

  #report(topic: string, words: string): string {
    const sent = this.#sent.filter(one => one.topic === topic).map(one => JSON.stringify(one));
    const got = this.#log.filter(one => (one.topic ?? topic) === topic).map(({ text }) => `got ${text}`);
    return [`${this.#name} ${words}`, ...sent, ...got].join('\n');
  }
}
