import { randomBytes } from 'node:crypto';
import { z } from 'zod';
import { jsonObjectOf } from '../../../common/base/json.js';
import { PUBLISH_BODY_BYTES_MAX } from '../../../common/clients/clients.js';
import { message, properties } from '../../../common/clients/schemas.js';
import { DELAYED_PREFIX } from '../../../common/topic/delay.js';
import { ok, refusal } from '../../control/response.js';
import { route, scopeOf } from '../../control/route.js';
import { type ClientLimits, checkMessage, demand } from '../clients/checks.js';
import { type ClusterAccess, tenantIn } from '../clients/request-context.js';
import { TopicRights } from '../clients/topic-rights.js';
import { idOf, withField } from './json-fields.js';
import { type DeviceRequest, publishedMessageOf, type RequestFailure } from './thread-messages.js';
import type { WaitingCalls } from './waiting-calls.js';

const STATUS_OF: Readonly<Record<RequestFailure['kind'], number>> = {
  invalid: 400,
  'no-subscribers': 404,
  conflict: 409,
  'too-many': 429,
  // Only the audit log sees this status, with which nginx also marks a caller that has left.
  cancelled: 499,
  unavailable: 503,
  'timed-out': 504,
};

const newRequest = z
  .strictObject({
    topic: z.string(),
    payload: z.string().optional().describe('The payload as text. It is empty by default.'),
    payloadBase64: z.string().optional().describe('The payload as bytes.'),
    qos: z
      .int()
      .default(0)
      .describe('Above 0, MQTT repeats a delivery that has begun, even after the time-out.'),
    timeoutSeconds: z
      .int()
      .min(1)
      .max(60)
      .default(10)
      .describe('The call ends, and the request expires, after this time.'),
    responseTopic: z
      .string()
      .optional()
      .describe('The topic on which the device responds. A device of MQTT 3 needs it.'),
    correlationField: z
      .string()
      .min(1)
      .max(256)
      .optional()
      .describe(
        'A JSON field that the device copies into its response. It is added if the payload lacks it.',
      ),
    requireCorrelationData: z
      .boolean()
      .optional()
      .describe('Ignores messages on responseTopic that lack Correlation Data, so that calls can share it.'),
    ignoreRetained: z
      .boolean()
      .optional()
      .describe('Ignores messages with the retain flag, such as a periodic status on responseTopic.'),
    properties: properties
      .pick({ payloadFormatIndicator: true, contentType: true, userProperties: true })
      .strict()
      .optional(),
  })
  .meta({ id: 'DeviceRequest' });

type NewRequest = z.infer<typeof newRequest>;

export function requestRoutes(
  calls: Pick<WaitingCalls, 'ask'>,
  access: () => Pick<ClusterAccess, 'limits' | 'records'>,
) {
  // Calls share this topic, so that the other nodes need not learn of a new subscription for each.
  const ownTopic = `shoalmq/responses/${newId()}`;
  return [
    route({
      method: 'POST',
      path: '/api/v1/request',
      summary: 'Publish a request, and wait for the response of a device',
      // The call publishes and reads, and no other role may do both.
      role: 'administrator',
      scope: 'tenant',
      body: newRequest,
      bodyBytesMax: PUBLISH_BODY_BYTES_MAX,
      response: message,
      waits: true,
      handle: async ({ body, tenant, caller, signal }) => {
        checkFields(body);
        const { limits, records } = access();
        const rights = new TopicRights(records, scopeOf({ tenant, caller }));
        rights.require({ action: 'publish', topic: body.topic, qos: body.qos });
        if (body.responseTopic !== undefined)
          rights.require({ action: 'subscribe', topic: body.responseTopic });
        const outcome = await calls.ask(requestOf(body, tenantIn({ tenant }), ownTopic, limits), signal);
        return outcome.kind === 'answered'
          ? ok(outcome.response)
          : refusal(STATUS_OF[outcome.kind], outcome.message);
      },
    }),
  ];
}

function checkFields(body: NewRequest): void {
  const { topic, responseTopic, correlationField } = body;
  demand(
    body.payload === undefined || body.payloadBase64 === undefined,
    'give either payload or payloadBase64',
  );
  demand(
    !topic.startsWith(DELAYED_PREFIX),
    'a request cannot be delayed, because it expires with its time-out',
  );
  demand(
    responseTopic !== topic,
    'the response topic must differ from the topic, or the request would answer itself',
  );
  demand(
    !responseTopic?.startsWith('$'),
    'the response topic must not begin with $, because such topics belong to the broker',
  );
  if (correlationField === undefined) return;
  demand(responseTopic !== undefined, 'a correlation field needs the response topic of the device');
  demand(
    !body.requireCorrelationData,
    'a response is recognised either by a correlation field or by Correlation Data',
  );
}

function requestOf(body: NewRequest, tenant: string, ownTopic: string, limits: ClientLimits): DeviceRequest {
  const { topic, qos, properties, timeoutSeconds, responseTopic, correlationField } = body;
  const payloadBase64 = body.payloadBase64 ?? Buffer.from(body.payload ?? '').toString('base64');
  const plain: DeviceRequest = {
    tenant,
    message: { topic, payloadBase64, qos, properties },
    responseTopic: responseTopic ?? ownTopic,
    // The data is printable, because some libraries treat it as text.
    correlationDataBase64: Buffer.from(newId()).toString('base64'),
    timeoutSeconds,
    match: { by: responseTopic === undefined || body.requireCorrelationData ? 'correlation-data' : 'topic' },
    ignoreRetained: body.ignoreRetained,
  };
  const request = correlationField === undefined ? plain : matchedByField(plain, correlationField);
  checkMessage(publishedMessageOf(request), limits);
  return request;
}

function matchedByField(request: DeviceRequest, name: string): DeviceRequest {
  const payload = Buffer.from(request.message.payloadBase64, 'base64');
  const fields = jsonObjectOf(payload.toString());
  demand(fields !== undefined, 'with a correlation field, the payload must be a JSON object, such as {}');
  if (Object.hasOwn(fields!, name)) {
    const value = idOf(fields![name]);
    demand(value !== undefined, 'the correlation field must be text, or a whole number below 2^53');
    return { ...request, match: { by: 'field', name, value: value! } };
  }
  const value = newId();
  const payloadBase64 = withField(payload, name, value).toString('base64');
  return { ...request, message: { ...request.message, payloadBase64 }, match: { by: 'field', name, value } };
}

/** Ids are random, so that no response from before a restart or a restore answers a new call. */
function newId(): string {
  return randomBytes(12).toString('base64url');
}
