/** The model: a server that applies the rights of docs/authentication.md, one step at a time. It shares no code with the broker. */
import type { QoS } from 'mqtt-packet';
import { matches } from '../server.js';
import {
  type ChangeUser,
  CLIENTS,
  type ClientName,
  type Connect,
  FIRST_RULES,
  keyOf,
  type Rule,
  type SetRules,
  type Subscribe,
  USER_PLACEHOLDER,
  USERS,
  type User,
} from './program.js';

/** These topics tell all filters of the programs apart, so filters are compared by the topics that they match. */
const ALL_TOPICS = ['a', 'b', 'w'].flatMap(first => ['', '/x', '/y', '/z', '/x/z'].map(rest => first + rest));
const LITERAL = 'eq ';
export const WILL_QOS = 1;

export interface Message {
  readonly topic: string;
  readonly payload: string;
  readonly qos: QoS;
}

/** A copy that a client must receive, or may receive. */
export interface Due {
  readonly payload: string;
  readonly isOptional: boolean;
}

/** A copy in the queue of a session that is offline, with the subscriptions that have caused it. */
interface Queued extends Message {
  causes: readonly Subscribe[];
}

type Will = NonNullable<Connect['will']> & { readonly payload: string };

/** The rights of one client as one user. */
class Rights {
  private readonly user: User;
  private readonly rules: readonly Rule[];

  constructor(user: User, rules: readonly Rule[]) {
    this.user = user;
    this.rules = rules.map(rule => ({ ...rule, topic: rule.topic.replace(USER_PLACEHOLDER, user) }));
  }

  /** The answer of plugin.mjs. */
  private lastLinkAllows(filter: string): boolean {
    return this.user === 'x' && (filter.startsWith('b/') || filter === 'w/y');
  }

  private rulesFor(action: Rule['action'], qos: QoS): Rule[] {
    return this.rules.filter(
      rule => [action, 'all'].includes(rule.action) && (rule.qos?.includes(qos) ?? true),
    );
  }

  /** Judges `wanted`, which is either `filter` itself or one of its topics. Returns undefined if no rule matches. */
  private byRules(action: Rule['action'], filter: string, qos: QoS, wanted = filter): boolean | undefined {
    const topics = ALL_TOPICS.filter(topic => matches(wanted, topic));
    const rule = this.rulesFor(action, qos).find(({ topic, permission }) => {
      if (topic.startsWith(LITERAL)) return topic === LITERAL + filter || topic === LITERAL + wanted;
      return topics[permission === 'allow' ? 'every' : 'some'](one => matches(topic, one));
    });
    return rule && rule.permission === 'allow';
  }

  mayPublish(topic: string): boolean {
    return this.byRules('publish', topic, WILL_QOS) ?? this.lastLinkAllows(topic);
  }

  allowsWhole({ filter, qos }: Pick<Subscribe, 'filter' | 'qos'>): boolean {
    return this.byRules('subscribe', filter, qos) ?? this.lastLinkAllows(filter);
  }

  /** Returns whether the last link is asked about a filter, and refuses it. */
  isRefused({ filter, qos }: Subscribe): boolean {
    return this.byRules('subscribe', filter, qos) !== true && !this.lastLinkAllows(filter);
  }

  hasRuleForPart({ filter, qos }: Subscribe): boolean {
    const overlaps = ({ topic }: Rule) =>
      ALL_TOPICS.some(one => matches(filter, one) && matches(topic.replace(LITERAL, ''), one));
    return this.rulesFor('subscribe', qos).some(rule => rule.permission === 'allow' && overlaps(rule));
  }

  delivers(subscription: Subscribe, topic: string): boolean {
    const { filter, qos } = subscription;
    if (!matches(filter, topic)) return false;
    return (
      this.allowsWhole(subscription) ||
      (this.byRules('subscribe', filter, qos, topic) ?? this.lastLinkAllows(filter))
    );
  }
}

class Session {
  user!: User;
  isOnline = false;
  isPersistent = false;
  will: Will | undefined;
  subscriptions: Subscribe[] = [];
  /** The subscriptions that the rights have removed during this connection. */
  suspended: Subscribe[] = [];
  queue: Queued[] = [];
}

export class Server {
  /** The payloads of the wills that are published. */
  readonly wills: string[] = [];
  private readonly takesWider: boolean;
  private readonly sessions = { a: new Session(), b: new Session() };
  private readonly due: Record<ClientName, Due[]> = { a: [], b: [] };
  private readonly rules = new Map<SetRules['subject'], readonly Rule[]>(
    USERS.map(user => [`users/${user}`, FIRST_RULES]),
  );
  private readonly banned = new Set<User>();
  private readonly deleted = new Set<User>();
  private readonly retained = new Map<string, Message>();

  constructor(takesWider: boolean) {
    this.takesWider = takesWider;
  }

  isOnline(client: ClientName): boolean {
    return this.sessions[client].isOnline;
  }

  /** Returns the copies that have become due for a client since the last call. */
  takeDue(client: ClientName): Due[] {
    return this.due[client].splice(0);
  }

  private rightsOf(client: ClientName, user = this.sessions[client].user): Rights {
    const subjects = [`clients/${client}`, `users/${user}`] as const;
    return new Rights(
      user,
      subjects.flatMap(subject => this.rules.get(subject) ?? []),
    );
  }

  private admits(user: User): boolean {
    return !this.banned.has(user) && !this.deleted.has(user);
  }

  /** Returns whether the client is admitted. The copies of its queue are due, and stay there until `acknowledge`. */
  connect({ client, user, isPersistent, will }: Omit<Connect, 'do' | 'node'>, payload: string): boolean {
    if (!this.admits(user) || (will !== undefined && !this.rightsOf(client, user).mayPublish(will.topic)))
      return false;
    if (isPersistent) this.hangUp(client);
    else this.end(client);
    const session = Object.assign(this.sessions[client], {
      user,
      isOnline: true,
      isPersistent,
      suspended: [],
    });
    session.will = will && { ...will, payload };
    const rights = this.rightsOf(client);
    this.keepOnly(client, one => !rights.isRefused(one) || rights.hasRuleForPart(one));
    for (const queued of session.queue) this.offer(client, queued);
    return true;
  }

  /** Suspends the subscriptions that are not wanted, and the shared ones that are not allowed as a whole. */
  private keepOnly(client: ClientName, isWanted: (subscription: Subscribe) => boolean): void {
    const session = this.sessions[client];
    const rights = this.rightsOf(client);
    const stays = (one: Subscribe) => isWanted(one) && (!one.isShared || rights.allowsWhole(one));
    session.suspended.push(...session.subscriptions.filter(one => !stays(one)));
    session.subscriptions = session.subscriptions.filter(stays);
  }

  private grants(step: Subscribe): boolean {
    const rights = this.rightsOf(step.client);
    return this.takesWider && !step.isShared ? !rights.isRefused(step) : rights.allowsWhole(step);
  }

  /** A queued copy is owed while one of its causes delivers it, and forbidden if the client has no way to read its topic. */
  private offer(client: ClientName, queued: Queued): void {
    const { topic, payload } = queued;
    const rights = this.rightsOf(client);
    const delivering = this.sessions[client].subscriptions.filter(one => rights.delivers(one, topic));
    const isOwed = queued.causes.some(cause => delivering.includes(cause));
    if (!isOwed) queued.causes = [];
    if (delivering.length > 0 || rights.allowsWhole({ filter: topic, qos: queued.qos }))
      this.due[client].push({ payload, isOptional: !isOwed });
  }

  acknowledge(client: ClientName): void {
    this.sessions[client].queue = [];
  }

  /** Returns whether the subscription is granted. */
  subscribe(step: Subscribe): boolean {
    const { client, isShared } = step;
    const rights = this.rightsOf(client);
    if (!this.grants(step)) return false;
    this.unsubscribe(client, keyOf(step));
    this.sessions[client].subscriptions.push(step);
    for (const { topic, payload } of isShared ? [] : this.retained.values())
      if (rights.delivers(step, topic)) this.due[client].push({ payload, isOptional: false });
    return true;
  }

  unsubscribe(client: ClientName, key: string): void {
    const session = this.sessions[client];
    this.keepOnly(client, one => keyOf(one) !== key);
    session.suspended = session.suspended.filter(one => keyOf(one) !== key);
    const rights = this.rightsOf(client);
    for (const queued of session.queue)
      if (
        !queued.causes.some(one => session.subscriptions.includes(one) && rights.delivers(one, queued.topic))
      )
        queued.causes = [];
  }

  publish(message: Message, retain: boolean): void {
    const { topic, payload, qos } = message;
    if (retain) this.retained.set(topic, message);
    for (const client of CLIENTS) {
      const { subscriptions, isOnline, queue } = this.sessions[client];
      const matching = subscriptions.filter(({ filter }) => matches(filter, topic));
      const shared = matching.filter(({ isShared }) => isShared);
      for (const copy of [matching.filter(({ isShared }) => !isShared), ...shared.map(one => [one])]) {
        const causes = copy.filter(one => one.qos > 0 && qos > 0);
        if (!isOnline && causes.length > 0)
          queue.push({
            ...message,
            qos: Math.min(qos, Math.max(...causes.map(one => one.qos))) as QoS,
            causes,
          });
        // A group's message of QoS 0 may go to the node that its member has just left.
        if (isOnline && copy.some(one => this.rightsOf(client).delivers(one, topic)))
          this.due[client].push({ payload, isOptional: qos === 0 && copy[0]!.isShared });
      }
    }
  }

  hangUp(client: ClientName): void {
    const session = this.sessions[client];
    if (!session.isOnline) return;
    session.isOnline = false;
    if (!session.will?.isDelayed) this.publishWill(client);
    if (!session.isPersistent) this.sessions[client] = new Session();
  }

  private publishWill(client: ClientName): void {
    const session = this.sessions[client];
    if (session.will !== undefined && this.rightsOf(client).mayPublish(session.will.topic))
      this.wills.push(session.will.payload);
    session.will = undefined;
  }

  /** Ends a client's session by a clean start, which makes a delayed will due. */
  end(client: ClientName): void {
    this.hangUp(client);
    if (this.admits(this.sessions[client].user)) this.publishWill(client);
    this.sessions[client] = new Session();
  }

  setRules({ subject, rules }: SetRules): void {
    this.rules.set(subject, rules);
    for (const client of CLIENTS.filter(one => this.isOnline(one))) {
      const session = this.sessions[client];
      this.keepOnly(client, () => true);
      session.subscriptions.push(...session.suspended.filter(one => this.grants(one)));
      session.suspended = session.suspended.filter(one => !this.grants(one));
    }
  }

  changeUser({ do: change, user }: ChangeUser): void {
    if (change === 'unban') return void this.banned.delete(user);
    if (change === 'set password') this.deleted.delete(user);
    else (change === 'ban' ? this.banned : this.deleted).add(user);
    for (const client of CLIENTS) {
      const session = this.sessions[client];
      if (!session.isOnline || session.user !== user) continue;
      if (change === 'ban') session.will = undefined;
      this.hangUp(client);
    }
  }
}
