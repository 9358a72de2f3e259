import { NO_BYTES } from '../../base/bytes.js';
import { viewOf } from '../../base/word-copy.js';
import { HostPublish } from '../../contract/remote.js';
import { sameWords } from '../connection/receive-memory.js';
import { AWAITING, type Window } from '../session/inflight-out.js';
import type { Topic } from '../tenant.js';
import { Publication } from './publication.js';

/**
 * A run: PUBLISH packets that lie one behind the other and differ in payload and packet id alone, without RETAIN, DUP or
 * properties. A busy publisher's input is mostly runs. Their receivers are the same, so a run is one `Publication` with a
 * `count`, which is routed once and passed on in one piece: to a subscriber, a thread, a node. For whoever cannot take those
 * bytes it is taken apart again ({@link RunParts}).
 *
 * A run is only made of what is dispatched at once, so its receivers are those that {@link takesRuns} has seen.
 */

/** So much may a ring or a link be given beyond its limit. */
export const RUN_BYTES_MAX = 16 * 1024;
const PLAIN_PUBLISH = 0x30;

/** Shared groups choose for each message. At QoS 1 so do sessions, which give packet ids: it has to be for other nodes alone. */
export function takesRuns(topic: Topic, qos: number): boolean {
  if (topic.groups.length > 0 || qos === 2) return false;
  return qos === 0 || (topic.locals.length + topic.shards.length === 0 && topic.resolved && !topic.isStored);
}

/** Whether a message could begin a run. */
export function isPlain({
  buffer,
  passStart,
  passEnd,
  qos,
  propertiesStart,
  propertiesEnd,
}: Publication): boolean {
  return (
    passEnd > 0 && propertiesStart === propertiesEnd && buffer[passStart] === (PLAIN_PUBLISH | (qos << 1))
  );
}

let viewed = NO_BYTES;
let words = viewOf(viewed);

/**
 * Takes into `run`, one packet so far, those behind it that belong to it, up to `limit` in its buffer and `countMax` in all.
 * Whatever else stands there, malformed or not, ends the run and is left to the decoder.
 */
export function lengthen(run: Publication, limit: number, countMax: number): void {
  if (!isPlain(run)) return;
  const { buffer, passStart, passIsV5, qos } = run;
  if (viewed !== buffer) words = viewOf((viewed = buffer));
  const last = Math.min(limit, passStart + RUN_BYTES_MAX);
  const nameBytes = 2 + run.topicBytes.length;
  const headBytes = nameBytes + (qos > 0 ? 2 : 0) + (passIsV5 ? 1 : 0);
  const nameAt = run.payloadStart - headBytes;
  // Names are compared by words.
  if (nameBytes < 4) return;
  let at = run.passEnd;
  let count = 1;
  let heads = 0;
  for (; count < countMax && at + 3 < last && buffer[at] === buffer[passStart]; count++) {
    let body = at + 2;
    let length = buffer[at + 1]!;
    if (length >= 0x80) {
      const high = buffer[body++]!;
      if (high === 0 || high >= 0x80) break;
      length = (length & 0x7f) | (high << 7);
    }
    if (length < headBytes || body + length > last || !sameWords(words, nameAt, body, nameBytes)) break;
    if (qos > 0 && words.getUint16(body + nameBytes) === 0) break;
    if (passIsV5 && buffer[body + headBytes - 1] !== 0) break;
    heads += body + headBytes - at;
    at = body + length;
  }
  run.count = count;
  run.innerHeadBytes = heads;
  run.passEnd = run.payloadEnd = at;
}

/** Gives the packets of a run of QoS 1 the next ids of the window behind `lastId`; gives the last of them. */
export function renumber(
  { buffer, passStart, passEnd, topicBytes }: Publication,
  window: Window,
  lastId: number,
): number {
  let id = lastId;
  for (let at = passStart + 1; at < passEnd; ) {
    let length = buffer[at]! & 0x7f;
    for (let shift = 7; buffer[at++]! >= 0x80; shift += 7) length |= (buffer[at]! & 0x7f) << shift;
    id = window.takeNext(id, AWAITING.PUBACK);
    buffer[at + 2 + topicBytes.length] = id >> 8;
    buffer[at + 3 + topicBytes.length] = id;
    at += length + 1;
  }
  return id;
}

/** The messages of a run, one after the other in the same object. */
export class RunParts {
  private readonly part = new Publication();
  private readonly packet = new HostPublish();
  private at = 0;
  private end = 0;

  first(run: Publication): Publication | null {
    const { part } = this;
    part.topic = run.topic;
    part.topicBytes = run.topicBytes;
    part.buffer = run.buffer;
    part.qos = run.qos;
    part.passIsV5 = this.packet.isV5 = run.passIsV5;
    this.at = run.passStart;
    this.end = run.passEnd;
    return this.next();
  }

  next(): Publication | null {
    const { part, packet, at, end } = this;
    if (at === end) return null;
    const { buffer } = part;
    part.renew();
    part.passStart = at;
    part.passEnd = part.payloadEnd = this.at = packet.readPacket(buffer, at, end);
    part.payloadStart = packet.payloadStart;
    part.packetId = part.qos === 0 ? 0 : (buffer[packet.topicEnd]! << 8) | buffer[packet.topicEnd + 1]!;
    return part;
  }
}
