import { hashBytes, hashKeys, mix } from '../../../common/topic/hash.js';
import type { Publication } from './publication.js';

/** These hashes only tell a few messages apart, so their keys need not be secret. */
export const MESSAGE_KEYS = hashKeys(0);

export function hashOfPayload(publication: Publication): number {
  const { buffer, payloadStart, payloadEnd, retain } = publication;
  if (!retain) return hashBytes(MESSAGE_KEYS, buffer, payloadStart, payloadEnd);
  return (publication.payloadHash ??= hashBytes(MESSAGE_KEYS, buffer, payloadStart, payloadEnd));
}

/** Tells messages apart that differ only in their properties. */
export function hashOfContent(publication: Publication): number {
  const { properties, propertiesStart, propertiesEnd } = publication;
  return (
    hashOfPayload(publication) ^ mix(hashBytes(MESSAGE_KEYS, properties, propertiesStart, propertiesEnd))
  );
}
