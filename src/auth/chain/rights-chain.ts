import { type Action, type Authorizer, type Identity, UnavailableError } from '../../plugin/plugin.js';
import { covers } from '../acl.js';

export interface Question {
  readonly identity: Identity;
  readonly action: Action;
  /** The topic of a PUBLISH, or the filter of a SUBSCRIBE. */
  readonly topic: string;
  readonly qos: number;
  readonly retain: boolean;
  /** The filter of the subscription, if the question is whether it may deliver the single topic `topic`. */
  readonly filter?: string;
}

export type Verdict = 'allow' | 'deny' | 'pass';

export interface RightsLink {
  /** The link's name in the log, such as `auth.rights[0] (http)`. */
  readonly name: string;
  readonly source: RightsSource;
}

export interface RightsSource {
  readonly version: number;
  /** Answers from the link's rules, or says that only `ask` has the answer. */
  check(question: Question): Verdict | 'ask';
  /** Throws or rejects with an {@link UnavailableError} if there is no answer. */
  ask?(question: Question): Verdict | Promise<Verdict>;
  /** Returns the monotonic time until which the last answer that `ask` gave at once is kept. */
  answeredUntilMs?(): number;
  /** Stands in for `ask` where a filter is checked that the link has not allowed. The default is `pass`. */
  readonly otherwise?: 'deny' | 'pass';
  /** Returns whether the link may allow some topics of a filter that it does not allow whole. The default is false. */
  allowsPart?(question: Question): boolean;
  /** Names the rule by which the link denies. */
  explain?(question: Question): string | undefined;
  changedFor?(identity: Identity, since: number): boolean;
}

/** The answer of a link's `ask` about a filter. */
interface FilterAnswer {
  readonly link: RightsLink;
  readonly filter: string;
  readonly verdict: Verdict;
  /** The link's version when it was asked. */
  readonly version: number;
}

/** The answers of `ask` that the chain must remember for one connection. */
interface Answers {
  /** The last answers by {@link answerKey}. Subscriptions are checked against them again when rules change. */
  readonly filters: Map<string, FilterAnswer>;
  /** The last answer that denied an action. */
  denial?: { readonly action: Action; readonly topic: string; readonly why: string } | undefined;
}

/** A client whose rights are older than this many versions is always checked again. */
const VERSIONS_KEPT = 256;
/** A connection's filters are pruned when they exceed twice its subscriptions by this number. */
const SPARE_FILTERS = 64;

/**
 * Asks its links in order. The first that allows or denies an action decides, and an action that no link allows is
 * denied.
 *
 * If a link has `ask`, the chain has `decide`, which the broker calls before `maySubscribe` and beside `mayPublish`.
 * `mayPublish` leaves the rest to `decide` when it reaches such a link, and `maySubscribe` uses the remembered answers.
 * When rules change, a subscription may reach a link that was never asked about it, and `confirm` then asks that link.
 */
export class RightsChain implements Authorizer {
  readonly takesWider: boolean;
  readonly decide?: NonNullable<Authorizer['decide']>;
  readonly confirm?: NonNullable<Authorizer['confirm']>;
  private readonly links: readonly RightsLink[];
  private readonly answers = new WeakMap<object, Answers>();
  /** The links' versions at each recent version of the chain. */
  private readonly history = new Map<number, readonly number[]>();
  private latest: readonly number[];
  private changes = 0;
  private untilMs = 0;

  constructor(links: readonly RightsLink[], takesWider: boolean) {
    this.links = links;
    this.takesWider = takesWider;
    this.latest = links.map(({ source }) => source.version);
    this.history.set(0, this.latest);
    if (links.every(({ source }) => source.ask === undefined)) return;
    this.decide = (identity, action, topic, qos, retain = false) => {
      this.untilMs = Number.POSITIVE_INFINITY;
      return this.askFrom(0, { identity, action, topic, qos, retain }, false);
    };
    this.confirm = (identity, topic, qos) =>
      this.askFrom(0, { identity, action: 'subscribe', topic, qos, retain: false }, true);
  }

  decidedUntilMs(): number {
    return this.untilMs;
  }

  get version(): number {
    const { links, latest, history } = this;
    for (let at = 0; at < links.length; at++) {
      if (links[at]!.source.version === latest[at]) continue;
      this.latest = links.map(({ source }) => source.version);
      history.set(++this.changes, this.latest);
      history.delete(this.changes - VERSIONS_KEPT);
      break;
    }
    return this.changes;
  }

  changedFor(identity: Identity, since: number): boolean {
    const before = this.history.get(since);
    if (before === undefined) return true;
    return this.links.some(
      ({ source }, at) =>
        source.version !== before[at] && (source.changedFor?.(identity, before[at]!) ?? true),
    );
  }

  mayPublish(identity: Identity, topic: string, qos: number, retain: boolean): boolean {
    const verdict = this.check({ identity, action: 'publish', topic, qos, retain })?.verdict;
    return verdict === 'allow' || verdict === 'ask';
  }

  maySubscribe(identity: Identity, topic: string, qos: number): boolean {
    return this.check({ identity, action: 'subscribe', topic, qos, retain: false })?.verdict === 'allow';
  }

  mayReceive(identity: Identity, topic: string, filter: string, qos: number): boolean {
    return (
      this.check({ identity, action: 'subscribe', topic, qos, retain: false, filter })?.verdict === 'allow'
    );
  }

  explain(identity: Identity, topic: string, action: Action = 'subscribe', qos = 0, retain = false): string {
    const denial = this.answers.get(keyOf(identity))?.denial;
    if (denial?.action === action && denial.topic === topic) return denial.why;
    const question = { identity, action, topic, qos, retain };
    const found = this.check(question);
    if (found === undefined) return this.nobodyAllows(question);
    return found.verdict === 'deny' ? denialBy(found.link, question) : 'a rule for its QoS denies it';
  }

  prune(identity: Identity, count: number, filters: () => Iterable<string>): void {
    const answers = this.answers.get(keyOf(identity))?.filters;
    if (answers === undefined || answers.size <= 2 * count * this.links.length + SPARE_FILTERS) return;
    const kept = new Set(filters());
    for (const [key, { filter }] of answers) if (!kept.has(filter)) answers.delete(key);
  }

  /** Returns the first link that does not pass, without asking anybody. */
  private check(question: Question): { link: RightsLink; verdict: Verdict | 'ask' } | undefined {
    for (const link of this.links) {
      let verdict = link.source.check(question);
      if (verdict === 'ask' && question.action === 'subscribe') verdict = this.recall(link, question);
      if (verdict !== 'pass') return { link, verdict };
    }
    return undefined;
  }

  /** Returns what a link has said about a filter. Without such an answer, an allowed filter that covers it will do. */
  private recall(link: RightsLink, question: Question): Verdict {
    const answers = this.answers.get(keyOf(question.identity))?.filters;
    const answer = answers?.get(answerKey(link, question));
    if (answer !== undefined) return answer.verdict;
    if (answers !== undefined && question.filter === undefined) {
      const levels = question.topic.split('/');
      for (const { link: asked, verdict, filter } of answers.values())
        if (asked === link && verdict === 'allow' && covers(filter.split('/'), levels)) return 'allow';
    }
    return link.source.otherwise ?? 'pass';
  }

  /**
   * A subscription that a link's rules deny or pass is still put to that link and the later ones, because the client
   * may read a part of it. `isKnown` is true for a subscription that the client already has.
   */
  private askFrom(start: number, question: Question, isKnown: boolean): boolean | Promise<boolean> {
    const isSubscription = question.action === 'subscribe';
    for (let at = start; at < this.links.length; at++) {
      const link = this.links[at]!;
      const checked = link.source.check(question);
      if (checked === 'allow') return true;
      if (checked === 'deny' && !isSubscription) return this.deny(question, denialBy(link, question));
      if (isSubscription ? link.source.ask === undefined : checked === 'pass') continue;
      const proceed = (verdict: Verdict) => {
        if (verdict === 'deny') return this.onDenied(at, question, isKnown);
        return (verdict === 'allow' && checked === 'ask') || this.askFrom(at + 1, question, isKnown);
      };
      const answer = (isKnown && this.validAnswer(link, question)) || this.ask(link, question);
      return typeof answer === 'string' ? proceed(answer) : answer.then(proceed);
    }
    return isSubscription || this.deny(question, this.nobodyAllows(question));
  }

  private validAnswer(link: RightsLink, question: Question): Verdict | undefined {
    const { source } = link;
    const answer = this.answers.get(keyOf(question.identity))?.filters.get(answerKey(link, question));
    if (answer === undefined) return undefined;
    const isValid =
      answer.version === source.version || source.changedFor?.(question.identity, answer.version) === false;
    return isValid ? answer.verdict : undefined;
  }

  private ask(link: RightsLink, question: Question): Verdict | Promise<Verdict> {
    const { version } = link.source;
    const answer = link.source.ask!(question);
    this.untilMs = Math.min(this.untilMs, link.source.answeredUntilMs?.() ?? 0);
    if (typeof answer === 'string') return this.remember(link, question, answer, version);
    return answer.then(
      verdict => this.remember(link, question, verdict, version),
      (error: unknown) => {
        if (error instanceof UnavailableError)
          this.deny(question, `${link.name} is unavailable: ${error.message}`);
        throw error;
      },
    );
  }

  private remember(link: RightsLink, question: Question, verdict: Verdict, version: number): Verdict {
    if (question.action !== 'subscribe') return verdict;
    const answers = this.answersOf(question.identity);
    if (answers.denial?.topic === question.topic) answers.denial = undefined;
    answers.filters.set(answerKey(link, question), { link, filter: question.topic, verdict, version });
    return verdict;
  }

  /** An existing subscription outlasts a link's denial if an earlier link allows some of its topics. */
  private onDenied(at: number, question: Question, isKnown: boolean): boolean {
    this.deny(question, denialBy(this.links[at]!, question));
    return isKnown && this.links.slice(0, at).some(({ source }) => source.allowsPart?.(question));
  }

  private deny({ identity, action, topic }: Question, why: string): false {
    this.answersOf(identity).denial = { action, topic, why };
    return false;
  }

  private answersOf(identity: Identity): Answers {
    let answers = this.answers.get(keyOf(identity));
    if (answers === undefined) this.answers.set(keyOf(identity), (answers = { filters: new Map() }));
    return answers;
  }

  private nobodyAllows({ action }: Question): string {
    const names = this.links.map(({ name }) => name).join(', ');
    return `none of these has allowed the client to ${action} there: ${names}`;
  }
}

/** Returns an object that stays the same for a connection, also when the client authenticates again. */
function keyOf(identity: Identity): object {
  return identity.grant?.peer ?? identity;
}

function answerKey({ name }: RightsLink, { topic, filter = topic, qos }: Question): string {
  return `${name}\0${qos}${filter}`;
}

function denialBy({ name, source }: RightsLink, question: Question): string {
  const rule = source.explain?.(question);
  return rule === undefined ? `${name} denies it` : `the rule ${rule} of ${name} applies`;
}
