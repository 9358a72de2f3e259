import { describe, expect, it } from 'vitest';
import { type Broker, useBroker } from '../support/e2e/broker.js';
import { connect, cutAllClients, sleep } from '../support/e2e/client/client.js';
import { eventually, Member, Publisher, Subscriber } from '../support/e2e/crash-load.js';
import { LONG } from '../support/e2e/tiers.js';
import { randomFor } from '../support/seed.js';

/** Every so many kills, and after the last, all clients catch up and their messages are counted. */
const CHECK_EVERY = 11;
const LONG_ROUNDS = Number(process.env.CRASH_ROUNDS ?? 22);

interface Load {
  readonly flow: Publisher[];
  readonly kept: Publisher[];
  readonly subscribers: Subscriber[];
  readonly members: Member[];
  /** The indexes that the members of the shared group have received together, by publisher. */
  readonly group: Map<string, Set<number>>;
}

function faultsOf({ flow, kept, subscribers, members }: Load): string[] {
  return [...flow, ...kept, ...subscribers, ...members].flatMap(client => client.faults).slice(0, 20);
}

/** Expects each retained topic to hold the last acknowledged value, or one that was sent after it. */
async function checkRetained(broker: Broker, kept: Publisher[], where: string): Promise<void> {
  for (const publisher of kept) {
    if (publisher.acknowledged < 0) continue;
    const reader = await connect(broker, { version: 5 });
    await reader.subscribe(publisher.topic, { qos: 1 });
    const message = await reader.receive({ retain: true });
    const index = Number(message.payload.toString().split(' ')[1]);
    expect(index, `${where}: retained value of ${publisher.topic}`).toBeGreaterThanOrEqual(
      publisher.acknowledged,
    );
    expect(index).toBeLessThan(publisher.sent);
    await reader.disconnect();
  }
}

/** Waits until every message is acknowledged and has reached every subscriber, in order, and at QoS 2 only once. */
async function settleAll(broker: Broker, load: Load, where: string): Promise<void> {
  const publishers = [...load.flow, ...load.kept];
  for (const publisher of publishers) publisher.pause();
  for (const subscriber of [...load.subscribers, ...load.members])
    if (!subscriber.isOnline) await subscriber.connect(broker);
  await eventually(() => publishers.every(publisher => publisher.isIdle));
  const owing = publishers.filter(publisher => !publisher.isIdle).map(publisher => publisher.owed);
  expect([...owing, ...faultsOf(load)], `${where}: every message is acknowledged in the end`).toEqual([]);
  const shared = ({ name }: Publisher) => load.group.get(name)?.size ?? 0;
  const complete = () =>
    load.flow.every(publisher => shared(publisher) === publisher.sent) &&
    load.subscribers.every(subscriber =>
      load.flow.every(publisher => subscriber.count(publisher.name) === publisher.sent),
    );
  await eventually(complete);
  const missing = load.subscribers.flatMap(subscriber =>
    load.flow
      .filter(publisher => subscriber.count(publisher.name) !== publisher.sent)
      .map(({ name, sent }) => `${subscriber.name} has ${subscriber.count(name)} of ${sent} from ${name}`),
  );
  for (const publisher of load.flow)
    if (shared(publisher) !== publisher.sent)
      missing.push(`the group has ${shared(publisher)} of ${publisher.sent} from ${publisher.name}`);
  expect(missing, `${where}: acknowledged messages arrive`).toEqual([]);
  expect(faultsOf(load), where).toEqual([]);
}

for (const [rounds, tier] of [
  [2, {}],
  [LONG_ROUNDS, LONG],
] as const)
  describe(`kill -9, ${rounds} times`, tier, () => {
    const broker = useBroker({
      set: { 'limits.queueMessagesMax': 1_000_000, 'limits.queueBytesMax': 1_000_000_000 },
    });

    it('loses nothing acknowledged, keeps the order, and delivers QoS 2 once', async () => {
      const random = randomFor(`crash ${rounds}`);
      const group = new Map<string, Set<number>>();
      const load: Load = {
        flow: [
          new Publisher('one', 1),
          new Publisher('two', 2),
          new Publisher('uno', 1),
          new Publisher('due', 2),
        ],
        kept: [new Publisher('keep1', 1, true), new Publisher('keep2', 2, true)],
        subscribers: [
          new Subscriber('always', 'crash/flow/+'),
          new Subscriber('sometimes', 'crash/#'),
          new Subscriber('rarely', 'crash/flow/#'),
        ],
        members: ['left', 'right'].map(name => new Member(name, '$share/pair/crash/flow/+', group)),
        group,
      };
      const subscribers = [...load.subscribers, ...load.members];
      for (const subscriber of subscribers) await subscriber.connect(broker);
      load.subscribers[2]!.leave();
      for (let round = 1; round <= rounds; round++) {
        const where = `round ${round}`;
        for (const publisher of [...load.flow, ...load.kept]) {
          await publisher.connect(broker);
          publisher.run();
        }
        await sleep(20 + random.below(350));
        await broker.kill9();
        for (const publisher of [...load.flow, ...load.kept]) publisher.pause();
        for (const subscriber of subscribers) subscriber.leave();
        cutAllClients();
        await broker.launch();
        await checkRetained(broker, load.kept, where);
        await load.subscribers[0]!.connect(broker);
        if (random.chance(0.5)) await load.subscribers[1]!.connect(broker);
        if (random.chance(0.1)) await load.subscribers[2]!.connect(broker);
        for (const member of load.members) if (random.chance(0.5)) await member.connect(broker);
        expect(faultsOf(load), where).toEqual([]);
        if (round % CHECK_EVERY !== 0 && round < rounds) continue;
        for (const publisher of [...load.flow, ...load.kept]) await publisher.connect(broker);
        await settleAll(broker, load, where);
        for (const publisher of [...load.flow, ...load.kept])
          expect(publisher.sent, where).toBeGreaterThan(0);
        cutAllClients();
        for (const subscriber of subscribers) subscriber.leave();
        for (const subscriber of load.subscribers.slice(0, 2)) await subscriber.connect(broker);
      }
    });
  });
