/** The values that several formats hold. No two fields are equal, so any swap changes the bytes. */
import { Message } from '../../../src/common/contract/message.js';
import { encodeOrigin, encodeUserProperty } from '../../../src/common/contract/origin.js';

export const TENANT = 'acme';

/** A time in November 2023 whose bytes are not printable. */
export const NOW_MS = 0x018b_d0e1_8200;

export const utf8 = (text: string) => Buffer.from(text);

export function message(topic: string, payload: string, more: Partial<Message> = {}): Message {
  const made = { qos: 1, publishedAtMs: NOW_MS + 1, topic: utf8(topic), payload: utf8(payload) };
  return Object.assign(new Message(), made, more);
}

/** It has every optional field. */
export const FULL_MESSAGE = message('plant/boiler', 'payload', {
  qos: 2,
  retain: true,
  expirySeconds: 900_000,
  properties: encodeUserProperty('unit', 'kelvin'),
  origin: encodeOrigin({ clientId: 'origin-client', user: 'origin-user' }),
});

export const WILL_ORIGIN = {
  clientId: 'will-client',
  user: 'will-user',
  address: '192.0.2.7',
  listener: 'will-listener',
  login: 'will-login',
};

export const STAMP = { connectedMs: NOW_MS + 2, client: 0xc1c2_c3c4, nonce: 0xd1d2_d3d4 };

export const BOUNDARY = { start: utf8('start'), end: utf8('the end') };

export const QUEUE_LIMITS = {
  queueMessagesMax: 150,
  queueBytesMax: 160_000,
  queueDropPolicy: 'oldest',
  mayGrow: true,
  waitsWhenFull: false,
} as const;

export const SUBSCRIPTIONS = [
  { filter: 'plant/+', options: 0x0e, subscriptionId: 17 },
  { filter: 'other/#', options: 0x41, subscriptionId: 18 },
];

export const PLACEMENT = { tenant: TENANT, move: 5, phase: 3, to: 'gold', source: 6 } as const;

export const CLUSTER_KEY = Buffer.from('thirty-two bytes of a public key').toString('base64');
