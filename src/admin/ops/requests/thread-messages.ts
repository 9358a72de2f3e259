import type { MessageView, NewMessage } from '../../../common/clients/clients.js';
import { counted, quote } from '../../../common/clients/words.js';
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
  readonly ignoreRetained?: boolean | undefined;
}

/** A request, with the part of its time-out that is left when it reaches the mqtt thread. */
export interface TimedRequest {
  readonly request: DeviceRequest;
  readonly leftMs: number;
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

export const NOT_SENT = 'the request was not sent';
export const MAY_HAVE_ARRIVED = 'the device may have got the request';

export const DEVICE_REQUEST = threadMessage<TimedRequest, RequestOutcome>('device-request');
/** Ends the call with this Correlation Data, because its caller has left. */
export const CANCEL_REQUEST = threadMessage<string>('cancel-device-request');

export function publishedMessageOf(
  request: DeviceRequest,
  expirySeconds = request.timeoutSeconds,
): NewMessage {
  const { message, responseTopic, correlationDataBase64 } = request;
  const own = { responseTopic, correlationDataBase64, messageExpiryInterval: expirySeconds };
  return { ...message, properties: { ...message.properties, ...own } };
}

/** `ignored` is the number of messages on the response topic that have answered no call. */
export function timedOut({ responseTopic, timeoutSeconds }: DeviceRequest, ignored = 0): RequestFailure {
  const silence = `no response came on ${quote(responseTopic)} within ${timeoutSeconds} s; ${MAY_HAVE_ARRIVED}`;
  const others = `. The node ignored ${counted(ignored, 'message')} there, for a missing or different id, for the retain flag, or as a repeat`;
  return { kind: 'timed-out', message: ignored === 0 ? silence : silence + others };
}
