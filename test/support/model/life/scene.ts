/** Writes small histories by hand, for the tests of the oracle's rules and for the counter-tests of its allowances. */
import {
  type Arrival,
  type Connection,
  type Effects,
  emptyHistory,
  type History,
  type Message,
  messageOf,
  pairsOf,
  type Receiver,
  type Round,
  record,
} from './history.js';
import type { Profile } from './plan.js';

export const PROFILE: Profile = {
  tenant: 'default',
  id: 'c',
  version: 5,
  isPersistent: true,
  qos: 1,
  node: 0,
};
export const CLEAN = { isPersistent: false };
export const SHARED = { topic: 'shared/pump', retain: true };
const NODES = [0, 1, 2];

export const cutBetween = (one: number, other: number): Effects => ({
  hasOutage: true,
  separated: [[one, other]],
});

/** The other nodes have given a node up, and it has returned. */
export const lossOf = (node: number): Effects => ({
  hasOutage: true,
  separated: pairsOf([node], NODES),
  lostNodes: [node],
});

export const killOf = (node: number): Effects => ({ ...lossOf(node), endedNodes: [node], killedNode: node });

/** One round on three nodes, with one sender and one receiver that have both connected before it. Each event takes 1 ms. */
export class Scene {
  readonly history: History = emptyHistory({ queuesQos0: false, namesStatusTopics: false });
  readonly round: Round = { beganAt: 10 };
  readonly retained = new Map<string, string>();
  readonly drops = NODES.map((): Record<string, number> => ({}));
  readonly sending: Connection[];
  readonly receiving: Connection[];
  readonly receiver: Receiver;
  private readonly from: Profile;
  private time = 10;

  constructor(sender: Partial<Profile> = {}, receiver: Partial<Profile> = {}) {
    const profile = { ...PROFILE, ...receiver };
    this.from = { ...PROFILE, ...sender };
    this.sending = [{ node: this.from.node, readyAt: 1 }];
    this.receiving = [{ node: profile.node, readyAt: 1 }];
    const roots = ['data', 'status', 'will', 'shared'];
    this.receiver = { profile, connections: this.receiving, roots, arrivals: [] };
    this.history.rounds.push(this.round);
    this.history.publishers.push({ profile: this.from, connections: this.sending });
    this.history.receivers.push(this.receiver);
  }

  with(effects: Partial<Round>): this {
    Object.assign(this.round, effects);
    return this;
  }

  withQueueQos0(queuesQos0 = true): this {
    Object.assign(this.history, { queuesQos0 });
    return this;
  }

  /** Lets a node count drops. */
  count(node: number, reason: string, count = 1): this {
    this.drops[node]![reason] = count;
    return this;
  }

  wait(ms = 100): this {
    this.time += ms;
    return this;
  }

  // -- The sender ----------------------------------------------------------------------------------------------

  send(fields: Partial<Message> = {}, word = 'value'): Message {
    const { from } = this;
    const sent = { from, connection: this.sending.at(-1)!, topic: 'data/c', qos: from.qos, retain: false };
    return record(this.history, word, { ...sent, sentAt: ++this.time, acceptedAt: ++this.time, ...fields });
  }

  /** Makes the sender a device, and returns its two statuses. */
  announce(): { will: Message; online: Message } {
    const status = { topic: 'status/c', retain: true };
    this.history.devices[0] = this.history.publishers[0]!;
    const will = this.leaveWill(status);
    return { will, online: (will.connection.online = this.send(status, 'online')) };
  }

  /** Makes the sender a panel, and returns its will. */
  share(fields: Partial<Message> = {}): Message {
    this.history.panels[0] = this.history.publishers[0]!;
    return this.leaveWill({ ...SHARED, ...fields });
  }

  leaveWill(fields: Partial<Message>): Message {
    return (this.sending.at(-1)!.will = this.send({ ...fields, acceptedAt: undefined }, 'offline'));
  }

  end(end: Connection['end']): this {
    const connection = this.sending.at(-1)!;
    if (connection.end === undefined)
      Object.assign(connection, { end, endedAt: ++this.time, closedAt: ++this.time });
    return this;
  }

  reconnect(node = 1): this {
    this.end('cut');
    this.sending.push({ node, readyAt: ++this.time, isSessionPresent: this.from.isPersistent });
    return this;
  }

  /** Lets the sender reconnect, and get the answers to these messages only there. */
  resend(...messages: readonly Message[]): this {
    this.reconnect(this.from.node);
    for (const message of messages) Object.assign(message, { isResent: true, acceptedAt: ++this.time });
    return this;
  }

  /** Sends a message of a further client on node 2. With `isStatus`, that client has a retained will on the topic. */
  sendOther(fields: Partial<Message>, isStatus = false): Message {
    const connection: Connection = { node: 2, readyAt: 1 };
    const other = { from: { ...PROFILE, id: 'd' }, connection, ...fields };
    this.history.publishers.push({ profile: other.from, connections: [connection] });
    if (isStatus) connection.will = this.send(other, 'offline');
    return this.send(other, 'other');
  }

  // -- The receiver and the nodes ------------------------------------------------------------------------------

  receive(...messages: readonly Omit<Arrival, 'at'>[]): this {
    for (const { topic, payload, qos, isDup, hasProperties, hasIdentifier } of messages) {
      this.receiver.arrivals.push({
        topic,
        payload,
        qos,
        isDup,
        hasProperties,
        hasIdentifier,
        at: ++this.time,
      });
      const message = messageOf(this.history, payload);
      if (message !== undefined) message.seenAt ??= this.time;
    }
    return this;
  }

  /** Records that some other subscriber has got a message. */
  see(message: Message): this {
    message.seenAt = ++this.time;
    return this;
  }

  leave(): this {
    const connection = this.receiving.at(-1)!;
    if (connection.end === undefined)
      Object.assign(connection, { end: 'cut', endedAt: ++this.time, closedAt: ++this.time });
    return this;
  }

  /** Lets the receiver connect again. */
  returnTo(node: number): this {
    this.leave();
    this.receiving.push({ node, readyAt: ++this.time, isSessionPresent: this.receiver.profile.isPersistent });
    return this;
  }

  retain({ topic, payload }: Message): this {
    this.retained.set(`default/${topic}`, payload);
    return this;
  }
}
