import saslprep from '@mongodb-js/saslprep';

/**
 * Normalizes a name or password with SASLprep (RFC 4013), so that it gives the same bytes on every keyboard and system.
 * Text that the profile forbids is normalized with NFKC instead; clients send such text unchanged or not at all.
 */
export function prepared(text: string): string {
  try {
    return saslprep(text, { allowUnassigned: true });
  } catch {
    return text.normalize('NFKC');
  }
}
