import type { MessageView, NewMessage } from '../../clients/clients.js';
import { threadMessage } from '../../control/worker.js';

/** Says what a message on the response topic needs to be the response. */
export type Match =
  | { readonly by: 'correlation-data' }
  | { readonly by: 'field'; readonly name: string; readonly value: string }
  | { readonly by: 'topic' };

/** A checked request. Nodes exchange it as JSON. */
export interface DeviceRequest {
  readonly tenant: string;
  /** The message, without the three properties that follow from the fields below. */
  readonly message: NewMessage;
  readonly responseTopic: string;
  readonly correlationDataBase64: string;
  readonly timeoutSeconds: number;
  readonly match: Match;
}

export interface RequestFailure {
  readonly kind:
    | 'invalid'
    | 'no-subscribers'
    | 'conflict'
    | 'too-many'
    | 'cancelled'
    | 'unavailable'
    | 'timed-out';
  readonly message: string;
}

export type RequestOutcome = { readonly kind: 'answered'; readonly response: MessageView } | RequestFailure;

/** A call waits this long for its subscription. That exceeds the wait for a silent node (routes/interest.ts). */
export const SUBSCRIBE_MS_MAX = 8_000;

export const NOT_SENT = 'the request was not sent';
export const MAY_HAVE_ARRIVED = 'the device may have got the request';

export const DEVICE_REQUEST = threadMessage<DeviceRequest, RequestOutcome>('device-request');
/** Ends the call with this Correlation Data, because its caller has left. */
export const CANCEL_REQUEST = threadMessage<string>('cancel-device-request');

export function publishedMessageOf(request: DeviceRequest): NewMessage {
  const { message, responseTopic, correlationDataBase64, timeoutSeconds } = request;
  const own = { responseTopic, correlationDataBase64, messageExpiryInterval: timeoutSeconds };
  return { ...message, properties: { ...message.properties, ...own } };
}
