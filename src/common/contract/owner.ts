import { shortDigestOf } from '../base/digest.js';

/**
 * A session belongs to the user who authenticated for it, and so does its client id while the session lasts.
 *
 * | session | is protected by | which knows |
 * | --- | --- | --- |
 * | connected, in a cluster | session-dict/session-dict.ts and registrar.ts | the owner of each claim |
 * | connected, on a standalone node | mqtt/session/standalone-ids.ts | the owner of each claim |
 * | stored | inbox/state/lifecycle.ts | the owner in the session's record |
 *
 * All three decide by {@link mayTake}, before anything happens to the session. mqtt/server/session-opener.ts joins their
 * answers. A stored session that is abandoned (shortages.ts) protects its id no longer: another verified user ends it.
 *
 * An owner is one short text, because each connection keeps one: `[!]USER[:LIST[:PLACE]]`.
 * - USER is {@link NOBODY}, {@link NAMED_AS_ID}, or a digest of the user's name, which may be a secret token.
 * - `!` marks a request that succeeds whoever has the session. It is never stored.
 * - LIST names the list of users that had the user at the login (mqtt/auth/owners.ts). Only stored sessions have it.
 * - PLACE is a second name of a password file, which it keeps if its path changes.
 */
export type Owner = string;

/** The owner of a session whose client has no verified user name. Any client may take such a session. */
export const NOBODY: Owner = '';
/** The user whose name equals the client id. This user may always take the session. */
export const NAMED_AS_ID: Owner = '=';

const OVERRIDES = '!';
const LIST_SEPARATOR = ':';

/**
 * The owner of a session without a verified user on a listener that admits its own machine's clients on purpose. A verified
 * user would lock those clients out, and so may not take it. Replicas below storage format 16 read it as {@link NOBODY}.
 */
export const LOCAL: Owner = `${NOBODY}${LIST_SEPARATOR}local`;

/** The owner of a request that takes any session, and leaves it to any other client. */
export const UNCHECKED: Owner = OVERRIDES + NOBODY;

/** Returns the owner for a verified user name. */
export function ownerOf(user: string, clientId: string): Owner {
  if (user === '') return NOBODY;
  return user === clientId ? NAMED_AS_ID : userDigestOf(user);
}

export function userDigestOf(user: string): string {
  return shortDigestOf('user', user);
}

/** Returns whether an owner is a user whose name has been verified. */
export function isVerified(owner: Owner): boolean {
  return userOf(owner) !== NOBODY;
}

/** Returns whether the owner of a stored session is `user`, which names no list. */
export function isOwnedBy(stored: Owner, user: Owner): boolean {
  return stored === user || userOf(stored) === user;
}

/** Returns whether a request of `newcomer` may take over, resume or discard a session of `holder`. */
export function mayTake(newcomer: Owner, holder: Owner): boolean {
  if (newcomer === holder || newcomer.startsWith(OVERRIDES)) return true;
  const [user, holdingUser] = [userOf(newcomer), userOf(holder)];
  return (holdingUser === NOBODY && holder !== LOCAL) || user === NAMED_AS_ID || user === holdingUser;
}

/** Returns which of two connections with one client id stays. The younger one does, unless it may not take the id. */
export function prevails(one: Owner, other: Owner, isYounger: boolean): boolean {
  return isYounger ? mayTake(one, other) : !mayTake(other, one);
}

export function overriding(owner: Owner): Owner {
  return OVERRIDES + withoutOverride(owner);
}

export function withoutOverride(owner: Owner): Owner {
  return owner.startsWith(OVERRIDES) ? owner.slice(OVERRIDES.length) : owner;
}

export function withList(owner: Owner, ...names: string[]): Owner {
  return [owner, ...names].join(LIST_SEPARATOR);
}

export function userOf(owner: Owner): string {
  const end = owner.indexOf(LIST_SEPARATOR);
  return withoutOverride(end < 0 ? owner : owner.slice(0, end));
}

/** Returns LIST and PLACE, as far as the owner has them. */
export function listNamesOf(owner: Owner): string[] {
  return owner.split(LIST_SEPARATOR).slice(1);
}
