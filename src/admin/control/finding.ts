/** Defines the findings that make up the state of health, and the formatting helpers that they share. */
import { duration } from '../../common/base/duration.js';

/** A problem (`wrong`) or a fact worth knowing (`note`), described in plain words, with its remedy. */
export interface Finding {
  readonly severity: 'wrong' | 'note';
  readonly what: string;
  readonly remedy: string;
  /** The name of the alarm, if the finding is one. */
  readonly name?: string | undefined;
  /** The node that the finding concerns, and the time at which the problem began, if they are known. */
  readonly node?: string | undefined;
  readonly sinceMs?: number | undefined;
}

/** The most names that one sentence of a finding lists. */
export const NAMES_MAX = 8;

export function wrong(what: string, remedy: string): Finding {
  return { severity: 'wrong', what, remedy };
}

export function note(what: string, remedy: string): Finding {
  return { severity: 'note', what, remedy };
}

export function nameOf({ name, address }: { readonly name: string; readonly address: string }): string {
  return `${clean(name)} (${clean(address)})`;
}

export function list(words: readonly string[]): string {
  const more = words.length - NAMES_MAX;
  return more > 0 ? `${words.slice(0, NAMES_MAX).join(', ')} and ${more} more` : words.join(', ');
}

/** Replaces control characters, so that text from another machine cannot control the terminal. */
export function clean(text: string): string {
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, '?');
}

export function since(sinceMs: number, atMs: number): string {
  return ` for ${duration(atMs - sinceMs)}`;
}
