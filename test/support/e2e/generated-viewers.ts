/**
 * Plays generated publishers, slow and stalled readers, deletions and changes of rules against real nodes. Each topic has one
 * publisher, so its values have one order. No viewer may get an older value after a newer one, and once the traffic has
 * stopped, each must have the last value of every retained or conflated topic.
 */
import { expect } from 'vitest';
import type { SeededRandom } from '../sim/random.js';
import { ApiClient } from './api-client.js';
import type { Broker } from './broker.js';
import { connect, sleep, type TestClient, unique } from './client/client.js';
import type { Transport } from './client/wire.js';
import { eventually } from './deadline.js';

/** The limits are so low that a stalled reader loses messages within a second. */
export const VIEWER_SETTINGS = {
  'features.conflatedTopics': '+/moving/#,+/conflated/#,+/secret/#',
  'limits.connectionBufferBytesMax': 64 * 1024,
  'limits.burstBytesMax': 1024 * 1024,
  'limits.queueMessagesMax': 50,
  'limits.queueBytesMax': 2 * 1024 * 1024,
};

const KINDS = ['moving', 'conflated', 'retained', 'secret'] as const;
const [TOPICS_OF_KIND, VIEWERS, STEP_MS, MESSAGES_PER_STEP] = [12, 8, 50, 12];
const NOISE = Buffer.alloc(48 * 1024);

interface Topic {
  readonly name: string;
  readonly kind: (typeof KINDS)[number];
  readonly qos: 0 | 1;
  readonly publisher: TestClient;
  /** The values so far. A deletion is the empty one. */
  readonly values: string[];
}

class Viewer {
  readonly client: TestClient;
  /** The share of the time in which the viewer reads. */
  speed = 1;
  readonly faults: string[] = [];
  private readonly isConflated: boolean;
  /** For each topic, the earliest place among its values that the last message can have had. */
  private readonly places = new Map<string, number>();
  /** The number of values that each topic had at the SUBACK. */
  private readonly earlier = new Map<Topic, number>();

  constructor(client: TestClient, isConflated: boolean, topics: ReadonlyMap<string, Topic>) {
    this.client = client;
    this.isConflated = isConflated;
    client.handler = packet => {
      if (packet.cmd === 'suback')
        for (const one of topics.values()) this.earlier.set(one, one.values.length);
      if (packet.cmd !== 'publish') return;
      if (packet.qos === 1) client.send({ cmd: 'puback', messageId: packet.messageId! });
      const topic = topics.get(packet.topic);
      if (topic !== undefined) this.onValue(topic, String(packet.payload).trim());
    };
  }

  subscribe(filters: readonly string[], qos: 0 | 1): void {
    const subscriptions = filters.map(topic => ({ topic, qos }));
    this.client.send({ cmd: 'subscribe', messageId: this.client.nextId(), subscriptions });
  }

  private onValue({ name, values }: Topic, value: string): void {
    const last = this.places.get(name) ?? 0;
    const place = values.indexOf(value, last);
    if (place < 0) this.faults.push(`${name} has "${value}" after "${values[last]}"`);
    else this.places.set(name, place);
  }

  wrongValues(topics: Iterable<Topic>, qos: number): string[] {
    return [...topics].flatMap(topic => {
      const { name, kind, values } = topic;
      const isLive = values.length > (this.earlier.get(topic) ?? 0);
      const isKept = kind !== 'moving' || (this.isConflated && Math.min(qos, topic.qos) === 0 && isLive);
      const [shown, truth] = [values[this.places.get(name) ?? -1] ?? '', values.at(-1) ?? ''];
      return isKept && shown !== truth
        ? `${this.client.clientId} has "${shown}" on ${name}, not "${truth}"`
        : [];
    });
  }
}

export async function playViewers(
  nodes: readonly Broker[],
  transports: readonly Transport[],
  random: SeededRandom,
  seconds: number,
): Promise<void> {
  const root = unique('map');
  const publishers = await Promise.all(
    [0, 1, 2].map(at => connect(nodes[at % nodes.length]!, { version: 5 })),
  );
  for (const publisher of publishers) publisher.handler = () => {};
  const topics = new Map<string, Topic>();
  for (const kind of KINDS)
    for (let at = 0; at < TOPICS_OF_KIND; at++) {
      const name = `${root}/${kind}/${at}`;
      topics.set(name, {
        name,
        kind,
        qos: random.pick([0, 1]),
        publisher: random.pick(publishers),
        values: [],
      });
    }
  const all = [...topics.values()];
  const publish = ({ name, kind, qos, publisher, values }: Topic, isDeletion = false) => {
    const value = isDeletion ? '' : `${values.length}`;
    values.push(value);
    publisher.post(name, value.padEnd(isDeletion ? 0 : random.pick([20, 300, 3000])), {
      qos,
      retain: kind !== 'moving',
    });
  };
  const setRules = async (permission: string) => {
    const rules = [`${permission} subscribe ${root}/secret/#`, 'allow all #'];
    expect(
      (await new ApiClient(nodes[0]!).run('acl', 'set', '--force', '--all-tenants', ...rules)).code,
    ).toBe(0);
  };

  const viewers = await Promise.all(
    Array.from({ length: VIEWERS }, async (_, at) => {
      const session = at % 4 === 3 ? { clientId: unique('stored'), clean: false, expiry: 60 } : {};
      const qos = at % 4 === 2 ? 1 : 0;
      const options = {
        version: random.pick([4, 5] as const),
        transport: random.pick(transports),
        ...session,
      };
      const subscribesAt = random.below((seconds * 500) / STEP_MS);
      const client = await connect(nodes[at % nodes.length]!, { keepalive: 0, ...options });
      await client.subscribe([`${root}/secret/#`, `${root}/noise`], { qos });
      return { viewer: new Viewer(client, at % 4 !== 3, topics), qos, subscribesAt } as const;
    }),
  );

  let rules = Promise.resolve();
  for (let step = 0; step < (seconds * 1000) / STEP_MS; step++) {
    for (let count = 0; count < MESSAGES_PER_STEP; count++) publish(random.pick(all), random.chance(0.1));
    for (const publisher of publishers) publisher.post(`${root}/noise`, NOISE);
    for (const { viewer, qos, subscribesAt } of viewers) {
      if (step === subscribesAt)
        viewer.subscribe(
          KINDS.slice(0, -1).map(kind => `${root}/${kind}/#`),
          qos,
        );
      if (step === 0 || random.chance(0.02)) viewer.speed = random.pick([0, 0, 0.1, 1]);
      if (random.chance(viewer.speed)) viewer.client.wire.resume();
      else viewer.client.wire.pause();
    }
    if (step % 100 === 20) rules = rules.then(() => setRules('deny')).then(() => setRules('allow'));
    await sleep(STEP_MS);
  }
  await rules;
  for (const { viewer } of viewers) viewer.client.wire.resume();

  const wrong = (some: readonly Topic[]) =>
    viewers.flatMap(({ viewer, qos }) => viewer.wrongValues(some, qos));
  const secrets = all.filter(({ kind }) => kind === 'secret');
  await eventually(() => expect(wrong(all.filter(topic => !secrets.includes(topic)))).toEqual([]));
  // A message that a viewer was not allowed to read is not repeated, so these topics need a later one.
  await eventually(() => {
    const left = wrong(secrets);
    if (left.length > 0) for (const topic of secrets) publish(topic);
    expect(left).toEqual([]);
  });
  expect(viewers.flatMap(({ viewer }) => [...viewer.faults, viewer.client.closed ?? []].flat())).toEqual([]);
  for (const { viewer } of viewers) viewer.client.drop();
}
