/**
 * Generates programs. Any combination of options can occur, but a uniform choice would rarely make two steps meet. Each
 * program therefore draws its own small set of topics and its own odds for each option (swarm testing), and later steps
 * prefer the filters that a client has used before.
 *
 * In a third of the programs all clients share one topic for their wills, their commands and their unretained
 * messages.
 */
import type { QoS } from 'mqtt-packet';
import type { SeededRandom } from '../sim/random.js';
import {
  type Action,
  CLIENTS,
  type ClientName,
  type Connect,
  FILTERS,
  type Program,
  type Publish,
  type Round,
  type Step,
  type Subscribe,
  TOPICS,
} from './program.js';
import { matches } from './server.js';

const QOS: readonly QoS[] = [0, 1, 2];
const ABNORMAL_ENDS = ['disconnect with will', 'hang up', 'drop', 'lose input', 'lose output'] as const;
const NODES = [0, 1, 2];
const ROUNDS_MAX = 5;
const STREAM_MAX = 16;
const DELAY_MS_MAX = 8;

export function generateProgram(random: SeededRandom): Program {
  return new Generator(random).program();
}

/** Generates a program in which sessions keep returning and changing overlapping subscriptions, while messages flow. */
export function generateChurn(random: SeededRandom): Program {
  return new Generator(random, true).churn();
}

/** Leaves out the fields that have their default, so that a printed program shows only what matters. */
function compact<T extends object>(fields: T): T {
  const isSet = ([key, value]: [string, unknown]) => Boolean(value) || (key === 'node' && value === 0);
  return Object.fromEntries(Object.entries(fields).filter(isSet)) as T;
}

class Generator {
  private readonly random: SeededRandom;
  private readonly sharesTopic: boolean;
  private readonly clients: readonly ClientName[];
  private readonly topics: readonly string[];
  private readonly filters: readonly string[];
  private readonly odds = new Map<string, number>();
  private readonly connects = new Map<ClientName, Connect>();
  private readonly online = new Set<ClientName>();
  private readonly subscribes: Subscribe[] = [];

  constructor(random: SeededRandom, hasOneTopic = false) {
    this.random = random;
    this.sharesTopic = !hasOneTopic && random.chance(1 / 3);
    this.clients = random.sample(CLIENTS, random.pick(this.sharesTopic ? [3, 4] : [2, 3, 4]));
    this.topics = random.sample(TOPICS, this.sharesTopic || hasOneTopic ? 1 : random.pick([1, 1, 2, 3]));
    if (this.sharesTopic) this.odds.set('will', 0.9).set('retain', 0.8);
    this.filters = FILTERS.filter(filter => this.topics.some(topic => matches(filter, topic)));
  }

  program(): Program {
    const first = this.clients.flatMap(client => [
      this.connect(client),
      ...this.times(this.random.pick([0, 1, 1, 1, 2]), () => this.subscribe(client)),
    ]);
    const rest = this.times(2 + this.random.below(ROUNDS_MAX - 1), () => {
      const draw = this.random.fraction();
      if (draw < 0.5) return this.race();
      if (draw < 0.7) return this.resubscription();
      return draw < 0.87 ? this.move() : this.solo();
    });
    return [first, ...rest, ...this.times(this.sharesTopic ? 2 : 0, () => this.commandAndWill()).flat()];
  }

  churn(): Program {
    const { random } = this;
    const [publisher, ...others] = this.clients;
    this.odds.set('retain', random.pick([0, 0.9, 0.9])).set('identifier', random.pick([0, 0.5, 0.5, 0.9]));
    const arrive = (client: ClientName): Action[] => {
      const session = random.chance(0.2) ? 'restarted' : 'persistent';
      return [random.chance(0.9) ? { ...this.connect(client), session } : this.connect(client)];
    };
    // Subscriptions that pile up hide the loss of a copy, so some programs remove them after each round.
    const [isGroup, removes] = [random.chance(0.3), random.chance(0.5)];
    const shared = {
      do: 'subscribe',
      filter: random.pick(this.filters),
      group: 'g',
      qos: random.pick(QOS),
    } as const;
    const first = others.flatMap(client => [
      ...arrive(client),
      isGroup ? { client, ...shared } : this.subscribe(client),
    ]);
    const rounds = (): Round[] => {
      const delayMsMax = random.pick([2, DELAY_MS_MAX, 2 * DELAY_MS_MAX]);
      const delayed = (step: Action) => compact({ ...step, afterMs: random.below(delayMsMax) });
      const publish = compact({
        ...this.publish(publisher!),
        pace: random.pick(['burst', 'burst', 'stream', undefined] as const),
      });
      const flow = () =>
        this.times(random.pick([1, 1, 4, 8]), () => delayed({ ...publish, count: 1 + random.below(3) }));
      const changes = others.flatMap(client => [
        ...(random.chance(0.4) ? arrive(client) : []),
        ...this.times(random.pick([1, 1, 2]), () => this.subscribe(client)),
      ]);
      const removals = changes
        .filter(step => step.do === 'subscribe')
        .map(({ client, filter }): Action => ({ client, do: 'unsubscribe', filter }));
      return (removes ? [changes, removals] : [changes]).map(steps => [
        ...flow(),
        ...steps.map(step => (random.chance(0.5) ? delayed(step) : step)),
      ]);
    };
    return [[this.connect(publisher!), ...first], ...this.times(removes ? 3 : 4, rounds).flat()];
  }

  /**
   * Returns the rounds in which one client publishes, another one leaves, and the first may publish again.
   */
  private commandAndWill(): Round[] {
    const { random } = this;
    const [sender, other] = random.sample(this.clients, 2);
    const command = () => compact({ ...this.publish(sender!), count: undefined });
    const rounds = [
      this.ensureOnline(other!),
      [...(random.chance(0.5) ? [this.connect(sender!)] : this.ensureOnline(sender!)), command()],
      [this.leave(other!)],
      random.chance(0.3) ? [command()] : [],
    ];
    return random.chance(0.25) ? [rounds.flat()] : rounds.filter(round => round.length > 0);
  }

  /** Returns a round in which one client acts alone, so that few outcomes are allowed. */
  private solo(): Round {
    const client = this.random.pick(this.clients);
    return this.random.chance(0.5) ? this.publishing(client) : this.changing(client);
  }

  /** Returns a round in which one client publishes while others publish too, or change their sessions. */
  private race(): Round {
    const [publisher, ...others] = this.random.sample(this.clients, this.clients.length);
    const steps: Step[] = this.publishing(publisher!);
    if (this.uses('pause')) steps.unshift({ do: 'pause', node: this.random.pick(NODES) });
    for (const client of others) {
      if (this.random.chance(0.15)) steps.push(...this.publishing(client));
      else if (this.random.chance(0.7)) steps.push(...this.changing(client));
    }
    return steps;
  }

  /** Returns a round in which a client changes its subscriptions twice while messages flow. */
  private resubscription(): Round {
    const { random } = this;
    const [publisher, other] = random.sample(this.clients, 2);
    const stream = { ...this.publish(publisher!), count: STREAM_MAX, pace: 'stream' } as const;
    const steps = [...this.ensureOnline(publisher!), stream, ...this.ensureOnline(other!)];
    const changes = this.times(2, () =>
      compact({ ...this.subscribe(other!), afterMs: random.below(DELAY_MS_MAX) }),
    );
    return [...steps, ...changes];
  }

  /** Returns a round in which a subscriber's node is paused, while a publisher moves between the other nodes. */
  private move(): Round {
    const subscribe = this.subscribes.length > 0 ? this.random.pick(this.subscribes) : undefined;
    const client = this.random.pick(this.clients.filter(each => each !== subscribe?.client));
    const paused = this.connects.get(subscribe?.client ?? client)!.node!;
    const connect = () => this.connect(client, paused);
    const isReady = this.online.has(client) && this.connects.get(client)!.node !== paused;
    const publish = compact({ ...this.publish(client), count: undefined });
    const first = isReady ? [publish] : [connect(), publish];
    const moves = this.times(this.random.pick([1, 2, 2]), () => [connect(), publish]);
    return [{ do: 'pause', node: paused }, ...first, ...moves.flat()];
  }

  /** Returns the steps of a publisher, which may continue on another connection. */
  private publishing(client: ClientName): Action[] {
    const publish = this.publish(client);
    const steps = [...this.ensureOnline(client), publish];
    if (this.random.chance(0.3)) steps.push(this.publish(client));
    if (!this.uses('roaming')) return steps;
    if (this.random.chance(0.5)) steps.push(this.leave(client));
    return [...steps, this.connect(client), publish];
  }

  private changing(client: ClientName): Action[] {
    return this.times(this.random.pick([1, 1, 2, 3]), () => this.change(client))
      .flat()
      .map(step => compact({ ...step, afterMs: this.random.below(DELAY_MS_MAX) }));
  }

  private change(client: ClientName): Action[] {
    const draw = this.random.fraction();
    if (draw < 0.2 || !this.online.has(client)) return [this.connect(client)];
    if (draw < 0.35) return [this.leave(client)];
    if (draw < 0.85) return [this.subscribe(client)];
    return [compact({ client, do: 'unsubscribe', ...this.filter(client, 0.9) })];
  }

  private ensureOnline(client: ClientName): Action[] {
    return this.online.has(client) ? [] : [this.connect(client)];
  }

  /** With `paused`, the client moves to a node that is neither that one nor its last. */
  private connect(client: ClientName, paused?: number): Connect {
    const { random } = this;
    const fresh = {
      version: this.uses('old version') ? random.pick([3, 4, 4] as const) : undefined,
      session: random.chance(0.6)
        ? random.pick(['persistent', 'persistent', 'persistent', 'restarted', 'final'] as const)
        : undefined,
    };
    // A client usually returns as what it was.
    const { version, session } = random.chance(0.75) ? (this.connects.get(client) ?? fresh) : fresh;
    const last = this.connects.get(client)?.node;
    const nodes = NODES.filter(node => paused === undefined || (node !== paused && node !== last));
    const will = compact({
      topic: random.pick(this.topics),
      qos: random.pick(QOS),
      retain: this.uses('retain'),
      isDelayed: this.uses('will delay'),
    });
    const step: Connect = compact({
      client,
      do: 'connect',
      node: random.pick(nodes),
      version,
      session,
      will: this.uses('will') ? will : undefined,
      receiveMaximum: this.uses('receive maximum') ? random.pick([1, 2, 5]) : undefined,
    });
    this.connects.set(client, step);
    this.online.add(client);
    return step;
  }

  private leave(client: ClientName): Action {
    this.online.delete(client);
    return compact({
      client,
      do: 'leave',
      how: this.random.chance(0.7) ? this.random.pick(ABNORMAL_ENDS) : undefined,
    });
  }

  private subscribe(client: ClientName): Subscribe {
    // Brokers deliver QoS 0 on another path than QoS 1 and 2, so a client's subscriptions often alternate between the two.
    const previous = this.subscribes.findLast(step => step.client === client);
    const step: Subscribe = compact({
      client,
      do: 'subscribe',
      ...this.filter(client, 0.4),
      qos: this.random.pick<QoS>(previous !== undefined && !previous.qos ? [0, 1, 1, 2, 2] : [0, 0, 0, 1, 2]),
      noLocal: this.uses('no local'),
      retainAsPublished: this.uses('retain as published'),
      retainHandling: this.uses('retain handling') ? this.random.pick([1, 2] as const) : undefined,
      id: this.uses('identifier') ? this.subscribes.length + 1 : undefined,
    });
    this.subscribes.push(step);
    return step;
  }

  /** Returns one of the client's earlier filters with the probability `again`, and otherwise any filter. */
  private filter(client: ClientName, again: number): Pick<Subscribe, 'filter' | 'group'> {
    const { random } = this;
    const own = this.subscribes.filter(step => step.client === client);
    const shared = this.subscribes.filter(step => step.group !== undefined);
    const pickFrom = (steps: Subscribe[]) => {
      const { filter, group } = random.pick(steps);
      return { filter, group };
    };
    if (own.length > 0 && random.chance(again)) return pickFrom(own);
    if (!this.uses('shared')) return { filter: random.pick(this.filters) };
    if (shared.length > 0 && random.chance(0.7)) return pickFrom(shared);
    return { filter: random.pick(this.filters), group: random.pick(['g', 'h']) };
  }

  private publish(client: ClientName): Publish {
    const { random } = this;
    const retain = this.uses('retain') && (random.chance(0.15) ? 'delete' : true);
    const isSingle = retain === 'delete' || random.chance(0.25);
    return compact({
      client,
      do: 'publish',
      topic: random.pick(this.topics),
      qos: random.pick(QOS),
      retain,
      count: isSingle ? undefined : 2 + random.below(STREAM_MAX - 1),
      pace: random.pick([undefined, 'burst', 'stream', 'stream'] as const),
    });
  }

  /** Decides whether one step has an option. The odds are drawn once for each program, and are often zero. */
  private uses(option: string): boolean {
    if (!this.odds.has(option)) this.odds.set(option, this.random.pick([0, 0, 0.3, 0.5, 0.9]));
    return this.random.chance(this.odds.get(option)!);
  }

  private times<T>(count: number, make: () => T): T[] {
    return Array.from({ length: count }, make);
  }
}
