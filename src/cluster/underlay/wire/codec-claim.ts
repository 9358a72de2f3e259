import { Packet as PacketTable } from '../../../common/schema/gen/packet.js';
import { MALFORMED, type MessageBuilder } from '../../../common/schema/schema.js';
import { KEY_SPACES_MAX } from '../admission/data-identity.js';
import type { Claim, KeySpace } from '../message.js';
import { checkedInteger } from './codec-parts.js';

/** Writes the written or the empty key spaces of a claim as pairs. Returns their offset, or 0 if there are none. */
export function addKeySpaces(builder: MessageBuilder, claim: Claim | undefined, isWritten: boolean): number {
  if (claim === undefined) return 0;
  const pairs: number[] = [];
  for (const keySpace of claim.keySpaces)
    if (keySpace.isWritten === isWritten) pairs.push(keySpace.name, keySpace.keySpaceId);
  return pairs.length === 0 ? 0 : PacketTable.createWrittenVector(builder, pairs);
}

/** Reads a packet's claim. Returns undefined if the sender claims nothing. Throws {@link MALFORMED}. */
export function readClaim(table: PacketTable): Claim | undefined {
  const store = checkedInteger(table.store());
  const hasYielded = table.hasYielded();
  const written = table.writtenLength();
  const empty = table.emptyLength();
  if (store === 0 && written + empty === 0 && !hasYielded) return undefined;
  if (written % 2 !== 0 || empty % 2 !== 0 || written + empty > 2 * KEY_SPACES_MAX) throw MALFORMED;
  const keySpaces: KeySpace[] = [];
  for (let at = 0; at < written; at += 2)
    keySpaces.push(keySpaceOf(table.written(at)!, table.written(at + 1)!, true));
  for (let at = 0; at < empty; at += 2)
    keySpaces.push(keySpaceOf(table.empty(at)!, table.empty(at + 1)!, false));
  return { store, keySpaces, hasYielded };
}

function keySpaceOf(name: number, keySpaceId: number, isWritten: boolean): KeySpace {
  return { name: checkedInteger(name), keySpaceId: checkedInteger(keySpaceId), isWritten };
}
