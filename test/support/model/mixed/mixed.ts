/**
 * A mixed load presses on all bounds at once. Tenants with the same topics and client ids send bursts, retained floods, wills
 * and delayed messages, while their receivers stall, reconnect, share a group and change subscriptions without waiting.
 *
 * The load runs in rounds. After each, all clients return and read, and the oracle (ledger.ts, client.ts) requires that
 *
 * - nothing is foreign: a receiver gets only intact messages of its tenant that match one of its subscriptions,
 * - nothing is missing: a message reaches all who were subscribed throughout, or is counted as dropped where it may be,
 * - nothing is unanswered, and nobody is refused or disconnected.
 *
 * The load is a generator without a clock. test/support/sim/overload drives it in the simulator, and sockets.ts on real nodes.
 */
import type { SeededRandom } from '../../sim/random.js';
import { type ClientOptions, MixedClient, type Socket, type SocketHandler } from './client.js';
import { type Debt, describe, Ledger, type Message, NEVER, type Qos } from './ledger.js';

/**
 * Describes what the load still waits for, or returns undefined. `dropped` is the broker's count of {@link DROP_REASONS}
 * and of the drops at full links.
 */
export type Wait = (dropped: number) => string | undefined;

export interface LoadOptions {
  readonly random: SeededRandom;
  /** Makes the names of the tenants differ from those of earlier loads on the same broker. */
  readonly label: string;
  readonly rounds: number;
  /** True if no node is ever slower than the guarantees of order allow. */
  readonly isPrompt: boolean;
  /** True if the broker's queues are so short that they may drop messages of any QoS. */
  readonly mayOverflow: boolean;
  /** Opens a connection to any node. */
  readonly open: (handler: SocketHandler) => Socket;
  readonly note: (who: string, words: string) => void;
}

export const DROP_REASONS = ['QUEUE_FULL', 'SLOW_CONSUMER', 'PUBLISHER_WAITING'] as const;

/** Draws the limits of a broker. Only those of queues and buffers may cost messages. */
export function drawLimits(random: SeededRandom): { limits: Record<string, number>; mayOverflow: boolean } {
  const some = (sizes: Record<string, readonly number[]>) =>
    Object.entries(sizes).flatMap(([key, values]) =>
      random.chance(0.5) ? [[key, random.pick(values)]] : [],
    );
  const mayOverflow = random.chance(0.25);
  const waits = some({
    pendingPublishMax: [1, 8],
    pendingPublishBytesMax: [1024, 16_384],
    inflightOutboundMax: [1, 4],
    filtersPerSubscribeMax: [1, 2],
    topicCacheEntriesMax: [16],
  });
  const queues = mayOverflow
    ? some({
        queueMessagesMax: [4, 32],
        connectedQueuesBytesMax: [0, 65_536],
        connectionBufferBytesMax: [16_384],
        burstBytesMax: [0],
      })
    : [['queueMessagesMax', 1_000_000]];
  return { limits: Object.fromEntries([...waits, ...queues]), mayOverflow };
}

const STEPS_PER_ROUND = 60;
const FILTERS_MAX = 6;
const GROUP = '$share/g/p0/#';

/** The clients of one tenant. */
interface Tenant {
  readonly name: string;
  /** The clients that publish and subscribe. Each has topics of its own, so that a topic's messages have one order. */
  readonly clients: readonly Party[];
  /** The members of a shared group. The first never leaves. */
  readonly members: readonly MixedClient[];
}

interface Party {
  readonly client: MixedClient;
  readonly topics: readonly string[];
  /** The topic to which the client stays subscribed while it swaps its filters. */
  readonly favourite: string;
  readonly qos: Qos;
  /** A client that reconnects publishes nothing at QoS 0, which its cut connection could lose. */
  readonly mayReconnect: boolean;
}

export class MixedLoad {
  readonly ledger = new Ledger();
  readonly clients: MixedClient[] = [];
  private readonly options: LoadOptions;
  private readonly random: SeededRandom;
  private readonly tenants: readonly Tenant[];
  private readonly sizes: readonly number[];
  /** The clients that are cut once they are connected, so that their wills are published. */
  private dying: MixedClient[] = [];

  constructor(options: LoadOptions) {
    const random = (this.random = options.random);
    this.options = options;
    this.sizes = random.pick([
      [12],
      [12, 12, 60, 300],
      [12, 300, 700, 3000],
      [12, 12, 12, 12, 12, 2000, 9000],
    ]);
    this.tenants = ['a', 'b', 'c']
      .slice(random.below(2))
      .map(name => this.makeTenant(`${options.label}${name}`));
  }

  /** Yields undefined after each step, and a `Wait` where the driver has to wait. The driver watches `ledger.faults`. */
  *play(): Generator<Wait | undefined> {
    const { ledger } = this;
    yield* this.settle();
    for (const { clients } of this.tenants)
      for (const { client, favourite, qos } of clients) client.subscribe([this.filterFor(favourite)], qos);
    yield* this.settle();
    for (let round = 0; round < this.options.rounds; round++) {
      const [start, first] = [ledger.tick(), ledger.messages.length];
      // A round has only some kinds of steps, because each kind keeps certain states from arising.
      const steps = this.random.sample(this.steps, 3 + this.random.below(this.steps.length));
      for (let step = 0; step < STEPS_PER_ROUND; step++) {
        const tenant = this.random.pick(this.tenants);
        const party = this.random.pick(tenant.clients);
        if (!party.client.isOpen && this.random.chance(0.3)) this.connect(party.client);
        else if (party.client.capacity > 1) this.random.pick(steps).call(this, party, tenant);
        this.flush();
        yield undefined;
        while (this.random.chance(0.5)) {
          this.publishTo(party, tenant);
          this.flush();
          yield undefined;
        }
      }
      yield* this.settle();
      for (const tenant of this.tenants) ledger.owe(this.debtsOf(tenant, first, start));
      yield dropped => ledger.missing(dropped, this.options.mayOverflow);
    }
  }

  /** Sends what the clients have to send. A driver calls it after it has given them packets. */
  flush(): void {
    for (const client of this.dying) if (client.connectedAt !== NEVER) client.cut();
    this.dying = this.dying.filter(({ isOpen }) => isOpen);
    for (const client of this.clients) client.flush();
  }

  /** Lets all clients return and read, and waits for all answers. */
  private *settle(): Generator<Wait> {
    const answered = () => this.clients.find(({ unanswered }) => unanswered !== undefined)?.unanswered;
    for (const { clients, members } of this.tenants)
      for (const client of [...clients.map(party => party.client), ...members])
        if (client.isOpen) client.setReading(true);
        else this.connect(client);
    this.flush();
    yield answered;
    for (const { members } of this.tenants)
      for (const member of members) if (member.current.length === 0) member.subscribe([GROUP], 1);
    this.flush();
    yield answered;
  }

  private debtsOf({ name, clients, members }: Tenant, first: number, start: number): Debt[] {
    const { messages, faults } = this.ledger;
    const own = messages.filter(({ tenant }) => tenant === name);
    const refused = own.find(({ isRefused }) => isRefused);
    if (refused !== undefined && !this.options.mayOverflow) faults.push(`refused: ${describe(refused)}`);
    const fresh = own.filter(({ id, isRefused }) => id >= first && !isRefused);
    const retained = own.filter(({ isRetained }) => isRetained);
    const ofGroup = fresh.filter(({ topic, qos }) => qos > 0 && topic.startsWith('p0/'));
    return [
      ...clients.flatMap(({ client }) => [
        ...client.liveDebts(fresh),
        ...client.retainedDebts(retained, start),
      ]),
      ...ofGroup.map(message => ({
        message,
        isDroppable: false,
        isPaid: () => members.some(({ received }) => received.has(message.id)),
        text: `the shared group lacks ${describe(message)}`,
      })),
    ];
  }

  // -- Clients ---------------------------------------------------------------------------------------------------

  private makeTenant(name: string): Tenant {
    const { random } = this;
    const count = 3 + random.below(5);
    const topicOf = (owner: number) =>
      [`p${owner}`, ...[1, 2, 3].map(() => random.pick(['x', 'y']))].join('/');
    const topics = Array.from({ length: count }, (_, owner) => [1, 2, 3, 4].map(() => topicOf(owner)));
    const clients = topics.map((own, at) => {
      const client = this.makeClient(
        name,
        `${random.pick(['a', 'c', 'e', 'n'])}${at}`,
        random.chance(0.5),
        this.options.isPrompt,
      );
      const favourite = random.pick(random.pick(topics));
      return { client, topics: own, favourite, qos: this.anyQos(), mayReconnect: random.chance(0.4) };
    });
    const members = [0, 1, 2].map(at => this.makeClient(name, `member${at}`, random.chance(0.5), false));
    return { name, clients, members };
  }

  private makeClient(tenant: string, id: string, isPersistent: boolean, isExact: boolean): MixedClient {
    const [version, receiveMaximum] = [this.random.pick<4 | 5>([4, 5]), this.random.pick([1, 8, 1000])];
    const options: ClientOptions = { tenant, id, version, isPersistent, receiveMaximum, isExact };
    const client = new MixedClient(options, this.ledger, this.options.note);
    this.clients.push(client);
    return client;
  }

  private connect(client: MixedClient, will?: Message): void {
    client.connect(this.options.open(client), will);
  }

  private anyQos(): Qos {
    return this.random.pick<Qos>([0, 1, 1, 2]);
  }

  /** Returns a filter of any shape that matches a topic. */
  private filterFor(topic: string): string {
    const levels = topic.split('/').map(level => (this.random.chance(0.4) ? '+' : level));
    return (this.random.chance(0.4) ? [...levels.slice(0, this.random.below(5)), '#'] : levels).join('/');
  }

  // -- Steps -----------------------------------------------------------------------------------------------------

  private readonly steps: readonly ((party: Party, tenant: Tenant) => void)[] = [
    this.publishOne,
    this.publishOne,
    this.publishBurst,
    this.publishBurst,
    this.floodRetained,
    this.publishDelayed,
    this.publishWill,
    this.swapFilter,
    this.swapFilter,
    this.addFilters,
    this.removeFilter,
    this.stall,
    this.reconnect,
    this.disturbGroup,
    ({ client }) => client.ping(),
  ];

  private publish(party: Party, count: number, isRetained: boolean, isOneTopic: boolean): void {
    const { client, topics, mayReconnect } = party;
    const qos = (this.anyQos() || Number(mayReconnect)) as Qos;
    const [first, bytes] = [this.random.pick(topics), this.random.pick(this.sizes)];
    for (let left = Math.min(count, client.capacity); left > 0; left--) {
      const topic = isOneTopic ? first : this.random.pick(topics);
      client.publish(
        this.ledger.add({ tenant: client.options.tenant, topic, qos, isRetained, isOrdered: true }, bytes),
      );
    }
  }

  /** Sends a message to the client that has just acted, so that messages meet each change while it is under way. */
  private publishTo({ favourite }: Party, { clients }: Tenant): void {
    const owner = clients.find(({ topics }) => topics.includes(favourite))!;
    this.publish({ ...owner, topics: [favourite] }, 1, false, true);
  }

  private publishOne(party: Party): void {
    this.publish(party, 1, this.random.chance(0.2), true);
  }

  private publishBurst(party: Party): void {
    this.publish(party, 2 + this.random.below(30), false, this.random.chance(0.7));
  }

  private floodRetained(party: Party): void {
    this.publish(party, 2 + this.random.below(30), true, false);
  }

  private unordered({ topics }: Party, { name: tenant }: Tenant): Message {
    const topic = this.random.pick(topics);
    return this.ledger.add(
      { tenant, topic, qos: 1, isRetained: false, isOrdered: false },
      this.random.pick(this.sizes),
    );
  }

  private publishDelayed(party: Party, tenant: Tenant): void {
    party.client.publish(this.unordered(party, tenant), '$delayed/1/');
  }

  private publishWill(party: Party, tenant: Tenant): void {
    const client = this.makeClient(
      tenant.name,
      `device${this.clients.length}`,
      this.random.chance(0.5),
      false,
    );
    this.connect(client, this.unordered(party, tenant));
    this.dying.push(client);
  }

  /** A change between QoS 0 and a higher one may lose messages on a slow node, so only a prompt broker gets those. */
  private qosFor({ qos }: Party): Qos {
    return this.options.isPrompt && this.random.chance(0.2) ? this.anyQos() : qos;
  }

  private swapFilter(party: Party): void {
    const { client, favourite } = party;
    const filter = this.filterFor(favourite);
    const others = client.current.map(subscription => subscription.filter).filter(other => other !== filter);
    client.subscribe([filter], this.qosFor(party));
    if (others.length > 0) client.unsubscribe(others);
  }

  private addFilters(party: Party, { clients }: Tenant): void {
    const filters = this.random
      .sample(clients, 1 + this.random.below(3))
      .map(({ topics }) => this.filterFor(this.random.pick(topics)));
    if (party.client.current.length < FILTERS_MAX)
      party.client.subscribe([...new Set(filters)], this.qosFor(party));
  }

  private removeFilter({ client }: Party): void {
    if (client.current.length > 1) client.unsubscribe([this.random.pick(client.current).filter]);
  }

  private stall({ client }: Party): void {
    client.setReading(this.random.chance(0.5));
  }

  private reconnect({ client, mayReconnect }: Party): void {
    if (!mayReconnect || client.unanswered !== undefined) return;
    client.cut();
    if (this.random.chance(0.5)) this.connect(client);
  }

  private disturbGroup(_: Party, { members }: Tenant): void {
    const member = this.random.pick(members);
    if (member === members[0] || this.random.chance(0.6)) member.setReading(this.random.chance(0.3));
    else if (member.isOpen && member.unanswered === undefined) member.cut();
  }
}
