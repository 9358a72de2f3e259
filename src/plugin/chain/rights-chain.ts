import { covers } from '../acl.js';
import { type Action, type Authorizer, type Identity, UnavailableError } from '../plugin.js';

export interface Question {
  readonly identity: Identity;
  readonly action: Action;
  /** The topic of a PUBLISH, or the filter of a SUBSCRIBE. */
  readonly topic: string;
  readonly qos: number;
  readonly retain: boolean;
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
  /** Names the rule by which the link denies. */
  explain?(question: Question): string | undefined;
  changedFor?(identity: Identity, since: number): boolean;
}

/** The answers of `ask` that the chain must remember for one connection. */
interface Answers {
  /**
   * The link that has allowed each filter when it was last asked for, or null if none has. Subscriptions are checked
   * against this again when rules change.
   */
  readonly filters: Map<string, RightsLink | null>;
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
 */
export class RightsChain implements Authorizer {
  readonly takesWider: boolean;
  readonly decide?: NonNullable<Authorizer['decide']>;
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
    if (links.some(({ source }) => source.ask !== undefined))
      this.decide = (identity, action, topic, qos, retain = false) => {
        this.untilMs = Number.POSITIVE_INFINITY;
        return this.askFrom(0, { identity, action, topic, qos, retain });
      };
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

  explain(identity: Identity, topic: string, action: Action = 'subscribe', qos = 0, retain = false): string {
    const denial = this.answers.get(keyOf(identity))?.denial;
    if (denial?.action === action && denial.topic === topic) return denial.why;
    const question = { identity, action, topic, qos, retain };
    const found = this.check(question);
    if (found === undefined) return this.nobodyAllows(question);
    return found.verdict === 'deny' ? denialBy(found.link, question) : 'a rule for its QoS denies it';
  }

  prune(identity: Identity, count: number, filters: () => Iterable<string>): void {
    const allowed = this.answers.get(keyOf(identity))?.filters;
    if (allowed === undefined || allowed.size <= 2 * count + SPARE_FILTERS) return;
    const kept = new Set(filters());
    for (const filter of allowed.keys()) if (!kept.has(filter)) allowed.delete(filter);
  }

  /** Returns the first link that does not pass, without asking anybody. */
  private check(question: Question): { link: RightsLink; verdict: Verdict | 'ask' } | undefined {
    for (const link of this.links) {
      let verdict = link.source.check(question);
      if (verdict === 'ask' && question.action === 'subscribe')
        verdict = this.hasAllowed(link, question) ? 'allow' : (link.source.otherwise ?? 'pass');
      if (verdict !== 'pass') return { link, verdict };
    }
    return undefined;
  }

  private hasAllowed(link: RightsLink, { identity, topic }: Question): boolean {
    const allowed = this.answers.get(keyOf(identity))?.filters;
    if (allowed === undefined) return false;
    if (allowed.has(topic)) return allowed.get(topic) === link;
    const levels = topic.split('/');
    for (const [filter, by] of allowed) if (by === link && covers(filter.split('/'), levels)) return true;
    return false;
  }

  /** A subscription that the rules deny goes on to the later links, because `maySubscribe` may grant a part of it. */
  private askFrom(start: number, question: Question): boolean | Promise<boolean> {
    const isSubscription = question.action === 'subscribe';
    for (let at = start; at < this.links.length; at++) {
      const link = this.links[at]!;
      const verdict = link.source.check(question);
      if (verdict === 'pass') continue;
      if (verdict === 'allow') return true;
      if (verdict === 'deny' && isSubscription) continue;
      if (verdict === 'deny') return this.deny(question, denialBy(link, question));
      const answer = link.source.ask!(question);
      this.untilMs = Math.min(this.untilMs, link.source.answeredUntilMs?.() ?? 0);
      if (typeof answer === 'string') return this.onAnswer(at, question, answer);
      return answer.then(
        settled => this.onAnswer(at, question, settled),
        (error: unknown) => {
          if (error instanceof UnavailableError)
            this.deny(question, `${link.name} is unavailable: ${error.message}`);
          throw error;
        },
      );
    }
    return isSubscription || this.deny(question, this.nobodyAllows(question));
  }

  private onAnswer(at: number, question: Question, verdict: Verdict): boolean | Promise<boolean> {
    const link = this.links[at]!;
    if (question.action === 'subscribe') {
      const answers = this.answersOf(question.identity);
      if (answers.denial?.topic === question.topic) answers.denial = undefined;
      answers.filters.set(question.topic, verdict === 'allow' ? link : null);
    }
    if (verdict === 'deny') return this.deny(question, denialBy(link, question));
    return verdict === 'allow' || this.askFrom(at + 1, question);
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

function denialBy({ name, source }: RightsLink, question: Question): string {
  const rule = source.explain?.(question);
  return rule === undefined ? `${name} denies it` : `the rule ${rule} of ${name} applies`;
}
