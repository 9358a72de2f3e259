/** Checks an operator's input before any thread sees it. Each check throws a `ClientsError` of the kind `invalid`. */

import {
  type ClientFilter,
  ClientsError,
  type MessageProperties,
  type NewMessage,
  type NewSubscription,
  type Paging,
  type Preview,
  REQUEST_ITEMS_MAX,
  type Scope,
} from '../../../common/clients/clients.js';
import { encodeProperties, publishBytes } from '../../../common/clients/message-view.js';
import { checkTopicName, isReserved, parseFilter, type TopicLimits } from '../../../common/topic/topic.js';

/** The settings of the asked node that input must respect. */
export interface ClientLimits {
  readonly topics: TopicLimits;
  readonly packetBytesMax: number;
  readonly qosMax: number;
  readonly retain: boolean;
}

const STRING_BYTES_MAX = 65_535;
const PREVIEW_BYTES_MAX = 65_536;

export function demand(isValid: boolean, message: string): void {
  if (!isValid) throw new ClientsError('invalid', message);
}

/** Checks that a text could be a string of MQTT [MQTT-1.5.4-1], [MQTT-1.5.4-2]. */
export function checkText(name: string, text: string | undefined): void {
  if (text === undefined) return;
  demand(Buffer.byteLength(text) <= STRING_BYTES_MAX, `${name} is longer than ${STRING_BYTES_MAX} bytes`);
  demand(!text.includes('\0') && !/\p{Surrogate}/u.test(text), `${name} is not valid UTF-8 or holds U+0000`);
}

export function checkWhole(name: string, value: number | undefined, min: number, max: number): void {
  const isValid = value === undefined || (Number.isInteger(value) && value >= min && value <= max);
  demand(isValid, `${name} must be a whole number from ${min} to ${max}`);
}

export function checkCount(name: string, list: readonly unknown[] | undefined): void {
  demand((list?.length ?? 0) <= REQUEST_ITEMS_MAX, `a request takes at most ${REQUEST_ITEMS_MAX} ${name}`);
}

/** Checks the fields that many requests share. */
export function checkRequest(
  request: Scope & Paging & Preview & { readonly clientId?: string | undefined },
): void {
  checkText('the client id', request.clientId);

  checkWhole('skip', request.skip, 0, Number.MAX_SAFE_INTEGER);
  checkWhole('payloadBytesMax', request.payloadBytesMax, 0, PREVIEW_BYTES_MAX);
}

export function checkClientFilter(filter: ClientFilter & Paging): void {
  checkRequest(filter);
  checkText('the prefix', filter.prefix);
  checkCount('client ids', filter.clientIds);
  checkCount('users', filter.users);
  for (const clientId of filter.clientIds ?? []) checkText('a client id', clientId);
}

export function checkTopic(topic: string, { topics }: ClientLimits, name = 'the topic'): void {
  const check = checkTopicName(topic, topics);
  if (check.kind === 'invalid') demand(false, `${name} ${check.why}`);
}

export function checkRetainedFilter(filter: string, { topics }: ClientLimits): void {
  const parsed = parseFilter(filter, topics);
  if (parsed.kind === 'invalid') demand(false, `the filter ${parsed.why}`);
  demand(parsed.kind === 'plain', 'a shared subscription matches no retained message');
}

/** Leaves the syntax of the filter to the session, which refuses it with a reason code. */
export function checkSubscription({ filter, qos, retainHandling, noLocal }: NewSubscription): void {
  checkText('a filter', filter);
  checkWhole('qos', qos, 0, 2);
  checkWhole('retainHandling', retainHandling, 0, 2);
  demand(
    noLocal !== true || !/^\$o?share\//.test(filter),
    'a shared subscription cannot have noLocal [MQTT-3.8.3-4]',
  );
}

export function checkMessage(message: NewMessage, limits: ClientLimits): void {
  const { topic, payloadBase64, qos = 0, retain = false, properties = {} } = message;
  checkTopic(topic, limits);
  demand(!isReserved(topic), 'topics below $SYS/ and $share/ cannot be published to');
  checkWhole('qos', qos, 0, limits.qosMax);
  demand(limits.retain || !retain, 'retained messages are switched off by features.retain');
  const payload = decodeBase64('the payload', payloadBase64);
  checkProperties(properties, limits);
  const isText = properties.payloadFormatIndicator !== 1 || Buffer.from(payload.toString()).equals(payload);
  demand(isText, 'the payload is declared as UTF-8 but is not valid UTF-8');
  const propertyBytes =
    encodeProperties(properties).length + (properties.messageExpiryInterval === undefined ? 0 : 5);
  const bytes = publishBytes(Buffer.byteLength(topic), qos, propertyBytes, payload.length);
  demand(
    bytes <= limits.packetBytesMax,
    `the packet has ${bytes} bytes, but limits.packetBytesMax is ${limits.packetBytesMax}`,
  );
}

function checkProperties(properties: MessageProperties, limits: ClientLimits): void {
  const { responseTopic, correlationDataBase64 = '', userProperties = [] } = properties;
  checkWhole('payloadFormatIndicator', properties.payloadFormatIndicator, 0, 1);
  checkWhole('messageExpiryInterval', properties.messageExpiryInterval, 0, 0xffff_ffff);
  checkText('the content type', properties.contentType);
  if (responseTopic !== undefined) checkTopic(responseTopic, limits, 'the response topic');
  const { length } = decodeBase64('the correlation data', correlationDataBase64);
  demand(length <= STRING_BYTES_MAX, `the correlation data is longer than ${STRING_BYTES_MAX} bytes`);
  checkCount('user properties', userProperties);
  for (const text of userProperties.flat()) checkText('a user property', text);
}

function decodeBase64(name: string, text: string): Buffer {
  demand(/^[A-Za-z\d+/]*={0,2}$/.test(text) && text.length % 4 !== 1, `${name} is not valid Base64`);
  return Buffer.from(text, 'base64');
}
