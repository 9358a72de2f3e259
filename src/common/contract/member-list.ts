/**
 * Names the members of an ordered group (`$oshare`) that one thread, node or range has. The list travels with the group's
 * route, so that every publishing thread knows all members (mqtt/message/ordered-members.ts).
 *
 * It is a text that repeats (one character for the MEMBER flags, client id, U+0000), so lists are joined and compared as
 * strings. An empty list means that the members are not named.
 */
export type MemberList = string;

/** Each change sends a whole list, so a thread, node or range with more members than this names none. */
export const LISTED_MEMBERS_MAX = 1000;

export const MEMBER = {
  /** A connected member has a persistent session. The other flags appear only in the list of its range. */
  PERSISTENT: 1,
  /** The member subscribes at QoS 1 or 2. */
  STORES: 2,
  /** The member's session queues QoS 0 copies while it is offline. */
  QUEUES_QOS0: 4,
  /** The member has been away for so long that its publishers go to the others. */
  SKIPPED: 8,
} as const;

const FLAGS_AT = 0x40;

/** Returns the list that has only this member. */
export function listMember(clientId: string, flags: number): MemberList {
  return `${String.fromCharCode(FLAGS_AT + flags)}${clientId}\0`;
}

export function readMembers(list: MemberList): { clientId: string; flags: number }[] {
  return list
    .split('\0')
    .slice(0, -1)
    .map(entry => ({ clientId: entry.slice(1), flags: entry.charCodeAt(0) - FLAGS_AT }));
}
