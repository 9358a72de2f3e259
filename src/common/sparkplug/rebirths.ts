/** Tracks the edge nodes whose data lacks a valid birth, and makes the command that asks one for a new birth. */
import { LRUCache } from 'lru-cache';
import { NAMESPACE } from './topics.js';

const METRIC_NAME = 'Node Control/Rebirth';
const BOOLEAN_TYPE = 11;
/** The field numbers of Sparkplug B's messages `Payload` and `Metric`, and the wire types of protobuf. */
const PAYLOAD_FIELD = { timestamp: 1, metrics: 2 };
const METRIC_FIELD = { name: 1, timestamp: 3, datatype: 4, booleanValue: 14 };
const WIRE_TYPE = { varint: 0, bytes: 2 };
const BYTES_MAX = 4 * 1024 * 1024;
const ENTRY_BYTES = 200;
/** The first request waits this long, because the birth may already be on its way. */
const FIRST_WAIT_MS = 1_000;
/** The wait after a request doubles, because a rebirth does not help an edge node whose births are wrong. */
const REPEAT_MS = { min: 30_000, max: 3_600_000 };
/** An edge node is forgotten when it has sent no such data for this long. */
const FORGET_MS = 3_600_000;

/** Returns the NCMD for `GROUP/EDGE_NODE`. It is encoded here, so that no caller loads the protobuf library. */
export function rebirthRequest(edgeNode: string, nowMs: number): { topic: string; payload: Buffer } {
  const metric = [
    ...bytesField(METRIC_FIELD.name, [...Buffer.from(METRIC_NAME)]),
    ...varintField(METRIC_FIELD.timestamp, nowMs),
    ...varintField(METRIC_FIELD.datatype, BOOLEAN_TYPE),
    ...varintField(METRIC_FIELD.booleanValue, Number(true)),
  ];
  const payload = [
    ...varintField(PAYLOAD_FIELD.timestamp, nowMs),
    ...bytesField(PAYLOAD_FIELD.metrics, metric),
  ];
  return { topic: NAMESPACE + edgeNode.replace('/', '/NCMD/'), payload: Buffer.from(payload) };
}

function varintField(field: number, value: number): number[] {
  return [(field << 3) | WIRE_TYPE.varint, ...varint(value)];
}

function bytesField(field: number, value: readonly number[]): number[] {
  return [(field << 3) | WIRE_TYPE.bytes, ...varint(value.length), ...value];
}

function varint(value: number): number[] {
  return value < 128 ? [Math.floor(value)] : [(value % 128) | 128, ...varint(value / 128)];
}

interface Entry {
  /** An entry outlasts a birth, so that the waits go on growing if the birth has not helped. */
  isMissing: boolean;
  /** True if data has lacked a birth since the last request. */
  wantsRequest: boolean;
  seenMs: number;
  dueMs: number;
  waitMs: number;
}

/** Beyond its bound, it forgets the edge node whose data is oldest. */
export class MissingBirths {
  private readonly entries = new LRUCache<string, Entry>({
    maxSize: BYTES_MAX,
    sizeCalculation: (_, key) => ENTRY_BYTES + 2 * key.length,
  });

  onMissing(edgeNode: string, nowMs: number): void {
    const { isMissing = false, dueMs = 0, waitMs = REPEAT_MS.min } = this.entries.peek(edgeNode) ?? {};
    const entry = { isMissing: true, wantsRequest: true, seenMs: nowMs, dueMs, waitMs };
    if (!isMissing) entry.dueMs = Math.max(dueMs, nowMs + FIRST_WAIT_MS);
    this.entries.set(edgeNode, entry);
  }

  /** Call it for a birth or a death. */
  onSettled(edgeNode: string): void {
    const entry = this.entries.peek(edgeNode);
    if (entry !== undefined) entry.isMissing = false;
  }

  list(nowMs: number): string[] {
    const { entries } = this;
    for (const key of [...entries.keys()])
      if (nowMs - entries.peek(key)!.seenMs > FORGET_MS) entries.delete(key);
    return [...entries.rkeys()].filter(key => entries.peek(key)!.isMissing);
  }

  /** Returns the edge nodes to ask for a rebirth now, and takes them as asked. */
  takeDue(nowMs: number, countMax: number): string[] {
    const due: string[] = [];
    for (const edgeNode of this.list(nowMs)) {
      const entry = this.entries.peek(edgeNode)!;
      if (!entry.wantsRequest || nowMs < entry.dueMs) continue;
      entry.wantsRequest = false;
      entry.dueMs = nowMs + entry.waitMs;
      entry.waitMs = Math.min(2 * entry.waitMs, REPEAT_MS.max);
      if (due.push(edgeNode) === countMax) break;
    }
    return due;
  }
}
