import type { OutsideServer } from '../../../common/base/outside-server.js';
import {
  type Action,
  type Authorizer,
  type Identity,
  UnavailableError,
} from '../../../common/plugin/plugin.js';
import { covers } from '../../../common/topic/topic.js';

export interface RightsRequest {
  readonly identity: Identity;
  readonly action: Action;
  /** The topic of a PUBLISH, or the filter of a SUBSCRIBE. */
  readonly topic: string;
  readonly qos: number;
  readonly retain: boolean;
  /** The filter of the subscription, if the question is whether it may deliver the single topic `topic`. */
  readonly filter?: string;
  /** True if the action is a PUBLISH to any topic of the filter `topic`. */
  readonly isForAll?: boolean;
  /** True if `topic` has the prefix of a shared group or a queue. Only a rule that names a topic matches it. */
  readonly isGroup?: boolean;
}

export type Verdict = 'allow' | 'deny' | 'pass';

export interface NamedRights {
  /** The source's name in the log, such as `auth.rights[0] (http)`. */
  readonly name: string;
  readonly rights: RightsSource;
}

export interface RightsSource {
  /** The server that the source asks, if it has one. */
  readonly server?: OutsideServer | undefined;
  readonly version: number;
  /** True if `check` takes requests with `isForAll`. It must then deny those of which it would deny any topic. */
  readonly takesFilters?: boolean;
  /** Answers from the source's rules, or says that only `request` has the response. */
  check(request: RightsRequest): Verdict | 'ask';
  /** Throws or rejects with an {@link UnavailableError} if there is no response. */
  request?(request: RightsRequest): Verdict | Promise<Verdict>;
  /** Returns the monotonic time until which the last response that `request` gave at once is kept. */
  validUntilMs?(): number;
  /**
   * Stands in for `request` where a filter is checked that the source has not allowed. The default is `pass`.
   */
  readonly otherwise?: 'deny' | 'pass';
  /**
   * Returns whether the source may allow some topics of a filter that it does not allow whole. The default is
   * false.
   */
  allowsPart?(request: RightsRequest): boolean;
  /** Names the rule by which the source denies. */
  explain?(request: RightsRequest): string | undefined;
  changedFor?(identity: Identity, since: number): boolean;
}

/** The response of a source's `request` about a filter. */
interface FilterVerdict {
  readonly source: NamedRights;
  readonly filter: string;
  readonly verdict: Verdict;
  /** The source's version when it was asked. */
  readonly version: number;
}

/** The responses of `request` that the chain must remember for one connection. */
interface ClientVerdicts {
  /** The last answers by {@link verdictKey}. Subscriptions are checked against them again when rules change. */
  readonly filters: Map<string, FilterVerdict>;
  /** The last response that denied an action. */
  denial?: { readonly action: Action; readonly topic: string; readonly reason: string } | undefined;
}

/** A client whose rights are older than this many versions is always checked again. */
const VERSIONS_KEPT = 256;
/** A connection's filters are pruned when they exceed twice its subscriptions by this number. */
const SPARE_FILTERS = 64;

/**
 * Asks its sources in order. The first that allows or denies an action decides, and an action that no source
 * allows is denied.
 *
 * If a source has `request`, the chain has `decide`, which the broker calls before `maySubscribe` and beside
 * `mayPublish`. `mayPublish` leaves the rest to `decide` when it reaches such a source, and `maySubscribe`
 * uses the remembered answers. When rules change, a subscription may reach a source that was never asked
 * about it, and `confirm` then asks that source.
 */
export class RightsChain implements Authorizer {
  readonly takesWider: boolean;
  readonly decide?: NonNullable<Authorizer['decide']>;
  readonly confirm?: NonNullable<Authorizer['confirm']>;
  private readonly sources: readonly NamedRights[];
  private readonly responses = new WeakMap<object, ClientVerdicts>();
  /** The sources' versions at each recent version of the chain. */
  private readonly history = new Map<number, readonly number[]>();
  private latest: readonly number[];
  private changes = 0;
  private untilMs = 0;

  constructor(sources: readonly NamedRights[], takesWider: boolean) {
    this.sources = sources;
    this.takesWider = takesWider;
    this.latest = sources.map(({ rights }) => rights.version);
    this.history.set(0, this.latest);
    if (sources.every(({ rights }) => rights.request === undefined)) return;
    this.decide = (identity, action, topic, qos, retain = false) => {
      this.untilMs = Number.POSITIVE_INFINITY;
      return this.requestFrom(0, { identity, action, topic, qos, retain }, false);
    };
    this.confirm = (identity, topic, qos) =>
      this.requestFrom(0, { identity, action: 'subscribe', topic, qos, retain: false }, true);
  }

  decidedUntilMs(): number {
    return this.untilMs;
  }

  get version(): number {
    const { sources, latest, history } = this;
    for (let at = 0; at < sources.length; at++) {
      if (sources[at]!.rights.version === latest[at]) continue;
      this.latest = sources.map(({ rights }) => rights.version);
      history.set(++this.changes, this.latest);
      history.delete(this.changes - VERSIONS_KEPT);
      break;
    }
    return this.changes;
  }

  changedFor(identity: Identity, since: number): boolean {
    const before = this.history.get(since);
    if (before === undefined) return true;
    return this.sources.some(
      ({ rights }, at) =>
        rights.version !== before[at] && (rights.changedFor?.(identity, before[at]!) ?? true),
    );
  }

  mayPublish(identity: Identity, topic: string, qos: number, retain: boolean): boolean {
    const verdict = this.check({ identity, action: 'publish', topic, qos, retain })?.verdict;
    return verdict === 'allow' || verdict === 'ask';
  }

  mayPublishAll(identity: Identity, topic: string, qos: number, retain: boolean): boolean {
    for (const { rights } of this.sources) {
      if (rights.takesFilters !== true) return false;
      const verdict = rights.check({ identity, action: 'publish', topic, qos, retain, isForAll: true });
      if (verdict !== 'pass') return verdict === 'allow';
    }
    return false;
  }

  maySubscribe(identity: Identity, topic: string, qos: number): boolean {
    return this.check({ identity, action: 'subscribe', topic, qos, retain: false })?.verdict === 'allow';
  }

  mayReceive(identity: Identity, topic: string, filter: string, qos: number): boolean {
    return (
      this.check({ identity, action: 'subscribe', topic, qos, retain: false, filter })?.verdict === 'allow'
    );
  }

  /** A server or a plugin denies whatever it does not know, so only the sources that have rules are asked. */
  denialOfGroup(identity: Identity, topic: string, qos: number): string | undefined {
    const request = { identity, action: 'subscribe', topic, qos, retain: false, isGroup: true } as const;
    for (const source of this.sources) {
      const verdict = source.rights.explain === undefined ? 'pass' : source.rights.check(request);
      if (verdict !== 'pass') return verdict === 'deny' ? denialBy(source, request) : undefined;
    }
    return undefined;
  }

  explain(identity: Identity, topic: string, action: Action = 'subscribe', qos = 0, retain = false): string {
    const denial = this.responses.get(keyOf(identity))?.denial;
    if (denial?.action === action && denial.topic === topic) return denial.reason;
    const request = { identity, action, topic, qos, retain };
    const found = this.check(request);
    if (found === undefined) return this.nobodyAllows(request);
    return found.verdict === 'deny' ? denialBy(found.source, request) : 'a rule for its QoS denies it';
  }

  prune(identity: Identity, count: number, filters: () => Iterable<string>): void {
    const responses = this.responses.get(keyOf(identity))?.filters;
    if (responses === undefined || responses.size <= 2 * count * this.sources.length + SPARE_FILTERS) return;
    const kept = new Set(filters());
    for (const [key, { filter }] of responses) if (!kept.has(filter)) responses.delete(key);
  }

  /** Returns the first source that does not pass. It sends no request. */
  private check(request: RightsRequest): { source: NamedRights; verdict: Verdict | 'ask' } | undefined {
    for (const source of this.sources) {
      let verdict = source.rights.check(request);
      if (verdict === 'ask' && request.action === 'subscribe') verdict = this.recall(source, request);
      if (verdict !== 'pass') return { source, verdict };
    }
    return undefined;
  }

  /**
   * Returns a source's cached verdict on a filter. Without one, an allowed filter that covers this filter
   * counts.
   */
  private recall(source: NamedRights, request: RightsRequest): Verdict {
    const responses = this.responses.get(keyOf(request.identity))?.filters;
    const response = responses?.get(verdictKey(source, request));
    if (response !== undefined) return response.verdict;
    if (responses !== undefined && request.filter === undefined) {
      const levels = request.topic.split('/');
      for (const { source: requested, verdict, filter } of responses.values())
        if (requested === source && verdict === 'allow' && covers(filter.split('/'), levels)) return 'allow';
    }
    return source.rights.otherwise ?? 'pass';
  }

  /**
   * A subscription that a source's rules deny or pass is still put to that source and the later ones, because
   * the client may read a part of it. `isKnown` is true for a subscription that the client already has.
   */
  private requestFrom(start: number, request: RightsRequest, isKnown: boolean): boolean | Promise<boolean> {
    const isSubscription = request.action === 'subscribe';
    for (let at = start; at < this.sources.length; at++) {
      const source = this.sources[at]!;
      const checked = source.rights.check(request);
      if (checked === 'allow') return true;
      if (checked === 'deny' && !isSubscription) return this.deny(request, denialBy(source, request));
      if (isSubscription ? source.rights.request === undefined : checked === 'pass') continue;
      const proceed = (verdict: Verdict) => {
        if (verdict === 'deny') return this.onDenied(at, request, isKnown);
        return (verdict === 'allow' && checked === 'ask') || this.requestFrom(at + 1, request, isKnown);
      };
      const response = (isKnown && this.validVerdict(source, request)) || this.request(source, request);
      return typeof response === 'string' ? proceed(response) : response.then(proceed);
    }
    return isSubscription || this.deny(request, this.nobodyAllows(request));
  }

  private validVerdict(source: NamedRights, request: RightsRequest): Verdict | undefined {
    const { rights } = source;
    const response = this.responses.get(keyOf(request.identity))?.filters.get(verdictKey(source, request));
    if (response === undefined) return undefined;
    const isValid =
      response.version === rights.version ||
      rights.changedFor?.(request.identity, response.version) === false;
    return isValid ? response.verdict : undefined;
  }

  private request(source: NamedRights, request: RightsRequest): Verdict | Promise<Verdict> {
    const { version } = source.rights;
    const response = source.rights.request!(request);
    this.untilMs = Math.min(this.untilMs, source.rights.validUntilMs?.() ?? 0);
    if (typeof response === 'string') return this.remember(source, request, response, version);
    return response.then(
      verdict => this.remember(source, request, verdict, version),
      (error: unknown) => {
        if (error instanceof UnavailableError)
          this.deny(request, `${source.name} is unavailable: ${error.message}`);
        throw error;
      },
    );
  }

  private remember(source: NamedRights, request: RightsRequest, verdict: Verdict, version: number): Verdict {
    if (request.action !== 'subscribe') return verdict;
    const responses = this.verdictsOf(request.identity);
    if (responses.denial?.topic === request.topic) responses.denial = undefined;
    responses.filters.set(verdictKey(source, request), { source, filter: request.topic, verdict, version });
    return verdict;
  }

  /** An existing subscription outlasts a source's denial if an earlier source allows some of its topics. */
  private onDenied(at: number, request: RightsRequest, isKnown: boolean): boolean {
    this.deny(request, denialBy(this.sources[at]!, request));
    return isKnown && this.sources.slice(0, at).some(({ rights }) => rights.allowsPart?.(request));
  }

  private deny({ identity, action, topic }: RightsRequest, reason: string): false {
    this.verdictsOf(identity).denial = { action, topic, reason };
    return false;
  }

  private verdictsOf(identity: Identity): ClientVerdicts {
    let responses = this.responses.get(keyOf(identity));
    if (responses === undefined) this.responses.set(keyOf(identity), (responses = { filters: new Map() }));
    return responses;
  }

  private nobodyAllows({ action }: RightsRequest): string {
    const names = this.sources.map(({ name }) => name).join(' or ');
    return `nothing in ${names} allows the client to ${action} there`;
  }
}

/** Returns an object that stays the same for a connection, also when the client authenticates again. */
function keyOf(identity: Identity): object {
  return identity.grant?.peer ?? identity;
}

function verdictKey({ name }: NamedRights, { topic, filter = topic, qos }: RightsRequest): string {
  return `${name}\0${qos}${filter}`;
}

function denialBy({ name, rights }: NamedRights, request: RightsRequest): string {
  const rule = rights.explain?.(request);
  return rule === undefined ? `${name} denies it` : `the rule ${rule} of ${name} applies`;
}
