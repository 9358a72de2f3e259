import { describe, expect, it } from 'vitest';
import { DROP } from '../../../../src/common/base/metrics.js';
import { TIMINGS } from '../../../../src/common/base/timings.js';
import { cases, SEED } from '../../../support/seed.js';
import { SeededRandom } from '../../../support/sim/random.js';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../support/unit/broker/mqtt/test-client.js';

const STEPS = 150;
const CLIENTS = ['a', 'b', 'c', 'd'];
const GROUP = '$share/g/jobs';
const PACKET_BYTES_MAX = 300;

/**
 * Clients that come, go, subscribe and read at random. Each topic has one receiver, a client or the group, so every
 * message is accepted for one receiver, or is counted as having none.
 */
class Workload {
  readonly broker: Broker;
  accepted = 0;
  readonly delivered: string[] = [];
  private readonly random: SeededRandom;
  private readonly publisher: TestClient;
  private readonly online = new Map<string, TestClient>();

  constructor(seed: number) {
    const random = (this.random = new SeededRandom(seed));
    const limits = {
      queueMessagesMax: random.pick([5, 1000]),
      queueBytesMax: random.pick([1500, 1 << 20]),
      queueDropPolicy: random.pick(['newest', 'oldest'] as const),
    };
    this.broker = new Broker({ shards: 2, limits: random.chance(0.8) ? limits : {} });
    // A publisher of MQTT 3.1.1 cannot be refused, so all its messages are acknowledged.
    this.publisher = this.broker.connect({ version: 4 });
  }

  step(): void {
    const { random, broker } = this;
    const id = random.pick(CLIENTS);
    const client = this.online.get(id);
    const draw = random.fraction();
    if (draw < 0.4) this.publish(random.pick(['jobs', `to/${id}`]));
    else if (draw < 0.47) broker.advance(random.pick([1000, 3000, TIMINGS.memberAwayMs + 1000]));
    else if (client === undefined || draw < 0.55) this.connect(id);
    else if (draw < 0.65) this.delivered.push(...client.receive());
    else if (draw < 0.8)
      client.subscribe(random.pick([GROUP, `to/${id}`]), { qos: random.pick([1, 2] as const) });
    else if (draw < 0.87) client.unsubscribe(random.pick([GROUP, `to/${id}`]));
    else {
      client.cut();
      this.online.delete(id);
    }
  }

  private publish(topic: string): void {
    const { random } = this;
    for (let left = 1 + random.below(6); left > 0; left--) {
      const text = `${++this.accepted}`.padEnd(random.pick([1, 1, 200, 2 * PACKET_BYTES_MAX]));
      const qos = random.pick([1, 2] as const);
      if (random.chance(0.8)) this.publisher.publish(topic, text, { qos });
      else this.publishExpiring(topic, text);
    }
  }

  private publishExpiring(topic: string, text: string): void {
    const publisher = this.broker.connect();
    publisher.publish(topic, text, { qos: 1, properties: { messageExpiryInterval: 2 } });
    publisher.disconnect();
  }

  private connect(clientId: string): void {
    const { random } = this;
    const properties = { receiveMaximum: random.pick([1, 3, 100]), maximumPacketSize: PACKET_BYTES_MAX };
    const session = { clean: random.chance(0.3), expiry: random.pick([0, 2, 1000, 1000]) };
    this.online.set(
      clientId,
      this.broker.connect({ clientId, shard: random.below(2), properties, ...session }),
    );
  }

  /** Lets the connected clients read everything, so that only stored sessions have queues. */
  drain(): void {
    this.broker.advance(TIMINGS.memberAwayMs + 2000);
    for (const client of this.online.values()) this.delivered.push(...client.receive());
    this.broker.advance(2000);
  }
}

describe('the counts of the broker', () => {
  it('include each message that a large one displaces from a stored queue', () => {
    const broker = new Broker({ limits: { queueBytesMax: 1000, queueDropPolicy: 'oldest' } });
    const away = broker.connect({ clientId: 'away', expiry: 1000 });
    away.subscribe('t', { qos: 1 });
    away.cut();
    const publisher = broker.connect();
    for (const bytes of [200, 200, 200, 900]) publisher.publish('t', 'x'.repeat(bytes), { qos: 1 });
    expect([broker.store.inbox.memory.messages, broker.drops(DROP.QUEUE_FULL)]).toEqual([1, 3]);
  });

  it('balance: accepted = delivered + queued + dropped by reason', { tags: 'slow' }, () => {
    const reasons = new Set<string>();
    for (let seed = SEED; seed < SEED + cases(25); seed++) {
      const workload = new Workload(seed);
      for (let step = 0; step < STEPS; step++) workload.step();
      workload.drain();
      const { broker, accepted, delivered } = workload;
      const dropped = Object.entries(DROP)
        .map(([reason, at]) => [reason, broker.drops(at)] as const)
        .filter(([, count]) => count > 0);
      const queued = broker.store.inbox.memory.messages;
      const accounted = dropped.reduce((sum, [, count]) => sum + count, delivered.length + queued);
      const story = `seed ${seed}: delivered ${delivered.length}, queued ${queued}, dropped ${dropped.join(' ')}`;
      // The oldest message may already be with the connection when it is dropped, and is then also delivered.
      if (broker.limits.queueDropPolicy === 'oldest')
        expect(accounted, story).toBeGreaterThanOrEqual(accepted);
      else expect(accounted, story).toBe(accepted);
      expect(new Set(delivered).size, story).toBe(delivered.length);
      for (const [reason] of dropped) reasons.add(reason);
      broker.close();
    }
    expect([...reasons].sort()).toEqual([
      'EXPIRED',
      'NO_RECEIVER',
      'QUEUE_FULL',
      'SESSION_GONE',
      'TOO_LARGE',
    ]);
  });
});
