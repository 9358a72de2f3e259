/**
 * Subjects the callers that are bound to a tenant to the denials for all tenants (auth/chain/common-denials.ts). A request
 * that uses a denied topic is refused, and an answer lacks the messages that the tenant may not read.
 */
import { RecordView } from '../archive/record.js';
import { startsIn } from '../archive/slices.js';
import { commonDenialOf, type TopicUse } from '../auth/chain/common-denials.js';
import { ruleText } from '../auth/chain/topic-rules.js';
import { bufferOf } from '../base/bytes.js';
import { isObject } from '../base/json.js';
import { quote } from '../clients/words.js';
import { DEAD_LETTER_TOPIC_PREFIX } from '../config/queues.js';
import { RAW_TYPE, splitRaw } from '../control/raw-body.js';
import { type Refusal, refusal } from '../control/response.js';
import type { ApiRequest, Reply, Route } from '../control/route.js';
import { ALL_TENANTS } from '../plugin/login-name.js';
import type { TopicRule } from '../plugin/plugin.js';
import { RULE_LIST, ruleListId } from '../records/access.js';
import type { Records } from '../records/records.js';
import { birthFilterOf } from '../sparkplug/topics.js';

/** The fields of all routes in `USES`. Each route has some of them. */
interface Fields extends Omit<TopicUse, 'action'> {
  readonly name: string;
  readonly filter: string;
  readonly messages: readonly Fields[];
  readonly responseTopic?: string;
  readonly deadLetterTopic?: string;
}

type Uses = (request: ApiRequest<Fields, Fields, Fields & readonly Fields[]>) => TopicUse[];
type Check = (use: TopicUse) => Refusal | undefined;

const publishing = ({ topic, qos = 0, retain }: Fields): TopicUse => ({
  action: 'publish',
  topic,
  qos,
  retain,
});
const reading = (topic: string | undefined): TopicUse[] =>
  topic === undefined ? [] : [{ action: 'subscribe', topic }];
/** A client deletes a retained message by publishing an empty one. */
const deleting = (topic: string): TopicUse[] => [{ action: 'publish', topic, retain: true }];

/** The routes that publish, and those that show the contents of a message in another form than `isMessage` knows. */
const USES: Readonly<Record<string, Uses>> = {
  'POST /api/v1/publish': ({ body }) => [publishing(body)],
  'POST /api/v1/publish/bulk': ({ body }) => body.messages.map(publishing),
  'POST /api/v5/publish': ({ body }) => [publishing(body)],
  'POST /api/v5/publish/bulk': ({ body }) => body.map(publishing),
  'POST /api/v1/request': ({ body }) => [publishing(body), ...reading(body.responseTopic)],
  'PUT /api/v1/queues/:name': ({ params, body: { deadLetterTopic: topic } }) =>
    topic === undefined || topic === DEAD_LETTER_TOPIC_PREFIX + params.name
      ? []
      : [{ action: 'publish', topic }],
  'DELETE /api/v1/retained': ({ query }) => deleting(query.filter),
  'DELETE /api/v1/retained/stale': ({ query }) => deleting(query.filter),
  'DELETE /api/v5/mqtt/retainer/messages': () => deleting('#'),
  'DELETE /api/v5/mqtt/retainer/message/:topic': ({ params }) => deleting(params.topic),
  'GET /api/v1/retained/sparkplug': ({ query }) => reading(query.topic),
  'GET /api/v1/archive/series': ({ query }) => reading(query.topic),
};

const COMMON_LIST = ruleListId({ tenant: ALL_TENANTS, kind: 'all', name: '' });

export function withCommonDenials(routes: readonly Route[], records: Pick<Records, 'get'>): Route[] {
  const checkOf = (tenant: string): Check | undefined => {
    const rules = records.get(RULE_LIST, COMMON_LIST)?.rules;
    if (!rules?.some(({ permission }) => permission === 'deny')) return undefined;
    return use => {
      // A Sparkplug certificate is a copy of its birth.
      const birth = use.action === 'subscribe' ? birthFilterOf(use.topic) : undefined;
      const rule = commonDenialOf(rules, tenant, use);
      if (rule !== undefined || birth === undefined) return refusalFor(use, rule);
      return refusalFor(use, commonDenialOf(rules, tenant, { ...use, topic: birth }));
    };
  };
  const guard = (route: Route) => async (request: ApiRequest, tenant: string) => {
    const check = checkOf(tenant);
    const uses = (check && USES[`${route.method} ${route.path}`]?.(request as Parameters<Uses>[0])) ?? [];
    for (const use of uses) {
      const refused = check!(use);
      if (refused !== undefined) return refused;
    }
    const reply = await route.handle(request);
    if ('items' in reply) return { ...reply, items: readableItems(reply.items, () => checkOf(tenant)) };
    return check !== undefined && route.method === 'GET' ? readablePart(reply, check) : reply;
  };
  return routes.map(route => {
    const guarded = guard(route);
    const handle: Route['handle'] = request =>
      request.caller?.tenant === undefined ? route.handle(request) : guarded(request, request.caller.tenant);
    return route.scope === 'tenant' ? { ...route, handle } : route;
  });
}

function refusalFor({ action, topic }: TopicUse, rule: TopicRule | undefined): Refusal | undefined {
  if (rule === undefined) return undefined;
  const use = `${action === 'publish' ? 'publish to' : 'read'} ${quote(topic)}`;
  return refusal(
    403,
    `the rule ${ruleText(rule)} for all tenants forbids this key to ${use}; choose other topics, or ask the broker's operator`,
  );
}

function isMessage(value: unknown): value is { readonly topic: string } {
  return (
    isObject(value) &&
    typeof value.topic === 'string' &&
    (value.payloadBase64 ?? value.payload ?? value.sparkplug) !== undefined
  );
}

function refuseMessage(value: unknown, check: Check | undefined): Refusal | undefined {
  return isMessage(value) ? check?.({ action: 'subscribe', topic: value.topic }) : undefined;
}

/** A rule also applies to the streams that are already open. */
async function* readableItems(
  items: AsyncIterable<unknown>,
  checkNow: () => Check | undefined,
): AsyncIterable<unknown> {
  for await (const item of items) if (refuseMessage(item, checkNow()) === undefined) yield item;
}

function readablePart(reply: Reply, check: Check): Reply {
  if ('bytes' in reply && reply.contentType === RAW_TYPE)
    return { ...reply, bytes: readableExport(bufferOf(reply.bytes), check) };
  if (!('body' in reply) || !isObject(reply.body)) return reply;
  const { body } = reply;
  if (!Array.isArray(body.items)) return refuseMessage(body, check) ?? reply;
  const items = body.items
    .filter(item => refuseMessage(item, check) === undefined)
    // A level of the tree of retained topics may have readable levels below it.
    .map(item => (refuseMessage(item?.message, check) ? { ...item, message: undefined } : item));
  return { ...reply, body: { ...body, items } };
}

function readableExport(body: Buffer, check: Check): Buffer {
  const [page, entries] = splitRaw(body);
  const view = new RecordView(entries);
  const starts = startsIn(view);
  const readable = starts.flatMap((start, at) => {
    const topic = entries.toString('utf8', view.read(start).topicStart, view.clientStart);
    return check({ action: 'subscribe', topic }) ? [] : [entries.subarray(start, starts[at + 1])];
  });
  return Buffer.concat([page, ...readable]);
}
