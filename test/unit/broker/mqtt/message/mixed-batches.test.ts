/**
 * Sends the same generated traffic once packet by packet and once in large writes. Each subscriber must get the same messages
 * in the same order, each publisher the same answers, and each drop must be counted alike. In the first pass, clean sessions
 * also queue objects instead of packets.
 */

import * as fc from 'fast-check';
import { generate } from 'mqtt-packet';
import { expect, it, vi } from 'vitest';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { acceptAll, permitAll } from '../../../../../src/common/plugin/plugin.js';
import { cases } from '../../../../support/seed.js';
import { queueAsObjects } from '../../../../support/unit/broker/mqtt/delivery/object-queues.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const KEEP = { expiry: 1000, clean: false };
const GROUP = '$share/g/job/#';
/** Names of different lengths. No client may publish below `forbidden`, and `secret` is for no subscriber whose name is `narrow`. */
const PLANT = [
  'plant/1/t',
  'plant/22/t',
  'plant/333/humidity',
  'plant/1/secret',
  'plant/forbidden/t',
  'plant/ü/t',
];
const JOBS = ['job/1', 'job/22', 'job/333/x', 'job/forbidden'];
const OTHERS = ['nobody/1', 'nobody/22', 'x', '$SYS/t'];
const FILTERS = ['plant/#', 'plant/#', 'plant/+/t', 'plant/1/#', 'plant/22/t', '+/1/+', 'x', 'job/#'];
const PROPERTIES = [
  undefined,
  { contentType: 'text/plain' },
  { userProperties: { unit: 'x'.repeat(130) }, responseTopic: 'answer' },
  { payloadFormatIndicator: true },
];
/** These end a batch. */
const BREAKS = [
  { retain: true },
  { retain: false },
  { qos: 2 },
  { isResent: true },
  { expiry: 0 },
  { expiry: 600 },
  { expiry: undefined },
  { alias: 'named' },
  { invalidText: true },
];

const client = {
  version: fc.constantFrom(4, 5, 5),
  shard: fc.constantFrom(0, 0, 1),
  session: fc.constantFrom('clean', 'clean', 'persistent', 'offline'),
  properties: fc.constantFrom({}, {}, { topicAliasMaximum: 2 }, { receiveMaximum: 3 }),
  qos: fc.constantFrom(0, 1, 1, 1, 2),
  id: fc.constantFrom(undefined, undefined, 7),
  rap: fc.boolean(),
};
const subscriber = fc.record({
  ...client,
  properties: fc.oneof(client.properties, fc.constant({ maximumPacketSize: 150 })),
  username: fc.constantFrom('wide', 'wide', 'narrow', 'stranger'),
  filters: fc.uniqueArray(fc.constantFrom(...FILTERS), { minLength: 1, maxLength: 2 }),
});
const message = topics =>
  fc.record({
    topic: fc.constantFrom(...topics),
    size: fc.constantFrom(0, 0, 20, 20, 120, 300, 5000),
    properties: fc.constantFrom(...PROPERTIES),
    more: fc.oneof({ weight: 30, arbitrary: fc.constant({}) }, fc.constantFrom(...BREAKS)),
  });
const run = fc.record({
  qos: fc.constantFrom(0, 1, 1, 1, 2, 2),
  retain: fc.constantFrom(false, false, true),
  expiry: fc.constantFrom(undefined, undefined, undefined, 1, 500),
  isExpiryFirst: fc.boolean(),
  alias: fc.constantFrom(undefined, undefined, undefined, 'alone', 'alone', 'named'),
  messages: fc
    .constantFrom(PLANT.slice(0, 3), PLANT.slice(0, 2), PLANT, JOBS.slice(0, 3), JOBS, [
      ...PLANT,
      ...JOBS,
      ...OTHERS,
    ])
    .chain(topics => fc.array(message(topics), { minLength: 2, maxLength: 45, size: 'max' })),
});
const world = fc.record({
  limits: fc.constantFrom(
    {},
    {},
    { inflightOutboundMax: 2 },
    { inflightOutboundMax: 2, queueMessagesMax: 5 },
    { inflightOutboundMax: 2, queueMessagesMax: 5, queueDropPolicy: 'oldest' },
    { inflightOutboundMax: 2, queueBytesMax: 4096 },
    { pendingPublishMax: 7 },
    { retainedMessagesMax: 2 },
  ),
  hasAcl: fc.boolean(),
  publisher: fc.record({
    version: client.version,
    isKept: fc.boolean(),
    own: fc.constantFrom(null, null, true, false),
  }),
  subscribers: fc.array(subscriber, { maxLength: 3 }),
  // So many further subscribers are like the first.
  crowd: fc.constantFrom(0, 0, 0, 0, 0, 1, 1, 9),
  waitMs: fc.constantFrom(0, 0, 1100),
  members: fc.array(fc.record({ ...client, qos: fc.constant(2) }), { maxLength: 3 }),
  runs: fc.array(run, { minLength: 1, maxLength: 3 }),
});

const authenticator = {
  ...acceptAll,
  authenticate: ({ userName = '' }) => ({
    kind: 'accept',
    tenant: userName === 'stranger' ? 'other' : 'default',
    user: userName,
  }),
};
const authorizer = {
  ...permitAll,
  takesWider: true,
  mayPublish: (_, topic) => !topic.includes('forbidden'),
  maySubscribe: ({ user }, filter) => user !== 'narrow' || !/[#+]|secret/.test(filter),
};

/** Each payload begins with the number of its message. */
function packetsOf({ publisher: { version }, runs }) {
  const messages = runs.flatMap(({ messages, ...flags }) =>
    messages.map(one => ({ ...flags, ...one, ...one.more })),
  );
  const topicsByAlias = new Map();
  return messages.map(
    ({ topic, qos, size, properties, retain, expiry, isExpiryFirst, alias, invalidText, isResent }, at) => {
      const payload = Buffer.from(`${at} `.padEnd(size, '.'));
      const expiring = expiry !== undefined && { messageExpiryInterval: expiry };
      // Some topics share an alias, and take it from each other.
      const topicAlias = version === 5 && alias && 1 + (topic.length % 4);
      const name = alias === 'alone' && topicsByAlias.get(topicAlias) === topic && version === 5 ? '' : topic;
      topicsByAlias.set(topicAlias, topic);
      const all = {
        ...(isExpiryFirst && expiring),
        ...properties,
        ...expiring,
        ...(topicAlias && { topicAlias }),
        ...(invalidText && { payloadFormatIndicator: true }),
      };
      const packet = {
        cmd: 'publish',
        topic: name,
        qos,
        retain,
        dup: false,
        messageId: isResent && qos === 2 ? at || 1 : at + 1,
        properties: all,
      };
      const bytes = invalidText ? Buffer.concat([payload, Buffer.of(0xff)]) : payload;
      return generate({ ...packet, payload: bytes }, { protocolVersion: version });
    },
  );
}

/** Acknowledges all that a client gets, and returns its messages with their aliases resolved, and its other packets. */
function drain(client) {
  const aliases = new Map();
  const messages = [];
  const others = [];
  for (const { packets } = client.socket; packets.length > 0; client.broker.pump())
    for (const { cmd, messageId, reasonCode, topic, qos, retain, payload, properties } of packets.splice(0)) {
      if (cmd === 'pubrel') client.send({ cmd: 'pubcomp', messageId });
      if (cmd !== 'publish' && cmd !== 'pubrel') others.push([cmd, messageId, reasonCode]);
      if (cmd !== 'publish') continue;
      if (qos > 0) client.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId });
      const { topicAlias, ...rest } = properties ?? {};
      if (topic !== '') aliases.set(topicAlias, topic);
      const number = Number.parseInt(payload, 10);
      const text = JSON.stringify([aliases.get(topicAlias), payload.length, retain, rest]);
      if (number >= 0) messages.push({ number, qos, text });
    }
  return { messages, others };
}

function effectsOf(drawn, chunks, queuesObjects) {
  const {
    limits,
    hasAcl,
    publisher: { version, isKept, own },
    subscribers,
    crowd,
    members,
    waitMs,
  } = drawn;
  const broker = new Broker({ shards: 2, limits, authenticator, ...(hasAcl && { authorizer }) });
  const open = ({ session, filters = [GROUP], qos, id, rap, ...rest }, clientId) => {
    const options = { ...rest, ...(session !== 'clean' && KEEP), clientId };
    const client = broker.connect(options);
    client.subscribe(filters, rest.version === 5 ? { qos, id, rap } : { qos });
    if (session === 'clean' && queuesObjects) queueAsObjects(client);
    if (session !== 'offline') return () => client;
    client.cut();
    return () => broker.connect(options);
  };
  const alike = subscribers.slice(0, 1).flatMap(one => new Array(crowd).fill(one));
  const readers = [...subscribers, ...alike].map((one, at) => open(one, `subscriber-${at}`));
  const workers = members.map((one, at) => open(one, `member-${at}`));
  // The reply to a first insert tells the thread that the store takes batches.
  open({ version: 4, session: 'offline', filters: ['first'], qos: 1 }, 'first');
  const publisher = broker.connect({ version, ...(isKept && KEEP) });
  publisher.publish('first', '', { qos: 1 });
  if (own !== null) publisher.subscribe('plant/#', { qos: 1, nl: own });
  // No batch forms while its thread still asks for the receivers of a topic.
  for (const topic of [...PLANT, ...JOBS, ...OTHERS.slice(0, -1)])
    if (!topic.includes('forbidden')) publisher.publish(topic, '-1');
  const batches = { mixed: 0, messages: 0 };
  const { dispatcher } = broker.shards[0];
  const dispatch = dispatcher.dispatch.bind(dispatcher);
  vi.spyOn(dispatcher, 'dispatch').mockImplementation((publication, ...rest) => {
    batches.mixed += publication.isMixed ? publication.count : 0;
    batches.messages += publication.count;
    return dispatch(publication, ...rest);
  });
  for (const chunk of chunks) publisher.socket.send(chunk);
  broker.pump();
  if (waitMs > 0) broker.advance(waitMs);
  const answers = drain(publisher);
  const got = readers.map(reader => drain(reader()).messages);
  const shares = workers.map(worker => worker()).map(worker => drain(worker).messages);
  const late = broker.connect();
  late.subscribe('#', { qos: 1 });
  got.push(drain(late).messages);
  const drops = Object.entries(DROP).map(([name, reason]) => [name, broker.drops(reason)]);
  broker.close();
  return { answers, got, shares, drops: drops.filter(([, count]) => count > 0), batches };
}

const qosOf = packet => (packet[0] >> 1) & 3;
/** Messages of QoS 0 do not wait for a window or a store, so their order relative to the others depends on timing. */
const byQos = messages => messages.toSorted((one, other) => Math.sign(one.qos) - Math.sign(other.qos));

it('clients cannot tell batches of mixed topics and properties from single packets', {
  tags: 'slow',
}, async () => {
  const total = { mixed: 0, messages: 0 };
  const same = fc.property(world, fc.array(fc.nat(), { maxLength: 2 }), (drawn, cuts) => {
    // A member with a full queue drops what another member might have taken, so groups get room for all messages.
    const isTight = 'queueMessagesMax' in drawn.limits || 'queueBytesMax' in drawn.limits;
    if (isTight) drawn.members = drawn.members.slice(0, 1);
    // Another thread returns the rest of a batch only when it has stored the beginning, so a full queue drops other messages.
    if (isTight && drawn.members[0]?.session !== 'clean')
      drawn.members = drawn.members.map(one => ({ ...one, shard: 0 }));
    // Which messages of a group expire depends on the members that they wait for.
    if (drawn.members.length > 1) drawn.waitMs = 0;
    const packets = packetsOf(drawn);
    const all = Buffer.concat(packets);
    const ends = [...cuts.map(cut => cut % all.length).toSorted((one, other) => one - other), all.length];
    const [single, together] = [packets, ends.map((end, at) => all.subarray(ends[at - 1] ?? 0, end))].map(
      chunks => {
        const { answers, got, shares, drops, batches } = effectsOf(drawn, chunks, chunks === packets);
        // An offer that another thread has refused comes back behind later messages.
        for (const share of drawn.members.every(({ shard }) => shard === 0) ? shares : []) {
          const numbers = share.map(({ number }) => number).filter(number => qosOf(packets[number]) === 1);
          expect(numbers, 'the order at a member').toEqual(numbers.toSorted((one, other) => one - other));
        }
        if (chunks !== packets) for (const key of ['mixed', 'messages']) total[key] += batches[key];
        const shared = shares
          .flat()
          .map(({ number, qos, text }) => `${number} ${qos} ${JSON.parse(text).slice(0, 2)}`);
        return {
          answers: answers.others,
          got: [answers.messages, ...got].map(byQos),
          shared: shared.toSorted(),
          drops,
        };
      },
    );
    expect(together).toEqual(single);
  });
  await fc.assert(same, { numRuns: cases(100) });
  expect(total.mixed / total.messages, 'the share of messages in mixed batches').toBeGreaterThan(0.2);
});
