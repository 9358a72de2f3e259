/**
 * Writes the lines of an export straight from the bytes of the records, because strings would take most of the export's
 * time. This covers only text messages without properties that need no guard. All others take the way of archive/export.ts, which
 * gives the same result for these too.
 */
import { isUtf8 } from 'node:buffer';
import { utcText } from '../../../common/base/io/date-text.js';
import { UUID_BYTES } from '../../../common/base/uuid.js';
import { MESSAGE_KINDS, type MessageKind } from '../../../integrations/archive/archive.js';
import {
  type ExportRow,
  type Formatter,
  formatterOf,
  type TextFormat,
} from '../../../integrations/archive/export.js';
import type { RecordView } from '../../../integrations/archive/record.js';

/** The buffer is handed over when it has this much. */
const FULL_BYTES = 1024 * 1024;
/** A larger record does not fit into the rest of the buffer. */
const RECORD_BYTES_MAX = 64 * 1024;
const [QUOTE, BACKSLASH, DASH, ZERO] = Buffer.from('"\\-0') as unknown as [number, number, number, number];
const HEX = Buffer.from('0123456789abcdef');

const tableOf = (pattern: RegExp): Uint8Array =>
  Uint8Array.from({ length: 256 }, (_, code) => Number(pattern.test(String.fromCharCode(code))));
const PLAIN = tableOf(/(?![;\\])[ -~]/);
const PLAIN_FIRST = tableOf(/[\w{["/$]/);

/** The constant texts around the values of a line. */
interface Layout {
  readonly quoteEscape: number;
  readonly nullText: Buffer;
  readonly beforeId: Buffer;
  readonly beforeTopic: Buffer;
  readonly beforeClient: Buffer;
  readonly beforeUser: Buffer;
  readonly beforeTime: Buffer;
  /** The texts from the timestamp to the payload, by the QoS and the RETAIN flag. */
  readonly beforePayload: readonly Buffer[];
  readonly ends: ReadonlyMap<MessageKind | undefined, Buffer>;
}

function layoutOf(format: TextFormat, tenantText: string): Layout {
  const isCsv = format === 'csv';
  const either = (csv: string, ndjson: string): Buffer => Buffer.from(isCsv ? csv : ndjson);
  return {
    quoteEscape: isCsv ? QUOTE : BACKSLASH,
    nullText: either('', 'null'),
    beforeId: either('', '{"id":"'),
    beforeTopic: either(`,${tenantText},`, `","tenant":${tenantText},"topic":`),
    beforeClient: either(',', ',"clientid":'),
    beforeUser: either(',', ',"username":'),
    beforeTime: either(',', ',"timestamp":'),
    beforePayload: [0, 1, 2].flatMap(qos =>
      [false, true].map(retain =>
        either(`Z,${qos},${retain},"{}",`, `,"qos":${qos},"retain":${retain},"properties":{},"payload":`),
      ),
    ),
    ends: new Map(
      [undefined, ...MESSAGE_KINDS].map(kind => [
        kind,
        either(`,plain,${kind ?? ''}\r\n`, `,"encoding":"plain","kind":${JSON.stringify(kind ?? null)}}\n`),
      ]),
    ),
  };
}

export class LineBuffer {
  private readonly format: TextFormat;
  private readonly formatter: Formatter;
  private readonly layout: Layout;
  private bytes = Buffer.allocUnsafeSlow(FULL_BYTES + 3 * RECORD_BYTES_MAX);
  private length = 0;
  private second = -1;
  private secondText = HEX;

  constructor(format: TextFormat, tenant: string) {
    this.format = format;
    this.formatter = formatterOf(format, tenant, utcText);
    this.layout = layoutOf(format, this.formatter.tenantText);
    this.addText(this.formatter.header);
  }

  get isFull(): boolean {
    return this.length >= FULL_BYTES;
  }

  /** Returns the lines so far, which are valid until the next `add`. */
  take(): Buffer {
    const lines = this.bytes.subarray(0, this.length);
    this.length = 0;
    return lines;
  }

  /** Adds the record at which the view stands. The buffer must not be full. */
  add(view: RecordView): void {
    const { length } = this;
    const isSimple = view.propertiesStart === view.payloadStart && view.end - view.start <= RECORD_BYTES_MAX;
    if (isSimple && this.addPlain(view)) return;
    this.length = length;
    this.addText(this.formatter.lineOf(rowAt(view)));
  }

  private addText(text: string): void {
    const end = this.length + Buffer.byteLength(text);
    if (end > this.bytes.length) this.bytes = Buffer.concat([this.bytes.subarray(0, this.length)], end);
    this.length += this.bytes.write(text, this.length);
  }

  private addPlain(view: RecordView): boolean {
    const { layout } = this;
    const { bytes: source, topicStart, clientStart, userStart, propertiesStart, payloadStart, end } = view;
    this.put(layout.beforeId);
    this.putId(source, view.start);
    if (!this.putName(layout.beforeTopic, source, topicStart, clientStart)) return false;
    if (!this.putName(layout.beforeClient, source, clientStart, userStart)) return false;
    if (!this.putName(layout.beforeUser, source, userStart, propertiesStart)) return false;
    this.put(layout.beforeTime);
    if (!this.putTime(view.timestamp)) return false;
    this.put(layout.beforePayload[2 * view.qos + Number(view.retain)]!);
    if (!this.putQuoted(source, payloadStart, end)) return false;
    this.put(layout.ends.get(view.kind)!);
    return true;
  }

  /** A loop copies a few bytes faster than a call of the runtime. */
  private put(text: Buffer): void {
    const { bytes, length } = this;
    for (let at = 0; at < text.length; at++) bytes[length + at] = text[at]!;
    this.length += text.length;
  }

  private putId(source: Buffer, start: number): void {
    const { bytes } = this;
    let to = this.length;
    for (let at = 0; at < UUID_BYTES; at++) {
      if (at === 4 || at === 6 || at === 8 || at === 10) bytes[to++] = DASH;
      bytes[to++] = HEX[source[start + at]! >> 4]!;
      bytes[to++] = HEX[source[start + at]! & 15]!;
    }
    this.length = to;
  }

  private putName(before: Buffer, source: Buffer, start: number, end: number): boolean {
    this.put(before);
    if (start < end) return this.putQuoted(source, start, end);
    this.put(this.layout.nullText);
    return true;
  }

  private putTime(timestamp: number): boolean {
    const second = Math.floor(timestamp / 1000);
    const ms = timestamp - second * 1000;
    if (second !== this.second)
      this.secondText = Buffer.from(this.format === 'csv' ? utcText(timestamp).slice(0, -4) : String(second));
    this.second = second;
    this.put(this.secondText);
    this.bytes[this.length++] = ZERO + Math.floor(ms / 100);
    this.bytes[this.length++] = ZERO + (Math.floor(ms / 10) % 10);
    this.bytes[this.length++] = ZERO + (ms % 10);
    // A number of JSON has no leading zero.
    return second > 0;
  }

  private putQuoted(source: Buffer, start: number, end: number): boolean {
    const { bytes } = this;
    const { quoteEscape } = this.layout;
    if (start < end && PLAIN_FIRST[source[start]!] === 0) return false;
    let to = this.length;
    let isAscii = true;
    bytes[to++] = QUOTE;
    for (let at = start; at < end; at++) {
      const code = source[at]!;
      if (PLAIN[code] === 0) {
        // UTF-8 has the control characters U+0080 to U+009F as 0xc2 and a byte below 0xa0.
        if (code < 0x80 || (code === 0xc2 && source[at + 1]! < 0xa0)) return false;
        isAscii = false;
      }
      if (code === QUOTE) bytes[to++] = quoteEscape;
      bytes[to++] = code;
    }
    bytes[to++] = QUOTE;
    this.length = to;
    return isAscii || isUtf8(source.subarray(start, end));
  }
}

function rowAt(view: RecordView): ExportRow {
  const { bytes, topicStart, clientStart, userStart, propertiesStart, payload } = view;
  return {
    id: view.idAt(view.start),
    topic: bytes.toString('utf8', topicStart, clientStart),
    clientid: bytes.toString('utf8', clientStart, userStart) || null,
    username: bytes.toString('utf8', userStart, propertiesStart) || null,
    timestamp: view.timestamp,
    qos: view.qos,
    retain: view.retain,
    kind: view.kind,
    propertiesJson: view.propertiesJson,
    payloadText: isUtf8(payload) ? payload.toString() : undefined,
    get payloadBase64() {
      return payload.toString('base64');
    },
  };
}
