import { describe, expect, it } from 'vitest';
import { cases, SEED } from '../../../support/seed.js';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../support/unit/broker/mqtt/test-client.js';

const MEMBER = { clientId: 'member', expiry: 1000, clean: false } as const;
const PUBLISHER = { clientId: 'publisher', expiry: 1000, clean: false } as const;
const PLAIN = { clientId: 'plain', expiry: 1000, clean: false } as const;
/** This is more turns than a QoS 2 PUBLISH takes until its PUBREC. */
const TURNS = 60;
/** `npm test` crashes after every fourth turn, from an offset that the seed picks. The search tries every turn. */
const STEP = Math.ceil(4 / cases(1));

function opened(memberStays: boolean): { broker: Broker; publisher: TestClient } {
  const broker = new Broker({ shards: 1, pollFramesMax: 1, ringBytes: 1 << 16 });
  const member = broker.connect(MEMBER);
  member.subscribe('$share/g/t', { qos: 2 });
  if (!memberStays) member.cut();
  const plain = broker.connect(PLAIN);
  plain.subscribe('t', { qos: 2 });
  plain.cut();
  const publisher = broker.connect(PUBLISHER);
  publisher.publish('t', 'warm', { qos: 2 });
  if (memberStays) member.receive();
  return { broker, publisher };
}

/**
 * The message for a shared group's persistent member and the publisher's received mark are stored in one transaction.
 * After a crash, either the retransmission is recognised or nothing of the first attempt remains.
 */
describe('a QoS 2 message of a persistent publisher to a persistent member of a shared group', () => {
  it.each([
    ['offline', false],
    ['online', true],
  ])('comes once, whenever the process dies (%s)', { tags: 'slow' }, (_what, memberStays) => {
    const repeated: boolean[] = [];
    for (let turns = SEED % STEP; turns < TURNS; turns += STEP) {
      const { broker, publisher } = opened(memberStays);
      publisher.sendPublish('t', 'x', { qos: 2, id: 5 });
      for (let i = 0; i < turns; i++) broker.turn(broker.peers[i % broker.peers.length]!);
      const acknowledged = publisher.socket.packets.some(({ cmd }) => cmd === 'pubrec');
      repeated.push(!acknowledged);
      const successor = broker.crashed();
      const again = successor.connect(PUBLISHER);
      if (!acknowledged) again.publish('t', 'x', { qos: 2, id: 5, dup: true });
      for (const kept of [MEMBER, PLAIN]) {
        const received = successor.connect(kept).receive();
        expect(
          received.filter(text => text === 'x'),
          `${kept.clientId}, a crash after ${turns} turns`,
        ).toEqual(['x']);
      }
    }
    expect(repeated).toContain(true);
    expect(repeated).toContain(false);
  });
});
