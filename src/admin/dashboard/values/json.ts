/**
 * Lays out JSON without converting it. `JSON.parse` would round large numbers, reorder and merge keys, and refuse a
 * payload of which only the beginning is known.
 */
import { jsonOf } from '../../../common/base/json.js';
import { isSwitch, readingOf, repaired } from '../../../integrations/archive/readings.js';
import { visible } from './format.js';

export interface JsonLine {
  readonly depth: number;
  /** The key as it is written, with its quotes. */
  readonly key: string | undefined;
  /** The value as it is written, or a bracket. */
  readonly text: string;
  readonly kind: 'bracket' | 'string' | 'number' | 'literal';
  /** The place of the value, as in `.axes[0].speed`. A payload that is a single value has the path `.`. */
  readonly path: string;
  hasComma: boolean;
}

const DEPTH_MAX = 64;
const TOKEN =
  /[ \t\n\r]*(?:([[\]{},:])|("(?:[^"\\]|\\.)*")|(-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?)|(true|false|null))/gy;

interface Container {
  readonly path: string;
  readonly closer: ']' | '}';
  index: number;
}

/** Returns one line for each value and bracket, or undefined if the text is not JSON, or not its beginning if `isCut`. */
export function jsonLines(whole: string, isCut = false): JsonLine[] | undefined {
  const tokens = [...whole.matchAll(TOKEN)];
  // The last token of a cut text may be the beginning of a longer number.
  if (isCut && tokens.at(-1)?.[3] !== undefined) tokens.pop();
  const lines: JsonLine[] = [];
  const open: Container[] = [];
  let key: string | undefined;
  for (const [, mark, string, number, literal] of tokens) {
    const parent = open.at(-1);
    if (mark === ':') continue;
    if (mark === ',') {
      if (parent === undefined) return undefined;
      lines.at(-1)!.hasComma = true;
      parent.index++;
    } else if (mark === ']' || mark === '}') {
      if (open.pop()?.closer !== mark) return undefined;
      const { path } = parent!;
      lines.push({ depth: open.length, key: undefined, text: mark, kind: 'bracket', path, hasComma: false });
    } else if (parent?.closer === '}' && key === undefined) {
      if (string === undefined) return undefined;
      key = string;
    } else {
      const path = parent === undefined ? '' : parent.path + stepOf(key, parent.index);
      const kind = mark ? 'bracket' : string ? 'string' : number ? 'number' : 'literal';
      const text = (mark ?? string ?? number ?? literal)!;
      lines.push({ depth: open.length, key, text, kind, path: path || '.', hasComma: false });
      key = undefined;
      if (mark && open.push({ path, closer: mark === '[' ? ']' : '}', index: 0 }) > DEPTH_MAX)
        return undefined;
    }
  }
  // The loop ignores colons and missing commas. The parser judges the text, with a cut one closed at its last value.
  const last = tokens.findLast(([, mark, string], at) =>
    string ? key === undefined || at < tokens.length - 2 : mark !== ',' && mark !== ':',
  );
  if (isCut && (last === undefined || lines[0]?.kind !== 'bracket')) return undefined;
  const closers = open.map(({ closer }) => closer).reverse();
  const judged = isCut ? whole.slice(0, last!.index + last![0].length) + closers.join('') : whole;
  return jsonOf(judged) === undefined ? undefined : lines;
}

function stepOf(key: string | undefined, index: number): string {
  if (key === undefined) return `[${index}]`;
  return /^"[\p{L}_][\p{L}\d_-]*"$/u.test(key) ? `.${key.slice(1, -1)}` : `[${key}]`;
}

/** Returns the readings of a payload by their paths, and adds the paths of words such as `ON` to `switches`. */
export function numbersIn(payload: string, isCut = false, switches?: Set<string>): Map<string, number> {
  const whole = repaired(payload);
  const values = jsonLines(whole, isCut)?.map(
    ({ path, kind, text }) => [path, kind === 'string' ? text.slice(1, -1) : text] as const,
  );
  const numbers = new Map<string, number>();
  for (const [path, value] of values ?? (isCut ? [] : [['.', whole] as const])) {
    const reading = readingOf(value);
    if (reading !== undefined) numbers.set(path, reading);
    if (isSwitch(value)) switches?.add(path);
  }
  return numbers;
}

/** The last words of the names of identifiers, times and counters, such as those of a LoRaWAN uplink. */
const NO_MEASUREMENT =
  /^(ts|tst|time|timestamp|at|t?id|uuid|(dev|join|app)?eui|(dev)?addr|mac|imei|serial|sn|version|seq|f?cnt|f?port)$/i;

/** Chooses the number that a chart shows first: a measurement that most messages have, and if possible one that `varies`. */
export function defaultPath(
  paths: readonly string[],
  varies: (path: string) => boolean,
  messagesWith: (path: string) => number = () => 0,
): string | undefined {
  const lastWordOf = (path: string) => path.match(/[A-Z]?[a-z]+|[A-Z]+/g)?.at(-1) ?? '';
  const sorted = paths.toSorted((one, other) => messagesWith(other) - messagesWith(one));
  const measured = sorted.filter(path => !NO_MEASUREMENT.test(lastWordOf(path)));
  const common = measured.filter(path => 2 * messagesWith(path) >= messagesWith(measured[0]!));
  return common.find(varies) ?? common[0] ?? sorted[0];
}

export const SWITCH_NOTE = 'ON and true are drawn as 1, and OFF and false as 0. ';

export function pathLabel(path: string): string {
  return path === '.' ? 'value' : visible(path.replace(/^\./, ''));
}
