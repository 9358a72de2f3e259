/**
 * The model: an MQTT server that handles one packet at a time, as pure functions of a session's state. It knows nothing of
 * threads, nodes or races, and shares no code with the broker.
 */
import type { QoS } from 'mqtt-packet';

/** The behaviour of a server where the standard leaves a choice, or where the server is known to depart from it. */
export interface Profile {
  /** A session gets one copy of a message however many of its filters match, unless they have subscription identifiers. */
  readonly mergesOverlaps: boolean;
  /** A SUBSCRIBE to an existing filter leaves No Local and Retain As Published unchanged, against [MQTT-3.8.4-3]. */
  readonly keepsOptions?: boolean;
  /** A shared subscription gets retained messages, against section 4.8.2. */
  readonly sendsRetainedToGroups?: boolean;
  /** A persistent session's will may be dropped if it has not been published when the next connection comes. */
  readonly dropsWillOnTakeover?: boolean;
  /** A new message may overtake those that wait because of Receive Maximum, against [MQTT-4.6.0-5]. Clients then set none. */
  readonly overtakesQueue?: boolean;
  /** A shared group's QoS 1 messages go to another member if the chosen one leaves, as section 4.8.2 recommends. */
  readonly returnsToGroups?: boolean;
  /**
   * A persistent session also queues copies at QoS 0 while its client is away, except those of shared groups.
   */
  readonly queuesQos0?: boolean;
  /** A status is sent again if the server has delivered an older one too late (docs/guarantees.md). */
  readonly repeatsStatuses?: boolean;
}

export const SHOALMQ: Profile = { mergesOverlaps: true, returnsToGroups: true, repeatsStatuses: true };

export interface Subscription {
  readonly filter: string;
  readonly group: string | undefined;
  readonly qos: QoS;
  readonly noLocal: boolean;
  readonly retainAsPublished: boolean;
  readonly id: number | undefined;
}

export interface Session {
  readonly isOnline: boolean;
  /** True if the session outlives its connection. */
  readonly isPersistent: boolean;
  /** The subscriptions by `keyOf`. */
  readonly subscriptions: ReadonlyMap<string, Subscription>;
}

export type Request =
  | { readonly kind: 'open'; readonly cleanStart: boolean; readonly isPersistent: boolean }
  | { readonly kind: 'close' }
  | { readonly kind: 'subscribe'; readonly subscription: Subscription; readonly retainHandling: number }
  | { readonly kind: 'unsubscribe'; readonly key: string };

export interface Message {
  readonly client: string;
  readonly topic: string;
  readonly qos: QoS;
  readonly retain: boolean;
}

/** One PUBLISH packet that a client is due. */
export interface Copy {
  readonly qos: QoS;
  readonly retain: boolean;
  readonly ids: readonly number[];
}

export const NO_SESSION: Session = { isOnline: false, isPersistent: false, subscriptions: new Map() };

export function keyOf({ filter, group }: { filter: string; group?: string | undefined }): string {
  return group === undefined ? filter : `$share/${group}/${filter}`;
}

export function matches(filter: string, topic: string): boolean {
  const [wanted, levels] = [filter.split('/'), topic.split('/')];
  if (wanted.at(-1) === '#') levels.splice(wanted.length - 1, levels.length, '#');
  return (
    wanted.length === levels.length && wanted.every((level, at) => level === '+' || level === levels[at])
  );
}

export function apply(session: Session, request: Request, profile: Profile): Session {
  const subscriptions = new Map(session.subscriptions);
  switch (request.kind) {
    case 'open':
      if (request.cleanStart) subscriptions.clear();
      return { isOnline: true, isPersistent: request.isPersistent, subscriptions };
    case 'close':
      return session.isPersistent ? { ...session, isOnline: false } : NO_SESSION;
    case 'subscribe': {
      const { subscription } = request;
      const key = keyOf(subscription);
      const { noLocal, retainAsPublished } = (profile.keepsOptions && subscriptions.get(key)) || subscription;
      subscriptions.set(key, { ...subscription, noLocal, retainAsPublished });
      return { ...session, subscriptions };
    }
    case 'unsubscribe':
      subscriptions.delete(request.key);
      return { ...session, subscriptions };
  }
}

/** Returns Session Present for an `open`, and the reason code for a SUBSCRIBE or UNSUBSCRIBE. */
export function answer(session: Session, request: Request): number | undefined {
  switch (request.kind) {
    case 'open':
      return Number(!request.cleanStart && session.isPersistent);
    case 'close':
      return undefined;
    case 'subscribe':
      return request.subscription.qos;
    case 'unsubscribe':
      return session.subscriptions.has(request.key) ? 0 : 0x11;
  }
}

/** Returns whether the request discards the session, with all messages that wait in it. */
export function endsSession(session: Session, request: Request): boolean {
  return request.kind === 'open' ? request.cleanStart : request.kind === 'close' && !session.isPersistent;
}

/** Returns the subscription for which the request makes the server send retained messages, if any [MQTT-3.3.1-9..11]. */
export function wantsRetained(
  session: Session,
  request: Request,
  profile: Profile,
): Subscription | undefined {
  if (request.kind !== 'subscribe') return undefined;
  const { subscription, retainHandling } = request;
  const isNew = !session.subscriptions.has(keyOf(subscription));
  const isWanted = retainHandling === 0 || (retainHandling === 1 && isNew);
  return isWanted && (subscription.group === undefined || profile.sendsRetainedToGroups)
    ? subscription
    : undefined;
}

export function retainedCopy(subscription: Subscription, message: Message): Copy {
  return { ...liveCopy([subscription], message), retain: true };
}

/** Returns the one copy that stands for all of `subscriptions`, with the retain flag that the first of them asks for. */
export function liveCopy(subscriptions: readonly Subscription[], message: Message): Copy {
  return {
    qos: Math.min(message.qos, Math.max(...subscriptions.map(({ qos }) => qos))) as QoS,
    retain: message.retain && subscriptions[0]!.retainAsPublished,
    ids: subscriptions.flatMap(({ id }) => id ?? []).sort((a, b) => a - b),
  };
}

/** Returns the subscriptions of `client` that a message matches, shared or not. */
export function matching(session: Session, client: string, message: Message): Subscription[] {
  return [...session.subscriptions.values()].filter(
    ({ filter, noLocal }) => matches(filter, message.topic) && !(noLocal && message.client === client),
  );
}

/**
 * Returns each list of copies that a server may send for a session's matching subscriptions. It may send a copy for each, or
 * merge any of them [MQTT-3.3.4-2..5], unless it `mustMerge` all. The standard does not say which Retain As Published a merged copy follows.
 */
export function liveOutcomes(
  subscriptions: readonly Subscription[],
  message: Message,
  mustMerge: boolean,
): Copy[][] {
  if (subscriptions.length === 0) return [[]];
  return (mustMerge ? [[subscriptions]] : partitions(subscriptions)).flatMap(parts =>
    product(
      parts.map(part => {
        const copy = liveCopy(part, message);
        const flags = new Set(part.map(subscription => liveCopy([subscription], message).retain));
        return [...flags].map(retain => ({ ...copy, retain }));
      }),
    ),
  );
}

function partitions<T>([first, ...rest]: readonly T[]): (readonly T[])[][] {
  if (first === undefined) return [[]];
  return partitions(rest).flatMap(parts => [
    [[first], ...parts],
    ...parts.map((part, at) => parts.with(at, [first, ...part])),
  ]);
}

/** Returns all ways to take one item from each list. */
export function product<T>(lists: readonly (readonly T[])[]): T[][] {
  return lists.reduce<T[][]>((ways, list) => ways.flatMap(way => list.map(item => [...way, item])), [[]]);
}
