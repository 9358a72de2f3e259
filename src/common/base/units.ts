/** Reads and writes the amounts of settings with their units. A written amount is exact, so it is read back unchanged. */

export type Unit = 'count' | 'bytes' | 'seconds' | 'milliseconds';

/** The factors of each unit. An amount is written with the largest that divides it. */
const FACTORS: Readonly<Record<Unit, Readonly<Record<string, number>>>> = {
  count: { '': 1 },
  bytes: {
    B: 1,
    kB: 1e3,
    KiB: 2 ** 10,
    MB: 1e6,
    MiB: 2 ** 20,
    GB: 1e9,
    GiB: 2 ** 30,
    TB: 1e12,
    TiB: 2 ** 40,
  },
  seconds: { s: 1, min: 60, h: 3_600, d: 86_400 },
  milliseconds: { ms: 1, s: 1_000, min: 60_000, h: 3_600_000, d: 86_400_000 },
};

export const EXAMPLES: Readonly<Record<Unit, string>> = {
  count: 'a whole number such as 1,000',
  bytes: 'a size such as 10 MB or 64 KiB',
  seconds: 'a time such as 90 s, 5 min, 2 h or 7 d',
  milliseconds: 'a time such as 500 ms, 90 s or 5 min',
};

/** Returns the unit that the name of a setting states, as in `queueBytesMax` or `limits.connectTimeoutMs`. */
export function unitOf(key: string): Unit {
  const name = key.slice(key.lastIndexOf('.') + 1);
  if (/bytes/i.test(name)) return 'bytes';
  if (name.includes('Seconds')) return 'seconds';
  return /Ms(Max)?$/.test(name) ? 'milliseconds' : 'count';
}

/** A comma must separate thousands, so that `1,5 MB` is refused and not taken for 15 MB. */
const AMOUNT = /^(\d+|\d{1,3}(?:,\d{3})+)(?:\.(\d+))? *([a-z]*)$/i;

/** Minutes may be written as `m`, and a size may lack its `B`, as in the `512M` and `512Mi` of Kubernetes. */
function factorOf(suffix: string, unit: Unit): number | undefined {
  if (suffix === '') return 1;
  const name = unit === 'bytes' ? suffix.replace(/b?$/i, 'B') : suffix.replace(/^m$/, 'min');
  return Object.entries(FACTORS[unit]).find(([one]) => one.toLowerCase() === name.toLowerCase())?.[1];
}

/** Returns the whole number that a text such as `10MB` means, or undefined if it means none. A size is rounded down to bytes. */
export function parseAmount(text: string, unit: Unit): number | undefined {
  const [, whole, fraction = '', suffix = ''] = AMOUNT.exec(text.trim()) ?? [];
  const factor = factorOf(suffix, unit);
  // Many countries write a thousand as 1.000.
  if (whole === undefined || factor === undefined || (factor === 1 && fraction !== '')) return undefined;
  const scaled = BigInt(whole.replaceAll(',', '') + fraction) * BigInt(factor);
  const divisor = 10n ** BigInt(fraction.length);
  // Nothing is rounded to 0, which often switches a limit off.
  const mayRound = unit === 'bytes' && scaled > divisor;
  return mayRound || scaled % divisor === 0n ? Number(scaled / divisor) : undefined;
}

export function amountText(value: number, unit: Unit): string {
  const factors = Object.entries(FACTORS[unit]);
  const [name, factor] = factors.findLast(([, one]) => value >= one && value % one === 0) ?? factors[0]!;
  return `${(value / factor).toLocaleString('en-US')} ${name}`.trim();
}

/** Writes an amount as one word for a configuration, such as `2GiB` or `30d`. A unit that would add nothing is left out. */
export function amountWord(value: number, unit: Unit): string {
  return value === 0 ? '0' : amountText(value, unit).replace(/ B$|[ ,]/g, '');
}

/** Returns a setting's value with the unit that its key states, if that adds something. It fits `JSON.stringify` as a replacer. */
export function withUnit(key: unknown, value: unknown): unknown {
  if (typeof value !== 'number' || !Number.isSafeInteger(value) || value < 0) return value;
  const word = amountWord(value, unitOf(String(key)));
  return /^\d+$/.test(word) ? value : word;
}

const MIB = 2 ** 20;

/** Writes a measured size for people to read. Unlike the amounts of settings, it is rounded. */
export function bytesText(bytes: number): string {
  if (bytes < 1024) return `${Math.round(bytes)} B`;
  if (bytes < MIB) return `${(bytes / 1024).toFixed(1)} KiB`;
  return bytes < 1024 * MIB ? `${(bytes / MIB).toFixed(1)} MiB` : `${(bytes / 1024 / MIB).toFixed(1)} GiB`;
}
