/** Adds the readings of a value that depend on its key: amounts with units, and the fields inside a list. */
import type { z } from 'zod';
import { isObject } from '../../common/base/json.js';
import { parseAmount, unitOf } from '../../common/base/units.js';
import { unquoted } from '../../common/base/written-text.js';
import { readingsOf } from './sources.js';

/** Returns the readings, followed by the number that a text such as `2GiB` or `30d` means for this key. */
export function withAmounts(key: string, readings: readonly unknown[]): readonly unknown[] {
  const unit = unitOf(key);
  const written = readings.find(reading => typeof reading === 'string');
  if (thousandsError(written) !== undefined) return readings.filter(reading => typeof reading !== 'number');
  const amount = unit === 'count' || written === undefined ? undefined : parseAmount(unquoted(written), unit);
  return amount === undefined ? readings : [...readings, amount];
}

/** Says why a text such as `20.000` is no number: it means twenty in some countries, and twenty thousand in others. */
export function thousandsError(written: unknown): string | undefined {
  if (typeof written !== 'string') return undefined;
  const [, digits, unit] = /^["' ]*([1-9]\d{0,2})\.000( *[a-z]*)["' ]*$/i.exec(written) ?? [];
  return digits && `has a point that may separate thousands: write ${digits}000${unit} or ${digits}${unit}`;
}

/**
 * Reads the fields of a list's items like the values of keys, so that `direction: OUT`, `qos: "1"` and `timeoutMs: 5s`
 * are accepted. A field that is valid as written, or in no reading, stays as it is.
 */
export function withReadFields(list: z.ZodType, items: readonly unknown[]): unknown[] {
  const accepts = (item: object, name: string) =>
    !list.safeParse([item]).error?.issues.some(({ path }) => path[1] === name);
  return items.map(written => {
    if (!isObject(written)) return written;
    const item = { ...written };
    // The kind comes first, because it decides which fields the item has.
    for (const name of new Set(['kind', ...Object.keys(item)])) {
      const value = item[name];
      if (typeof value !== 'string') continue;
      const readings = withAmounts(name, readingsOf(value));
      item[name] = readings.find(reading => accepts({ ...item, [name]: reading }, name)) ?? value;
    }
    return item;
  });
}
