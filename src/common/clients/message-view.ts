/** Converts between an operator's messages and the broker's (contract/message.ts). */
import { bufferOf } from '../base/bytes.js';
import { Message, remainingSeconds } from '../contract/message.js';
import { type MessageProperties, type MessageView, type NewMessage, REQUEST_ITEMS_MAX } from './clients.js';
import { SLICE_BYTES_MAX } from './requests.js';

/** The identifiers of the properties that are forwarded with a message (MQTT 5, table 2-4). */
const PROPERTY = {
  FORMAT: 0x01,
  CONTENT_TYPE: 0x03,
  RESPONSE_TOPIC: 0x08,
  CORRELATION: 0x09,
  USER: 0x26,
} as const;

/** Builds a message from input that checks.ts has accepted. */
export function messageOf(input: NewMessage, nowMs: number): Message {
  const { topic, payloadBase64, qos = 0, retain = false, properties = {} } = input;
  const message = new Message();
  message.topic = Buffer.from(topic);
  message.payload = Buffer.from(payloadBase64, 'base64');
  message.properties = encodeProperties(properties);
  message.qos = qos;
  message.retain = retain;
  message.publishedAtMs = nowMs;
  message.expirySeconds = properties.messageExpiryInterval ?? -1;
  return message;
}

/** Writes into one buffer, because a message can have 200,000 user properties. */
export function encodeProperties(properties: MessageProperties): Buffer {
  const { payloadFormatIndicator, contentType, responseTopic, correlationDataBase64 } = properties;
  const { userProperties = [] } = properties;
  let bytes = 2;
  for (const text of [contentType, responseTopic, correlationDataBase64])
    if (text !== undefined) bytes += 3 + Buffer.byteLength(text);
  for (const [name, value] of userProperties) bytes += 5 + Buffer.byteLength(name) + Buffer.byteLength(value);
  const block = Buffer.allocUnsafe(bytes);
  let at = 0;
  const addField = (text: string, encoding: BufferEncoding = 'utf8'): void => {
    const length = block.write(text, at + 2, encoding);
    block[at++] = length >> 8;
    block[at++] = length;
    at += length;
  };
  const add = (identifier: number, text: string | undefined, encoding?: BufferEncoding): void => {
    if (text === undefined) return;
    block[at++] = identifier;
    addField(text, encoding);
  };
  if (payloadFormatIndicator !== undefined) {
    block[at++] = PROPERTY.FORMAT;
    block[at++] = payloadFormatIndicator;
  }
  add(PROPERTY.CONTENT_TYPE, contentType);
  add(PROPERTY.RESPONSE_TOPIC, responseTopic);
  add(PROPERTY.CORRELATION, correlationDataBase64, 'base64');
  for (const [name, value] of userProperties) {
    add(PROPERTY.USER, name);
    addField(value);
  }
  return block.subarray(0, at);
}

/** Decodes a property block, which the broker checked when the message arrived. */
export function decodeProperties(block: Buffer): MessageProperties {
  return decodeUpTo(block, Number.POSITIVE_INFINITY).properties;
}

/** Decodes at most `userPropertiesMax` user properties, and counts the others. */
function decodeUpTo(
  block: Buffer,
  userPropertiesMax: number,
): { properties: MessageProperties; omitted: number } {
  const found: { -readonly [K in keyof MessageProperties]: MessageProperties[K] } = {};
  const userProperties: [string, string][] = [];
  let [at, omitted] = [0, 0];
  const field = (encoding: BufferEncoding = 'utf8') => {
    const start = at + 2;
    at = start + block.readUInt16BE(at);
    return block.toString(encoding, start, at);
  };
  while (at < block.length) {
    const identifier = block[at++];
    if (identifier === PROPERTY.FORMAT) found.payloadFormatIndicator = block[at++];
    else if (identifier === PROPERTY.CONTENT_TYPE) found.contentType = field();
    else if (identifier === PROPERTY.RESPONSE_TOPIC) found.responseTopic = field();
    else if (identifier === PROPERTY.CORRELATION) found.correlationDataBase64 = field('base64');
    else if (identifier !== PROPERTY.USER) break;
    else if (userProperties.length < userPropertiesMax) userProperties.push([field(), field()]);
    else {
      at += 2 + block.readUInt16BE(at);
      at += 2 + block.readUInt16BE(at);
      omitted++;
    }
  }
  return { properties: userProperties.length === 0 ? found : { ...found, userProperties }, omitted };
}

/** Returns the Correlation Data of a property block, unless it follows more than `userPropertiesMax` user properties. */
export function findCorrelationData(block: Buffer, userPropertiesMax: number): Buffer | undefined {
  const endOfField = (start: number) => start + 2 + block.readUInt16BE(start);
  for (let at = 0, skipped = 0; at < block.length && skipped <= userPropertiesMax;) {
    const identifier = block[at++];
    if (identifier === PROPERTY.CORRELATION) return block.subarray(at + 2, endOfField(at));
    at = identifier === PROPERTY.FORMAT ? at + 1 : endOfField(at);
    if (identifier !== PROPERTY.USER) continue;
    at = endOfField(at);
    skipped++;
  }
  return undefined;
}

/** A view passes through an mqtt thread and the main thread, which 200,000 user properties would stall. */
export function viewOf(message: Message, payloadBytesMax: number, nowMs: number): MessageView {
  const { topic, payload, qos, retain, publishedAtMs } = message;
  const { properties, omitted } = decodeUpTo(bufferOf(message.properties), REQUEST_ITEMS_MAX);
  const messageExpiryInterval = remainingSeconds(message, nowMs);
  return {
    topic: bufferOf(topic).toString(),
    qos,
    retain,
    publishedAtMs,
    payloadBytes: payload.length,
    payloadBase64: bufferOf(payload.subarray(0, payloadBytesMax)).toString('base64'),
    properties: messageExpiryInterval < 0 ? properties : { ...properties, messageExpiryInterval },
    ...(omitted > 0 && { omittedUserProperties: omitted }),
  };
}

/** Collects the views of a queue's messages for one slice. */
export class MessageViews {
  readonly items: MessageView[] = [];
  private readonly limit: number;
  private readonly payloadBytesMax: number;
  private readonly nowMs: number;
  private bytes = 0;

  constructor(
    { limit, payloadBytesMax }: { readonly limit: number; readonly payloadBytesMax: number },
    nowMs: number,
  ) {
    this.limit = limit;
    this.payloadBytesMax = payloadBytesMax;
    this.nowMs = nowMs;
  }

  get isFull(): boolean {
    return this.items.length >= this.limit || this.bytes >= SLICE_BYTES_MAX;
  }

  add(message: Message): void {
    this.items.push(viewOf(message, this.payloadBytesMax, this.nowMs));
    this.bytes += message.topic.length + message.properties.length + message.payload.length;
  }
}

/** Returns the size of a PUBLISH of MQTT 5 whose topic, properties and payload have the given sizes. */
export function publishBytes(
  topicBytes: number,
  qos: number,
  propertyBytes: number,
  payloadBytes: number,
): number {
  const remaining =
    2 + topicBytes + (qos > 0 ? 2 : 0) + lengthBytes(propertyBytes) + propertyBytes + payloadBytes;
  return 1 + lengthBytes(remaining) + remaining;
}

/** Returns the size of a Variable Byte Integer. */
export function lengthBytes(value: number): number {
  return value < 0x80 ? 1 : 1 + lengthBytes(Math.floor(value / 0x80));
}
