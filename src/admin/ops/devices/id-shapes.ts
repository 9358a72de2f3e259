/** Judges by their text which client ids may have been drawn at random. Such an id is a constant *stem* and a random *tail*. */

const UUID = /[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}$/i;
const UUID_LENGTH = 36;
const PARTIAL_UUID = /[\da-f]{8}-[\da-f-]*$/i;
const HEXADECIMAL = /^[\da-f-]+$/i;
/** The few names that consist of hexadecimal digits, such as `cafe` and `bed2`. */
const HEXADECIMAL_WORD = /^[bcdf][ae]{1,2}[bcdf](?:e|\d{0,2})$/i;
const WORDS = /^[A-Z]?[a-z]+(?:[A-Z][a-z]+)?\d{0,2}$/;

/** A shorter tail is more likely the number of a room or a device. */
const TAIL_LENGTH_MIN = 4;
/** From this length on, a tail that is one character longer or shorter than the others is as random as they are. */
const LONG_TAIL_LENGTH = 8;
/** A word that is attached to a hexadecimal tail, as in `lamp8f3a`, has at least this many characters. */
const WORD_LENGTH_MIN = 3;
/** A random number hardly ever has more leading zeros. */
const LACKING_DIGITS_MAX = 4;
const HEXADECIMAL_SHARE = 3 / 4;
const VOWEL_SHARE = 1 / 5;
/** Serial numbers mostly differ from the next one by this much at most. */
const SERIAL_STEP_MAX = 2;

const MAC_ADDRESS = /^[\da-f]{12}$/i;
/** The lowest bit of a device's first byte is zero. Some firmware prints the bytes in reverse order. */
const UNICAST = [/^.[02468ace]/i, /[02468ace]$/i];

/** A `short` tail may be a random number without its leading zeros. A `name` has the right shape, but may have been chosen by a person. */
export type Likeness = 'alike' | 'short' | 'name' | 'different';

function isAlphanumeric(code: number): boolean {
  const letter = code | 0x20;
  return (code >= 0x30 && code <= 0x39) || (letter >= 0x61 && letter <= 0x7a);
}

function withoutHexadecimalEnd(text: string): string {
  let end = text.length;
  while (end > 0 && /[\da-f]/i.test(text[end - 1]!)) end--;
  return text.slice(0, end);
}

/** Returns a client id or a key without its last word. A UUID counts as one word. */
export function stemOf(id: string): string {
  if (id[id.length - 13] === '-' && UUID.test(id.slice(-UUID_LENGTH))) return id.slice(0, -UUID_LENGTH);
  let end = id.length;
  while (end > 0 && isAlphanumeric(id.charCodeAt(end - 1))) end--;
  return id.slice(0, end);
}

/** Returns the constant word with which a tail may begin, such as `lamp` in `lamp8f3a`, or else an empty text. */
export function wordOf(tail: string): string {
  const word = HEXADECIMAL.test(tail) ? '' : withoutHexadecimalEnd(tail);
  return word.length >= WORD_LENGTH_MIN ? word : '';
}

/** Shortens the prefix of a search, so that it covers all ids of each device that it finds. */
export function widened(prefix: string): string {
  const uuidLength = PARTIAL_UUID.exec(prefix.slice(-UUID_LENGTH))?.[0].length ?? 0;
  return stemOf(prefix.slice(0, prefix.length - uuidLength)) || withoutHexadecimalEnd(prefix);
}

function readsLikeName(tail: string): boolean {
  if (HEXADECIMAL.test(tail)) return tail.length <= TAIL_LENGTH_MIN + 1 && HEXADECIMAL_WORD.test(tail);
  return WORDS.test(tail) && tail.replace(/[^aeiouy]/gi, '').length >= tail.length * VOWEL_SHARE;
}

function areSerialNumbers(tails: readonly string[]): boolean {
  const numbers = tails.map(tail => Number.parseInt(tail.slice(-8), 36)).sort((one, other) => one - other);
  const close = numbers.filter((number, at) => at > 0 && number - numbers[at - 1]! <= SERIAL_STEP_MAX);
  return close.length >= numbers.length / 2;
}

function areMacAddresses(tails: readonly string[]): boolean {
  return UNICAST.some(unicast => tails.every(tail => MAC_ADDRESS.test(tail) && unicast.test(tail)));
}

export function mayBeRandom(tail: string): boolean {
  return tail.length >= TAIL_LENGTH_MIN && !readsLikeName(tail);
}

/** Returns false for a tail that may be a short number, a MAC address, or words with digits between them. */
export function isSurelyRandom(tail: string): boolean {
  if (tail.length < LONG_TAIL_LENGTH || MAC_ADDRESS.test(tail)) return false;
  return HEXADECIMAL.test(tail) || tail.match(/[A-Z]?[a-z]+|[A-Z]+|\d+/g)!.length > tail.length / 3;
}

/**
 * Returns whether one firmware may have drawn two tails. Serial numbers of one batch begin alike. With `isProven`, the first
 * tail is known to be random, and the second may be a number that lacks more leading zeros.
 */
export function mayBeDrawnAlike(one: string, other: string, isProven: boolean): boolean {
  const [shorter, longer] = one.length < other.length ? [one, other] : [other, one];
  if (HEXADECIMAL.test(one) !== HEXADECIMAL.test(other)) return false;
  if (!isProven && longer.startsWith(shorter.slice(0, longer.length / 2))) return false;
  const mayLack = longer.length >= LONG_TAIL_LENGTH && !longer.startsWith('0') && !MAC_ADDRESS.test(longer);
  const lackingMax = isProven ? longer.length / 2 : LACKING_DIGITS_MAX - 1;
  return longer.length - shorter.length <= (mayLack ? lackingMax : 0);
}

/** The length and the alphabet of the tails that one firmware draws. */
export class TailShape {
  private readonly length: number;
  private readonly isHexadecimal: boolean;
  /** True if leading zeros are written, so that no tail is shorter. */
  private readonly isPadded: boolean;

  private constructor(tails: readonly string[]) {
    this.length = tails[0]!.length;
    const hexadecimal = tails.filter(tail => HEXADECIMAL.test(tail));
    this.isHexadecimal = hexadecimal.length >= tails.length * HEXADECIMAL_SHARE;
    this.isPadded = this.isHexadecimal && hexadecimal.some(tail => tail.startsWith('0'));
  }

  /** Returns the shapes that at least `countMin` tails have, the most common first. Names, serial numbers and MAC addresses have none. */
  static allOf(tails: readonly string[], countMin: number): TailShape[] {
    const byLength = Map.groupBy(tails.filter(mayBeRandom), tail => tail.length);
    return [...byLength.values()]
      .filter(alike => alike.length >= countMin && !areSerialNumbers(alike) && !areMacAddresses(alike))
      .sort((one, other) => other.length - one.length)
      .map(alike => new TailShape(alike));
  }

  likenessOf(tail: string): Likeness {
    const lacking = this.length - tail.length;
    const allowed = this.length >= LONG_TAIL_LENGTH && !this.isPadded ? 1 : 0;
    if (this.isHexadecimal && !HEXADECIMAL.test(tail)) return 'different';
    if (Math.abs(lacking) <= allowed) return readsLikeName(tail) ? 'name' : 'alike';
    const lackingMax = Math.min(this.length / 2, this.isHexadecimal ? LACKING_DIGITS_MAX : allowed + 1);
    if (this.isPadded || lacking < 0 || lacking > lackingMax) return 'different';
    if (readsLikeName(tail) || /^\d\d$/.test(tail)) return this.isHexadecimal ? 'name' : 'different';
    return 'short';
  }
}
