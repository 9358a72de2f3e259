import type { Problem } from './alarm-kinds.js';

/** Decides on the alarm `certificate`, which covers everything in a TLS setup that expires. */

export interface CertificateReading {
  /** The configuration key that names the file. */
  readonly key: string;
  readonly file: string;
  /** `own` is the node's certificate, `authority` is a root or an intermediate one, and `list` is a revocation list. */
  readonly part: 'own' | 'authority' | 'list';
  /** The subject of a certificate. */
  readonly name: string;
  readonly validFromMs: number;
  readonly validToMs: number;
}

const DAY_MS = 86_400_000;
const LEFT_MS_MIN = 14 * DAY_MS;
/** A short-lived certificate or list is normally renewed before this share of its lifetime is left. */
const LEFT_SHARE_MIN = 0.2;

const REMEDIES = {
  own: 'Replace the certificate and its key. The node reads the new files without a restart.',
  authority: "Put the authority's renewed certificate into the file, or remove one that is no longer needed.",
  list: 'Put a new list into the file, because an expired one refuses all clients of its authority. The node reads it without a restart.',
} as const;

/** Names the entry that expires first. */
export function certificateProblem(
  readings: readonly CertificateReading[],
  nowMs: number,
): Problem | undefined {
  const [first, ...others] = readings
    .filter(
      ({ validFromMs, validToMs }) =>
        validToMs - nowMs < Math.min(LEFT_MS_MIN, (validToMs - validFromMs) * LEFT_SHARE_MIN),
    )
    .sort((one, other) => one.validToMs - other.validToMs);
  if (first === undefined) return undefined;
  const { key, file, part, name, validToMs } = first;
  const days = Math.floor((validToMs - nowMs) / DAY_MS);
  const when = days < 0 ? 'has expired' : days < 2 ? 'expires within two days' : `expires in ${days} days`;
  const subject = {
    own: 'The certificate',
    authority: `The certificate of the authority ${JSON.stringify(name)} in`,
    list: 'A revocation list in',
  }[part];
  const keys = [...new Set(others.map(other => other.key))].join(', ');
  const more = keys === '' ? '' : ` More needs renewal in ${keys}.`;
  return { what: `${subject} ${file} (${key}) ${when}.${more}`, remedy: REMEDIES[part] };
}
