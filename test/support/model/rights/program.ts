/**
 * A program in which an operator changes rules, users and bans between the steps of two clients. Each step begins when the
 * one before has had all its effects, so the model knows which rights apply. Every list of steps is a valid program.
 */
import type { QoS } from 'mqtt-packet';
import type { SeededRandom } from '../../sim/random.js';

export const CLIENTS = ['a', 'b'] as const;
export const USERS = ['x', 'y'] as const;
export type ClientName = (typeof CLIENTS)[number];
export type User = (typeof USERS)[number];

const TOPICS = ['a/x', 'a/y', 'b/x'];
const FILTERS = [...TOPICS, 'a/+', 'a/#', 'a/#', 'b/#'];
/** Only the runner subscribes to these. */
const WILL_TOPICS = ['w/x', 'w/y'];
const QOS: readonly QoS[] = [0, 1, 1, 2];
const NODES = [0, 1, 2];
export const USER_PLACEHOLDER = `\${username}`;

export interface Rule {
  readonly permission: 'allow' | 'deny';
  readonly action: 'publish' | 'subscribe' | 'all';
  readonly topic: string;
  readonly qos?: readonly QoS[];
}

export interface Login {
  readonly client: ClientName;
  readonly user: User;
  /** Counts around the nodes of the deployment. */
  readonly node: number;
}

/** Opens a connection, which takes over any other of the client. A delayed will is due when its session ends. */
export interface Connect extends Login {
  readonly do: 'connect';
  readonly isPersistent: boolean;
  readonly will?: { readonly topic: string; readonly isDelayed: boolean };
}

/** Resumes a session, unsubscribes, and leaves without acknowledging a message, so that the queue stays. */
export interface Visit extends Login {
  readonly do: 'visit';
  readonly key: string;
}

/** A shared subscription has a group of its own, so its client is due every message. */
export interface Subscribe {
  readonly do: 'subscribe';
  readonly client: ClientName;
  readonly filter: string;
  readonly qos: QoS;
  readonly isShared: boolean;
}

/** A client that may do everything publishes one message to each of the topics. */
export interface Publish {
  readonly do: 'publish';
  readonly node: number;
  readonly topics: readonly string[];
  readonly qos: QoS;
  readonly retain: boolean;
}

export interface SetRules {
  readonly do: 'set rules';
  readonly node: number;
  readonly subject: `users/${User}` | `clients/${ClientName}`;
  readonly rules: readonly Rule[];
}

export interface ChangeUser {
  readonly do: 'ban' | 'unban' | 'delete user' | 'set password';
  readonly node: number;
  readonly user: User;
}

export type Step =
  | Connect
  | Visit
  | Subscribe
  | Publish
  | SetRules
  | ChangeUser
  | { readonly do: 'hang up'; readonly client: ClientName };
export type Program = readonly Step[];

/** Each user begins with these rules. */
export const FIRST_RULES: readonly Rule[] = ['a/#', 'b/#', 'w/#'].map(topic => ({
  permission: 'allow',
  action: 'all',
  topic,
}));

export function keyOf({ client, filter, isShared }: Omit<Subscribe, 'do' | 'qos'>): string {
  return isShared ? `$share/${client}/${filter}` : filter;
}

export function generateProgram(random: SeededRandom): Program {
  return new Generator(random).program();
}

/** Strings together episodes, each of which changes a right while a subscription, a queue or a will depends on it. */
class Generator {
  private readonly random: SeededRandom;
  private readonly users = new Map<ClientName, User>();
  private readonly subscribes: Subscribe[] = [];

  constructor(random: SeededRandom) {
    this.random = random;
  }

  program(): Program {
    const { random } = this;
    const first = CLIENTS.flatMap(client => [this.connect(client), ...this.subscriptions(client)]);
    const episodes = Array.from({ length: 2 + random.below(3) }, () => this.episode(random.pick(CLIENTS)));
    return [...first, ...episodes.flat()];
  }

  private episode(client: ClientName): Step[] {
    const { random } = this;
    const draw = random.fraction();
    const hangUp = { do: 'hang up', client } as const;
    if (draw < 0.35) return [this.setRules(client), this.publish()];
    if (draw < 0.5) return [this.setRules(client), ...this.subscriptions(client), this.publish()];
    if (draw < 0.8) {
      const away = random.sample([this.publish(), this.setRules(client)], 2);
      const visits = random.chance(0.6) ? [this.visit(client)] : [];
      return [hangUp, ...away, ...visits, this.connect(client), this.publish()];
    }
    const [node, user] = [random.pick(NODES), this.users.get(client)!];
    const change = random.pick(['ban', 'ban', 'delete user', 'set password'] as const);
    const steps: Step[] = [...(random.chance(0.6) ? [hangUp] : []), { do: change, node, user }];
    const undo = { do: change === 'ban' ? 'unban' : 'set password', node, user } as const;
    return [...steps, this.connect(client, 0.7), ...(random.chance(0.6) ? [undo] : []), this.publish()];
  }

  /** The client comes as the other user with the probability `swap`. */
  private login(client: ClientName, swap = 0.3): Login {
    const last = this.users.get(client) ?? this.random.pick(USERS);
    const user = this.random.chance(swap) ? USERS.find(other => other !== last)! : last;
    this.users.set(client, user);
    return { client, user, node: this.random.pick(NODES) };
  }

  private connect(client: ClientName, swap?: number): Connect {
    const { random } = this;
    const isPersistent = random.chance(0.75);
    const will = { topic: random.pick(WILL_TOPICS), isDelayed: isPersistent && random.chance(0.6) };
    return { do: 'connect', ...this.login(client, swap), isPersistent, ...(random.chance(0.7) && { will }) };
  }

  private visit(client: ClientName): Visit {
    return { do: 'visit', ...this.login(client), key: keyOf(this.earlier(client)) };
  }

  private earlier(client: ClientName): Subscribe {
    return this.random.pick(this.subscribes.filter(step => step.client === client));
  }

  private subscriptions(client: ClientName): Subscribe[] {
    const { random } = this;
    const steps = Array.from({ length: random.pick([1, 1, 2, 3]) }, (): Subscribe => {
      const isShared = random.chance(0.15);
      const qos = random.pick(isShared ? QOS.slice(1) : QOS);
      return { do: 'subscribe', client, filter: random.pick(FILTERS), qos, isShared };
    });
    this.subscribes.push(...steps);
    return steps;
  }

  private publish(): Publish {
    const { random } = this;
    const topics = random.sample(TOPICS, random.pick([2, 3, 3]));
    const qos = random.pick(QOS);
    // At QoS 0 no acknowledgement says when a message is retained.
    return { do: 'publish', node: random.pick(NODES), topics, qos, retain: qos > 0 && random.chance(0.4) };
  }

  private setRules(client: ClientName): SetRules {
    const { random } = this;
    const subject = random.chance(0.8)
      ? (`users/${this.users.get(client)!}` as const)
      : (`clients/${client}` as const);
    const some = Array.from({ length: random.below(4) }, () => this.rule(client));
    const rules = [...some, ...FIRST_RULES.filter(() => random.chance(0.4))];
    return { do: 'set rules', node: random.pick(NODES), subject, rules };
  }

  /** Most rules are about a filter that the client has subscribed to. */
  private rule(client: ClientName): Rule {
    const { random } = this;
    const filter = random.chance(0.6)
      ? this.earlier(client).filter
      : random.pick([...FILTERS, ...WILL_TOPICS]);
    const withName = `${random.pick(['a', 'w'])}/${USER_PLACEHOLDER}`;
    return {
      permission: random.pick(['allow', 'deny'] as const),
      action: random.pick(['all', 'all', 'subscribe', 'publish'] as const),
      topic: random.pick([filter, filter, filter, `eq ${filter}`, `eq ${filter}`, withName]),
      ...(random.chance(0.3) && { qos: random.sample<QoS>([0, 1, 2], 1 + random.below(2)) }),
    };
  }
}
