/**
 * The members of a shared group hang, die and return under new ids, while nodes are killed. The sessions lie in two
 * ranges. `SHOALMQ_TURNOVER_SECONDS=300` makes that last five minutes.
 */
import { expect, it } from 'vitest';
import { connect, type Received, sleep, type TestClient } from '../../support/e2e/client/client.js';
import { expectReplicated, useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';
import { splitTenant } from '../../support/model/split.js';
import { randomFor, sized } from '../../support/seed.js';

const RUN_MS = 1000 * Number(process.env.SHOALMQ_TURNOVER_SECONDS ?? sized(15, 60));
const GROUP = '$share/backend/reports/#';
const PUBLISH_EVERY_MS = 40;
/** A client that a dying node leaves without an answer tries another one after this time. */
const ANSWER_MS = 15_000;

const hosts = useCluster();
const random = randomFor('group turnover');
/** The texts of the acknowledged QoS 1 messages, and how often the group got each text. */
const acknowledged = new Set<string>();
const arrivals = new Map<string, number>();
let isRunning = true;
let lastNumber = 0;

function connectAnywhere(options: Parameters<typeof connect>[1]): Promise<TestClient> {
  return eventually(() => connect(random.pick(hosts).broker, { version: 5, ...options }));
}

/** Publishes each text once, and connects anew whenever its node has died. */
async function publish(qos: 1 | 2): Promise<void> {
  while (isRunning) {
    const client = await connectAnywhere({});
    const open = new Map<number, string>();
    let heardMs = performance.now();
    client.handler = packet => {
      heardMs = performance.now();
      if (packet.cmd !== 'puback' && packet.cmd !== 'pubrec') return;
      const messageId = packet.messageId!;
      const isAccepted = (packet.reasonCode ?? 0) < 0x80;
      if (isAccepted && qos === 1) acknowledged.add(open.get(messageId)!);
      if (isAccepted && qos === 2) client.send({ cmd: 'pubrel', messageId });
      open.delete(messageId);
    };
    while (isRunning && client.closed === undefined && performance.now() - heardMs < ANSWER_MS) {
      const text = `${qos} ${++lastNumber}`;
      if (open.size < 20) open.set(client.post(`reports/${lastNumber % 7}`, text, { qos }), text);
      await sleep(PUBLISH_EVERY_MS);
    }
    client.drop();
  }
}

/** One process of the backend, with a persistent session under an id of its own. */
class Member {
  /** The sessions are split at `c`. */
  readonly clientId = `${random.pick(['a', 'p'])}-${++lastNumber}`;
  isHanging = false;
  client!: TestClient;
  private readonly expiry: number;
  private readonly unreleased = new Set<number>();

  constructor(expiry: number) {
    this.expiry = expiry;
  }

  async connect(): Promise<void> {
    const { clientId, expiry } = this;
    await eventually(async () => {
      const client = await connectAnywhere({
        clientId,
        clean: false,
        expiry,
        properties: { receiveMaximum: 5 },
      });
      if (!client.connack.sessionPresent) this.unreleased.clear();
      this.client = client;
      let isSubscribed = false;
      client.handler = packet => {
        if (packet.cmd === 'suback') isSubscribed = packet.granted[0] === 2;
        // A hanging member processes QoS 2 messages without answering, so no other member may get them.
        else if (!this.isHanging || (packet.cmd === 'publish' && packet.qos === 2))
          this.answer(client, packet);
      };
      for (const packet of client.unread.splice(0)) client.handler(packet);
      client.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: GROUP, qos: 2 }] });
      for (const endMs = performance.now() + ANSWER_MS; !isSubscribed; await sleep(20))
        if (client.closed !== undefined || performance.now() > endMs)
          throw new Error(`${clientId} got no SUBACK`);
    });
  }

  private answer(client: TestClient, packet: Received): void {
    const messageId = packet.messageId!;
    if (packet.cmd === 'pubrel') {
      this.unreleased.delete(messageId);
      client.send({ cmd: 'pubcomp', messageId });
    } else if (packet.cmd === 'publish') {
      const text = String(packet.payload);
      if (!this.unreleased.has(messageId)) arrivals.set(text, (arrivals.get(text) ?? 0) + 1);
      if (packet.qos === 2) this.unreleased.add(messageId);
      if (!this.isHanging) client.send({ cmd: packet.qos === 2 ? 'pubrec' : 'puback', messageId });
    }
  }

  /** Receives messages until `isDone`, and resumes the session whenever its node has died. */
  async work(isDone: () => boolean): Promise<void> {
    for (; !isDone(); await sleep(100)) if (this.client.closed !== undefined) await this.connect();
  }

  /** Hangs for a while, and dies. Its session then expires, is discarded, or is left behind. */
  async die(): Promise<void> {
    this.isHanging = true;
    await sleep(random.below(3000));
    if (random.chance(0.3) && this.client.closed === undefined) {
      this.client.send({ cmd: 'unsubscribe', messageId: 2, unsubscriptions: [GROUP] });
      await sleep(200);
    }
    this.client.drop();
    if (random.chance(0.3)) (await connectAnywhere({ clientId: this.clientId })).drop();
  }
}

/** Runs one member after another, and returns the last one, which is still connected. */
async function replaceMembers(): Promise<Member> {
  for (;;) {
    const member = new Member(random.pick([2, 3600]));
    await member.connect();
    const endMs = performance.now() + random.below(6000);
    await member.work(() => performance.now() > endMs);
    if (!isRunning) return member;
    await member.die();
    await sleep(random.below(3000));
  }
}

async function killNodes(): Promise<number> {
  let kills = 0;
  for (const endMs = performance.now() + RUN_MS; performance.now() < endMs; kills++) {
    await sleep(2000 + random.below(6000));
    const { broker } = random.pick(hosts);
    await broker.kill9();
    await sleep(random.below(4000));
    await broker.launch();
    await expectReplicated(hosts);
  }
  isRunning = false;
  return kills;
}

it('every acknowledged QoS 1 message arrives, and no QoS 2 message twice', {
  timeout: RUN_MS + HUNG_MS,
}, async () => {
  await splitTenant(hosts);
  // A session that never returns keeps the group in existence, and gets the messages while nobody is connected.
  const absent = new Member(3600);
  await absent.connect();
  absent.client.drop();

  const replacing = Promise.all([replaceMembers(), replaceMembers(), replaceMembers()]);
  const [kills, members] = await Promise.all([killNodes(), replacing, publish(1), publish(2)]);
  let isDone = false;
  const working = Promise.all(members.map(member => member.work(() => isDone)));
  await eventually(() => expect([...acknowledged].filter(text => !arrivals.has(text))).toEqual([])).finally(
    () => {
      isDone = true;
    },
  );
  await working;

  const atQos2 = [...arrivals].filter(([text]) => text.startsWith('2'));
  console.log(
    `${kills} kills; ${acknowledged.size} messages acknowledged at QoS 1, ${atQos2.length} arrived at QoS 2`,
  );
  expect(atQos2.filter(([, count]) => count > 1)).toEqual([]);
  expect(Math.min(acknowledged.size, atQos2.length)).toBeGreaterThan(0);
});
