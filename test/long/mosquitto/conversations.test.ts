/** A device sees the same packets in the same order as with mosquitto, but for the differences in docs/migrate.md. */
import { beforeAll, describe, expect, it } from 'vitest';
import { useBroker } from '../../support/e2e/broker.js';
import type { Received } from '../../support/e2e/client/client.js';
import type { Target } from '../../support/e2e/client/wire.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { shapeOf } from '../../support/e2e/shapes.js';
import { conversationOf, play } from '../../support/model/conversations/conversation.js';
import { useMosquitto } from '../../support/model/mosquitto.js';
import { lacksProgram } from '../../support/requirements.js';
import { cases, SEED } from '../../support/seed.js';

const CONVERSATIONS = Array.from({ length: cases(200) }, (_, at) => conversationOf(SEED + at));
const AT_ONCE = 8;

async function playAll(nodes: readonly Target[]): Promise<Received[][][]> {
  const heard: Received[][][] = [];
  const rest = CONVERSATIONS.entries();
  const playRest = async () => {
    for (const [at, conversation] of rest) heard[at] = await play(conversation, nodes);
  };
  await Promise.all(Array.from({ length: AT_ONCE }, playRest));
  return heard;
}

const acknowledgesPublish = ({ cmd }: Received) => cmd === 'puback' || cmd === 'pubrec';

/** Leaves out the packet ids of messages, which each broker chooses. */
function textOf(packet: Received): string {
  if (packet.cmd === 'connack') return `connack present=${packet.sessionPresent}`;
  if (packet.cmd !== 'publish') return `${packet.cmd} ${packet.raw.toString('hex')}`;
  const { topic, payload, qos, retain, dup } = packet;
  return `${retain ? 'retained' : 'message'} ${topic} "${payload}" qos=${qos} dup=${dup}`;
}

/** Returns all packets but PUBACK and PUBREC. Adjacent retained messages are sorted, because their order differs. */
function orderedPart(heard: readonly Received[]): string[] {
  const texts: string[] = [];
  const run: string[] = [];
  for (const packet of heard) {
    if (packet.cmd === 'publish' && packet.retain) run.push(textOf(packet));
    else if (!acknowledgesPublish(packet)) texts.push(...run.splice(0).sort(), textOf(packet));
  }
  return [...texts, ...run.sort()];
}

/** Returns each PUBACK and PUBREC, with the number of other packets before it. */
function acknowledgements(heard: readonly Received[]): { name: string; position: number }[] {
  return heard.filter(acknowledgesPublish).map((packet, at) => ({
    name: `${packet.cmd} ${packet.messageId}`,
    position: heard.indexOf(packet) - at,
  }));
}

describe.skipIf(lacksProgram('mosquitto'))('the conversations of a device', () => {
  const mosquitto = useMosquitto();
  let reference: Received[][][];
  beforeAll(async () => {
    reference = await playAll([mosquitto]);
  });

  async function expectSame(nodes: readonly Target[]): Promise<void> {
    for (const [at, wakes] of (await playAll(nodes)).entries())
      for (const [wake, heard] of wakes.entries()) {
        const wanted = reference[at]![wake]!;
        const context = `connection ${wake} of ${JSON.stringify(CONVERSATIONS[at])}`;
        // A session learns of a close without a DISCONNECT a moment after its client, and may send a command in between.
        const { wakes: plan } = CONVERSATIONS[at]!;
        const racing = plan[wake - 1]?.sleepsEarly ? plan[wake]!.commands.map(({ payload }) => payload) : [];
        const comparable = (packets: readonly Received[]) =>
          orderedPart(
            packets.map(one =>
              one.cmd === 'publish' && !one.retain && racing.includes(`${one.payload}`)
                ? { ...one, dup: false }
                : one,
            ),
          );
        expect(comparable(heard), context).toEqual(comparable(wanted));
        // An acknowledgement that waits for the disk may come later than with mosquitto, but never earlier.
        const [ours, theirs] = [acknowledgements(heard), acknowledgements(wanted)];
        const capped = ours.map((one, index) => ({
          name: one.name,
          position: Math.min(one.position, theirs[index]?.position ?? 0),
        }));
        expect(capped, context).toEqual(theirs);
      }
  }

  it('contain retained, queued and repeated messages', () => {
    const texts = reference.flat(2).map(textOf);
    for (const kind of [/^retained/, /^message/, /dup=true/, /present=true/])
      expect(texts.filter(text => kind.test(text)).length, `${kind}`).toBeGreaterThan(
        CONVERSATIONS.length / 10,
      );
  });

  describe.for([2, 8].map(shapeOf))('with the threads of $cores cores', shape => {
    const broker = useBroker({ shape });
    it('are those with mosquitto', () => expectSame([broker]));
  });

  describe('with three nodes', () => {
    const hosts = useCluster();
    it('are those with mosquitto', () => expectSame(hosts.map(({ broker }) => broker)));
  });
});
