import type { Authorizer, Identity } from '../../../common/plugin/plugin.js';

/** Returns whether a subscription that is not allowed as a whole may deliver one of its topics. */
export function mayReceive(
  authorizer: Authorizer,
  identity: Identity,
  topic: string,
  filter: string,
  qos: number,
): boolean {
  return (
    authorizer.mayReceive?.(identity, topic, filter, qos) ?? authorizer.maySubscribe(identity, topic, qos)
  );
}

/**
 * Says why a client may not read a topic, in words that follow "because". Without a subscription that was denied, it
 * returns undefined if the client may.
 */
export function denialOf(
  authorizer: Authorizer,
  identity: Identity,
  topic: string,
  denied?: { readonly filter: string; readonly qos: number },
): string | undefined {
  const qos = denied?.qos ?? 0;
  const filter = authorizer.maySubscribe(identity, topic, qos) ? denied?.filter : topic;
  return filter && (authorizer.explain?.(identity, filter, 'subscribe', qos) ?? 'the authorizer denies it');
}
