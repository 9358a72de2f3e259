import type { ByteReader, ByteWriter } from '../base/bytes.js';

/** The bit masks of a subscription's options byte, as in SUBSCRIBE (MQTT 5, 3.8.3.1). */
export const OPTION = {
  QOS: 0x03,
  NO_LOCAL: 0x04,
  RETAIN_AS_PUBLISHED: 0x08,
  RETAIN_HANDLING: 0x30,
  RESERVED: 0xc0,
  /**
   * The broker sets this bit, which clients must leave clear, on a subscription that gets its own copy of each message.
   * The other matching subscriptions of a session share one copy.
   */
  OWN_COPY: 0x40,
  /**
   * A stored subscription has both bits of Retain Handling until its retained messages are queued
   * (mqtt/delivery/retained-progress.ts). A range only stores them.
   */
  AWAITS_RETAINED: 0x30,
  /** It has Retain Handling 2 if neither it nor one that it has replaced has asked for retained messages. */
  DECLINES_RETAINED: 0x20,
  /** A range sets this bit on the subscriptions of a session that may queue messages at QoS 0 (qos0.ts). */
  QUEUES_QOS0: 0x80,
} as const;

export interface StoredSubscription {
  /** The filter as the client wrote it, including any `$share/group/` prefix. */
  filter: string;
  /** The subscription options, as bits of {@link OPTION}. */
  options: number;
  /** The subscription identifier, or 0 if there is none. */
  subscriptionId: number;
}

/** The position at which the lookup of a subscription's retained messages continues. It is empty at the beginning. */
export interface RetainedCursor {
  readonly filter: string;
  readonly cursor: Uint8Array;
}

export function awaitsRetained({ options }: Pick<StoredSubscription, 'options'>): boolean {
  return (options & OPTION.AWAITS_RETAINED) === OPTION.AWAITS_RETAINED;
}

function writeSubscription(writer: ByteWriter, subscription: StoredSubscription): void {
  writer.text(subscription.filter).u8(subscription.options).u32(subscription.subscriptionId);
}

function readSubscription(reader: ByteReader): StoredSubscription {
  return { filter: reader.text(), options: reader.u8(), subscriptionId: reader.u32() };
}

/** Writes a list of subscriptions as u32 n, n × Subscription. */
export function writeSubscriptions(writer: ByteWriter, subscriptions: readonly StoredSubscription[]): void {
  writer.u32(subscriptions.length);
  for (const subscription of subscriptions) writeSubscription(writer, subscription);
}

export function readSubscriptions(reader: ByteReader): StoredSubscription[] {
  const subscriptions: StoredSubscription[] = [];
  for (let left = reader.u32(); left > 0; left--) subscriptions.push(readSubscription(reader));
  return subscriptions;
}

/** Writes a list of filters, as the client wrote them, as u32 n, n × text. */
export function writeFilters(writer: ByteWriter, filters: readonly string[]): void {
  writer.u32(filters.length);
  for (const filter of filters) writer.text(filter);
}

export function readFilters(reader: ByteReader): string[] {
  const filters: string[] = [];
  for (let left = reader.u32(); left > 0; left--) filters.push(reader.text());
  return filters;
}

/** Writes a list of cursors as u32 n, n × (text filter, blob cursor). */
export function writeCursors(writer: ByteWriter, cursors: readonly RetainedCursor[]): void {
  writer.u32(cursors.length);
  for (const { filter, cursor } of cursors) writer.text(filter).blob(cursor);
}

/** Returns copies of the cursors, or none if the list is left out. */
export function readCursors(reader: ByteReader): RetainedCursor[] {
  const length = reader.remaining > 0 ? reader.u32() : 0;
  return Array.from({ length }, () => ({ filter: reader.text(), cursor: Buffer.from(reader.blob()) }));
}
