import { ByteReader, ByteWriter } from '../../../src/base/bytes.js';
import { OP, STATUS } from '../../../src/contract/contract.js';
import {
  readAttached,
  WILL,
  writeAttach,
  writeAttachment,
  writeDetach,
  writeWill,
} from '../../../src/contract/inbox.js';
import {
  PushReader,
  writeAddressees,
  writeInsert,
  writePull,
  writeReleased,
  writeSeq,
  writeSeqs,
} from '../../../src/contract/inbox-messages.js';
import { Message, readMessage } from '../../../src/contract/message.js';
import { readPageCount, readPageEnd, writeLook, writeRetain } from '../../../src/contract/retain.js';
import { writeFilters, writeSubscriptions } from '../../../src/contract/subscription.js';
import { WILL_NUMBER_MIN } from '../../../src/contract/will.js';
import { fail } from '../underlay/checkers.js';
import type { Link, Packet, Will } from './link.js';
import type { StoreNode } from './node.js';

export const TENANT = 'acme';
const CREDIT = 20;
const PAGE = { messagesMax: 50, bytesMax: 1 << 20 };

type Publish = Extract<Packet, { kind: 'publish' }>;
type Look = Extract<Packet, { kind: 'look' }>;
type Answer = (status: number, body: ByteReader) => void;

/** A connection as its mqtt thread knows it. */
class Served {
  readonly link: Link;
  readonly expiry: number;
  readonly will: Will | undefined;
  attachment = 0;
  sentSeq = 0;
  isOver = false;
  /** QoS 2 packet ids that are not released; true while PUBREC is still to come. */
  readonly received = new Map<number, boolean>();
  readonly seqs = new Map<number, number>();
  readonly finished: number[] = [];
  /** As `Publication.late`: QoS 2 is retained before it is marked. */
  readonly late: { readonly isDue: boolean; run(): void }[] = [];

  constructor(link: Link, expiry: number, will: Will | undefined) {
    this.link = link;
    this.expiry = expiry;
    this.will = will;
  }

  insertDue(): void {
    while (this.late[0]?.isDue === true) this.late.shift()!.run();
  }
}

/** The mqtt thread of a node, as far as stored sessions and retained messages go: it asks its store as `src/mqtt` does. */
export class Front {
  readonly #at: StoreNode;
  readonly #tell: (frame: Uint8Array) => void;
  readonly #calls = new Map<number, Answer>();
  readonly #served = new Map<Link, Served>();
  readonly #byAttachment = new Map<number, Served>();
  readonly #push = new PushReader();
  #lastCall = 0;

  constructor(at: StoreNode, tell: (frame: Uint8Array) => void) {
    this.#at = at;
    this.#tell = tell;
  }

  /** Attachments of connections that it takes for alive. */
  get attachments(): readonly number[] {
    return [...this.#byAttachment.keys()];
  }

  died(): void {
    for (const { link } of this.#served.values()) link.break();
  }

  // -- The store -----------------------------------------------------------------------------------------------

  #ask(op: number, answer: Answer | undefined, fill: (writer: ByteWriter) => unknown): void {
    const callId = answer === undefined ? 0 : ++this.#lastCall;
    if (answer !== undefined) this.#calls.set(callId, answer);
    const writer = new ByteWriter(256).u8(op).u32(callId);
    fill(writer);
    this.#tell(writer.copy());
  }

  frame(bytes: Uint8Array): void {
    const reader = new ByteReader(bytes);
    const op = reader.u8();
    const callId = reader.u32();
    if (op === OP.INBOX_MESSAGES) return this.#messages(reader);
    if (op === OP.INBOX_WILL) {
      reader.text();
      const message = readMessage(reader, new Message());
      this.#publishWill(message, status =>
        this.#tell(new ByteWriter(16).u8(OP.REPLY).u32(callId).u8(status).copy()),
      );
      return;
    }
    const answer = this.#calls.get(callId);
    if (answer === undefined) fail(`call ${callId} is answered, and nobody has made it`);
    this.#calls.delete(callId);
    answer(reader.u8(), reader);
  }

  #messageOf(topic: string, text: string, qos: number, retain: boolean): Message {
    const message = new Message();
    message.topic = Buffer.from(topic);
    message.payload = Buffer.from(text);
    message.qos = qos;
    message.retain = retain;
    message.publishedAtMs = this.#at.node.clock.wallMs();
    return message;
  }

  #insert(
    message: Message,
    source: number,
    packetId: number,
    done: (status: number) => void,
    will = 0,
  ): void {
    this.#ask(OP.INBOX_INSERT, done, writer => {
      writeInsert(writer, TENANT, source, packetId, '', true, message);
      writeAddressees(writer, [], will);
    });
  }

  #keptWill({ topic, text, number }: Will): Message {
    return Object.assign(this.#messageOf(topic, text, 2, false), { publishedAtMs: WILL_NUMBER_MIN + number });
  }

  #publishWill(kept: Message, done: (status: number) => void): void {
    this.#insert({ ...kept, publishedAtMs: this.#at.node.clock.wallMs() }, 0, 0, done, kept.publishedAtMs);
  }

  // -- Clients -------------------------------------------------------------------------------------------------

  packet(link: Link, packet: Packet): void {
    if (packet.kind === 'connect') return this.#connect(link, packet);
    const served = this.#served.get(link);
    if (served === undefined) return;
    if (packet.kind === 'closed') return this.#depart(served, true);
    // It is not attached yet, or not any more: a client waits for its CONNACK.
    if (served.attachment === 0) return;
    if (packet.kind === 'disconnect') this.#depart(served, false);
    else if (packet.kind === 'publish') this.#publish(served, packet);
    else if (packet.kind === 'pubrel') this.#release(served, packet.id);
    else if (packet.kind === 'subscribe') {
      const { filter, qos, id } = packet;
      const subscriptions = [{ filter, options: qos, subscriptionId: 0 }];
      const done = this.#orBreak(served, () => link.down({ kind: 'suback', id }));
      this.#ask(OP.INBOX_SUBSCRIBE, done, writer =>
        writeSubscriptions(writeAttachment(writer, served.attachment), subscriptions),
      );
    } else if (packet.kind === 'unsubscribe') {
      const done = this.#orBreak(served, () => link.down({ kind: 'unsuback', id: packet.id }));
      this.#ask(OP.INBOX_UNSUBSCRIBE, done, writer =>
        writeFilters(writeAttachment(writer, served.attachment), [packet.filter]),
      );
    } else if (packet.kind === 'look') this.#look(served, packet, new Uint8Array(), new Map());
    else if (packet.kind === 'puback' || packet.kind === 'pubcomp') this.#finish(served, packet.id);
    else if (packet.kind === 'pubrec') {
      const { id } = packet;
      const seq = served.seqs.get(id);
      if (seq === undefined) return;
      const done = this.#orBreak(served, () => link.down({ kind: 'pubrel', id }));
      this.#ask(OP.INBOX_RECEIVED, done, writer => writeSeq(writer, served.attachment, seq));
    }
  }

  /** What cannot be told to the client ends its connection: it comes back, and finds how things are. */
  #orBreak(served: Served, done: (body: ByteReader) => void): Answer {
    return (status, body) => {
      if (status === STATUS.OK) done(body);
      else served.link.break();
    };
  }

  #connect(link: Link, { clean, expiry, will }: Extract<Packet, { kind: 'connect' }>): void {
    const served = new Served(link, expiry, will);
    this.#served.set(link, served);
    const nowMs = this.#at.node.clock.wallMs();
    const hasWill = will !== undefined && expiry > 0;
    const request = { tenant: TENANT, clientId: link.client.id, cleanStart: clean, expirySeconds: expiry };
    const attached: Answer = (status, body) => {
      if (status !== STATUS.OK) {
        link.down({ kind: 'connack', ok: false, present: false });
        this.#served.delete(link);
        return;
      }
      const { attachment, sessionPresent, received, sentSeq, owed } = readAttached(body);
      if (served.isOver)
        return this.#detach(attachment, expiry, sessionPresent ? WILL.KEEP : WILL.DISCARD, 0);
      if (attachment === 0) fail(`${link.client.id} wants a session and has none`);
      served.attachment = attachment;
      served.sentSeq = sentSeq;
      for (const id of received) served.received.set(id, false);
      this.#byAttachment.set(attachment, served);
      link.down({ kind: 'connack', ok: true, present: sessionPresent });
      for (const seq of owed) {
        served.seqs.set(idOf(seq), seq);
        link.down({ kind: 'pubrel', id: idOf(seq) });
      }
      this.#ask(OP.INBOX_PULL, undefined, writer => writePull(writer, attachment, 1, CREDIT));
    };
    this.#ask(OP.INBOX_ATTACH, attached, writer => {
      writeAttach(writer, { ...request, nowMs, hasWill });
      if (hasWill) writeWill(writer, will.delaySeconds, this.#keptWill(will));
    });
  }

  /** As `depart` in src/mqtt/departure.ts. */
  #depart(served: Served, isLost: boolean): void {
    const { link, will, attachment, expiry, sentSeq } = served;
    served.isOver = true;
    this.#served.delete(link);
    if (attachment === 0) return;
    this.#byAttachment.delete(attachment);
    const isDelayed = will !== undefined && will.delaySeconds > 0;
    const leave = (isKept: boolean) =>
      this.#detach(attachment, expiry, isKept ? WILL.KEEP : WILL.DISCARD, sentSeq);
    this.#flush(served);
    if (will === undefined || !isLost || isDelayed) leave(isDelayed && isLost);
    else this.#publishWill(this.#keptWill(will), status => leave(status !== STATUS.OK));
  }

  #detach(attachment: number, expirySeconds: number, will: number, sentSeq: number): void {
    if (attachment === 0) return;
    const nowMs = this.#at.node.clock.wallMs();
    this.#ask(
      OP.INBOX_DETACH,
      () => undefined,
      writer => writeDetach(writer, { attachment, expirySeconds, nowMs, will, sentSeq }),
    );
  }

  // -- From a client -------------------------------------------------------------------------------------------

  #publish(served: Served, { id, qos, topic, text, retain }: Publish): void {
    const { link, received, attachment } = served;
    const pending = received.get(id);
    if (qos === 2 && pending !== undefined) {
      if (pending) return;
      const again = this.#orBreak(served, () => link.down({ kind: 'pubrec', id, isRefused: false }));
      if (!retain) link.down({ kind: 'pubrec', id, isRefused: false });
      else {
        const message = this.#messageOf(topic, text, qos, retain);
        this.#ask(OP.RETAIN_SET, again, writer => writeRetain(writer, TENANT, message));
      }
      return;
    }
    if (qos === 2) received.set(id, true);
    const message = this.#messageOf(topic, text, qos, retain);
    let waits = retain ? 2 : 1;
    let isRefused = false;
    const settle = (status: number) => {
      // It may be kept all the same: a client that comes back and sends it again finds out, by its packet id.
      if (status === STATUS.NO_QUORUM && qos === 1 && served.late.length === 0) isRefused = true;
      else if (status !== STATUS.OK) {
        link.break();
        // As `Publisher.failLate`.
        served.late.length = 0;
      }
      if (--waits > 0 || link.isBroken) return;
      if (qos === 1) return link.down({ kind: 'puback', id, isRefused });
      received.set(id, false);
      link.down({ kind: 'pubrec', id, isRefused });
    };
    const insertion = {
      isDue: !retain || qos === 1,
      run: () => this.#insert(message, attachment, qos === 2 ? id : 0, settle),
    };
    const retained = (status: number) => {
      settle(status);
      insertion.isDue ||= status === STATUS.OK;
      served.insertDue();
    };
    if (retain) this.#ask(OP.RETAIN_SET, retained, writer => writeRetain(writer, TENANT, message));
    if (!link.isBroken) served.late.push(insertion);
    served.insertDue();
  }

  #release(served: Served, id: number): void {
    const { link, received, attachment } = served;
    if (!received.has(id)) return link.down({ kind: 'pubcomp', id });
    const done = this.#orBreak(served, () => {
      received.delete(id);
      link.down({ kind: 'pubcomp', id });
    });
    this.#ask(OP.INBOX_RELEASED, done, writer => writeReleased(writer, attachment, id));
  }

  #look(served: Served, look: Look, cursor: Uint8Array, texts: Map<string, string>): void {
    const request = { tenant: TENANT, nowMs: this.#at.node.clock.wallMs(), ...PAGE, cursor };
    const done = this.#orBreak(served, body => {
      const message = new Message();
      if (readPageCount(body) !== 1 || body.u8() !== STATUS.OK) fail('one filter has one page');
      for (let left = readPageCount(body); left > 0; left--) {
        readMessage(body, message);
        texts.set(Buffer.from(message.topic).toString(), Buffer.from(message.payload).toString());
      }
      const next = readPageEnd(body);
      if (next !== undefined) this.#look(served, look, next, texts);
      else served.link.down({ kind: 'found', id: look.id, texts });
    });
    this.#ask(OP.RETAIN_LOOK, done, writer => writeLook(writer, request, [look.filter]));
  }

  // -- To a client ---------------------------------------------------------------------------------------------

  #messages(reader: ByteReader): void {
    const push = this.#push.over(reader);
    const served = this.#byAttachment.get(push.attachment);
    if (push.count === 0) served?.link.break();
    for (let left = push.count; left > 0; left--) {
      push.next(reader);
      if (served === undefined) continue;
      const { seq, qos, message } = push;
      const id = idOf(seq);
      served.seqs.set(id, seq);
      served.sentSeq = Math.max(served.sentSeq, seq);
      const [topic, text] = [message.topic, message.payload].map(bytes => Buffer.from(bytes).toString());
      served.link.down({ kind: 'publish', id, qos, topic: topic!, text: text!, retain: false });
    }
  }

  #finish(served: Served, id: number): void {
    const seq = served.seqs.get(id);
    if (seq === undefined) return;
    served.seqs.delete(id);
    served.finished.push(seq);
    this.#ask(OP.INBOX_PULL, undefined, writer => writePull(writer, served.attachment, 0, 1));
  }

  #flush({ finished, attachment }: Served): void {
    if (finished.length === 0) return;
    const seqs = finished.splice(0);
    this.#ask(OP.INBOX_ACKED, undefined, writer => writeSeqs(writer, attachment, seqs));
  }

  tick(): void {
    for (const served of this.#byAttachment.values()) this.#flush(served);
  }
}

function idOf(seq: number): number {
  return ((seq - 1) % 65_535) + 1;
}
