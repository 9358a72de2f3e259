/**
 * Recognises the *one-time ids* of a device that picks a new client id for each connection.
 *
 * A sensor that has kept its only connection for a month has been seen once too, and many such sensors may share the address
 * of a router. So an id is one-time only if it has replaced another such id, or was replaced by one: both have the same user,
 * address and first word, and the one began after the other had ended. An id replaces at most one other.
 */
import { OUTCOME, type Summary } from '../../clients/device-record.js';
import { hasEstimate } from './expectations.js';

/** At most this many ids are compared with each other. Neighbours in the order of keys come together. */
const HELD_MAX = 16_384; // @tiny 64 128
/** A held id takes about this much of the heap, with its summary. */
const HELD_BYTES = 1024;
/** Connected ids cannot have replaced each other, so this many in a row are passed on before they burden the heap. */
const CONNECTED_MAX = 512; // @tiny 32 64

interface HeldId {
  readonly key: string;
  readonly summary: Summary;
  readonly fromMs: number;
  readonly untilMs: number;
  isOneTime: boolean;
}

/** `device` is undefined unless the id is a one-time id. It is the same text for all ids of one device. */
type Visitor = (key: string, summary: Summary, device: string | undefined) => void;

/** Returns the first word of a client id with its separator, such as `lamp-`. A hexadecimal number is no word. */
export function firstWordOf(clientId: string): string {
  const word = /^[a-z\d]+[-_/:.|]/i.exec(clientId)?.[0] ?? '';
  return /[g-z]/i.test(word) ? word : '';
}

/** A dead connection may linger until its keep-alive expires, so a regular publisher's ends with its last message. */
function endOf(summary: Summary): number {
  if (summary.outcome === OUTCOME.CONNECTED) return Number.POSITIVE_INFINITY;
  return hasEstimate(summary) ? summary.publishedAtMs : summary.atMs;
}

function markReplacements(ids: HeldId[]): void {
  const byEnd = ids.filter(({ untilMs }) => Number.isFinite(untilMs));
  if (ids.length === 1 || byEnd.length === 0) return;
  byEnd.sort((one, other) => other.untilMs - one.untilMs);
  const ended: HeldId[] = [];
  for (const id of ids.sort((one, other) => one.fromMs - other.fromMs)) {
    while (byEnd.length > 0 && byEnd.at(-1)!.untilMs <= id.fromMs) ended.push(byEnd.pop()!);
    const replaced = ended.pop();
    if (replaced !== undefined) replaced.isOneTime = id.isOneTime = true;
  }
}

/** Passes each device on to a visitor. It holds back the ids with one connection until `flush`. */
export class ChangingIds {
  private readonly visit: Visitor;
  private readonly heldMax: number;
  private readonly groups = new Map<string, HeldId[]>();
  private held = 0;
  private hasEnded = false;

  constructor(bytesMax: number, visit: Visitor) {
    this.visit = visit;
    this.heldMax = Math.min(Math.max(bytesMax / HELD_BYTES, CONNECTED_MAX), HELD_MAX);
  }

  add(key: string, summary: Summary): void {
    if (summary.origin === undefined) return this.visit(key, summary, undefined);
    const idAt = key.indexOf('\0') + 1;
    const name = `${key.slice(0, idAt)}${firstWordOf(key.slice(idAt))}\0${summary.origin}`;
    const fromMs = summary.timeline!.connectedAtMs;
    const id = { key, summary, fromMs, untilMs: Math.max(endOf(summary), fromMs + 1), isOneTime: false };
    const group = this.groups.get(name);
    if (group === undefined) this.groups.set(name, [id]);
    else group.push(id);
    this.hasEnded ||= Number.isFinite(id.untilMs);
    if (++this.held >= (this.hasEnded ? this.heldMax : CONNECTED_MAX)) this.flush();
  }

  flush(): void {
    for (const [name, ids] of this.groups) {
      markReplacements(ids);
      for (const { key, summary, isOneTime } of ids) this.visit(key, summary, isOneTime ? name : undefined);
    }
    this.groups.clear();
    this.held = 0;
    this.hasEnded = false;
  }
}
