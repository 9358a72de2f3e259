/**
 * Panels with retained wills share topics, on which they also publish commands with RETAIN and notes without.
 *
 * Each message is unique, and has an interval in which the broker must have handled it: from its cause until any client
 * has seen it. One message is *later* than another if their intervals do not overlap. The rules are:
 *
 * - Each delivery is a PUBLISH, or the will of a connection that has ended.
 * - Only a status arrives again, and never behind a later message. Without an outage, it follows another message.
 * - The topic retains no message if a later one was to be retained.
 */
import { ORDER_SKEW_MS } from '../../../src/contract/fence.js';
import type { AnyPacket } from '../../mqtt/fake-socket.js';
import type { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import type { Figure } from '../underlay/story.js';
import { ClientSocket } from './socket.js';
import type { DeviceWorld } from './world.js';

const TOPICS = ['pump/0', 'pump/1', 'pump/2', 'pump/3'];
const PANELS = 3;
const NEVER = Number.POSITIVE_INFINITY;

interface Event {
  readonly topic: string;
  readonly kind: 'will' | 'command' | 'note';
  fromMs: number;
  untilMs: number;
  /** True if the store must have decided on the message. */
  isCertain: boolean;
  /** True for a will whose node may have been taken for dead, so that another node may publish it too. */
  hasMetOutage: boolean;
}

interface Panel {
  readonly socket: ClientSocket;
  readonly will: Event;
  readonly sent: Event[];
  state: 'connecting' | 'open' | 'closed';
}

export class SharedTopics {
  readonly #world: DeviceWorld;
  readonly #random: SeededRandom;
  readonly #events = new Map<string, Event>();
  readonly #panels: (Panel | undefined)[] = [];
  #hadOutage = false;
  #outageMs = NEVER;
  #repeats = 0;

  constructor(world: DeviceWorld) {
    this.#world = world;
    this.#random = world.random.fork('shared topics');
    for (const qos of [0, 2]) for (const isPersistent of [false, true]) this.#observe(qos, isPersistent);
    world.time.run(1000);
  }

  get figures(): Figure[] {
    return [
      { what: 'messages', text: String(this.#events.size) },
      { what: 'repeats', text: String(this.#repeats) },
    ];
  }

  get error(): string | undefined {
    for (const topic of TOPICS)
      for (const payload of this.#world.retained(topic)) {
        const kept = this.#events.get(payload);
        for (const [other, event] of this.#events)
          if (event.topic === topic && event.isCertain && (kept === undefined || this.#isLater(event, kept)))
            return `a topic ends with its latest message: ${topic} retains "${payload}" instead of "${other}"`;
      }
    return undefined;
  }

  /** Lets the panels act at random for a time. */
  actFor(ms: number): void {
    const random = this.#random;
    this.#outageMs = NEVER;
    for (let at = 0; at < TOPICS.length * PANELS; at++)
      for (let left = 2 + random.below(6); left > 0; left--)
        this.#world.time.after(random.between(0, ms), () => this.#act(at));
  }

  /** Notes that a node is cut off or frozen in this round, which may end its connections at any time from now on. */
  onOutage(): void {
    this.#hadOutage = true;
    this.#outageMs = Math.min(this.#outageMs, this.#nowMs);
    for (const event of this.#events.values())
      if (event.kind === 'will' && event.untilMs > this.#nowMs - 1000) this.#meetOutage(event);
  }

  #meetOutage(will: Event): void {
    will.hasMetOutage = true;
    will.fromMs = Math.min(will.fromMs, this.#outageMs);
  }

  get #nowMs(): number {
    return this.#world.time.nowMs;
  }

  #isLater(one: Event, other: Event): boolean {
    return one.fromMs > other.untilMs + ORDER_SKEW_MS + 2 * this.#world.network.settings.delayMs;
  }

  // -- Panels --------------------------------------------------------------------------------------------------

  #add(topic: string, kind: Event['kind'], fromMs: number): [string, Event] {
    const event = { topic, kind, fromMs, untilMs: NEVER, isCertain: false, hasMetOutage: false };
    const payload = `${kind} ${this.#events.size}`;
    this.#events.set(payload, event);
    return [payload, event];
  }

  #act(at: number): void {
    const panel = this.#panels[at];
    if (panel === undefined || panel.state === 'closed')
      this.#panels[at] = this.#connect(TOPICS[at % TOPICS.length]!);
    if (panel?.state !== 'open') return;
    const action = this.#random.pick(['command', 'command', 'note', 'crash', 'crash', 'leave'] as const);
    if (action === 'command' || action === 'note') return this.#publish(panel, action);
    panel.state = 'closed';
    if (action === 'leave') panel.socket.up({ cmd: 'disconnect' });
    else panel.will.fromMs = Math.min(panel.will.fromMs, this.#nowMs);
    this.#world.note([...this.#events].find(([, one]) => one === panel.will)![0], action);
    panel.socket.hangUp();
  }

  #connect(topic: string): Panel {
    const random = this.#random;
    const [payload, will] = this.#add(topic, 'will', NEVER);
    const socket = new ClientSocket(random.pick(this.#world.nodes));
    const panel: Panel = { socket, will, sent: [], state: 'connecting' };
    const [sessionExpiryInterval, willDelayInterval] = random.pick([
      [0, 0],
      [0, 0],
      [3600, 0],
      [3600, 1],
    ]);
    if (this.#outageMs !== NEVER) this.#meetOutage(will);
    this.#world.note(
      payload,
      `of ${topic} is at ${socket.at.node.label}, with an expiry of ${sessionExpiryInterval}`,
    );
    socket.onReceived = packet => this.#onAnswer(panel, packet);
    socket.up({
      cmd: 'connect',
      protocolVersion: 5,
      clientId: payload,
      clean: true,
      keepalive: 0,
      properties: { sessionExpiryInterval },
      will: { topic, payload, qos: random.pick([0, 2]), retain: true, properties: { willDelayInterval } },
    });
    return panel;
  }

  #publish({ socket, will: { topic }, sent }: Panel, kind: 'command' | 'note'): void {
    const [payload, event] = this.#add(topic, kind, this.#nowMs);
    const qos = this.#random.pick([0, 2]);
    this.#world.note(payload, `goes to ${topic} at ${socket.at.node.label} with QoS ${qos}`);
    socket.up({
      cmd: 'publish',
      topic,
      payload,
      qos,
      retain: kind === 'command',
      messageId: sent.push(event),
    });
  }

  #onAnswer(panel: Panel, { cmd, messageId, reasonCode = 0 }: AnyPacket): void {
    if (cmd === 'connack' && reasonCode === 0) panel.state = 'open';
    else if (cmd === 'pubrec' && reasonCode < 0x80) {
      const event = panel.sent[messageId - 1]!;
      event.isCertain = event.kind === 'command';
      if (panel.state === 'open') panel.socket.up({ cmd: 'pubrel', messageId });
    } else if (reasonCode >= 0x80 && cmd !== 'pubrec' && cmd !== 'pubcomp') {
      panel.state = 'closed';
      panel.will.fromMs = Math.min(panel.will.fromMs, this.#nowMs - 1);
    }
  }

  // -- Subscribers ---------------------------------------------------------------------------------------------

  #observe(qos: number, isPersistent: boolean): void {
    const socket = new ClientSocket(this.#random.pick(this.#world.nodes));
    const clientId = `${isPersistent ? 'persistent' : 'clean'}-${qos} at ${socket.at.node.label}`;
    const histories = new Map(TOPICS.map(topic => [topic, [] as string[]]));
    const properties = {
      sessionExpiryInterval: isPersistent ? 3600 : 0,
      receiveMaximum: this.#random.pick([1, 100]),
    };
    socket.onReceived = ({ cmd, topic, payload, qos: sentQos, messageId }) => {
      if (cmd === 'pubrel') socket.up({ cmd: 'pubcomp', messageId });
      if (cmd !== 'publish') return;
      if (sentQos === 2) socket.up({ cmd: 'pubrec', messageId });
      this.#world.note(clientId, `receives ${topic} "${payload}"`);
      this.#judge(clientId, `${payload}`, histories.get(topic)!);
    };
    socket.up({ cmd: 'connect', protocolVersion: 5, clientId, clean: true, keepalive: 0, properties });
    socket.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 'pump/#', qos }] });
  }

  #judge(clientId: string, payload: string, history: string[]): void {
    const event = this.#events.get(payload)!;
    const count = history.filter(one => one === payload).length;
    const what = `${clientId} has got "${payload}" on ${event.topic}`;
    if (event.fromMs === NEVER) fail(`a will needs a lost connection: ${what}`);
    event.isCertain ||= event.kind === 'will';
    event.untilMs = event.hasMetOutage ? this.#nowMs : Math.min(event.untilMs, this.#nowMs);
    if (count > (event.hasMetOutage ? 1 : 0)) {
      const later = history.find(one => this.#isLater(this.#events.get(one)!, event));
      if (event.kind === 'note') fail(`only a status is repeated: ${what} again`);
      if (later !== undefined) fail(`no repeat follows a later message: ${what} again, behind "${later}"`);
      if (history.at(-1) === payload && !this.#hadOutage)
        fail(`a repeat corrects something: ${what} twice in a row`);
      this.#repeats++;
    }
    history.push(payload);
  }
}
