/** Every node and every mqtt thread keeps the records in memory, so each budget limits their number. */
export const RECORDS_MAX = 200_000;
/** The limit on the size of the records of one budget, with their keys. */
export const RECORDS_BYTES_MAX = 128 * 2 ** 20;
/** One request of a restore has at most this many records, and this size. */
export const IMPORT_RECORDS_MAX = 256;
export const IMPORT_BYTES_MAX = 2 ** 20;

/** Only the operator writes API keys, tenants, definitions, and the bans and rules for all tenants, whose tenant is empty. */
const OPERATOR_KEY =
  /^\$records\/(key\/|tenant\/|archive\/|backup\/|bridge\/|chain\/|dates\/|clientid\/|pause\/|lock\/|ban\/0\/\/|rules\/\/|(unmatched|open)\/$)/;
const BAN_KEY = /^\$records\/ban\//;

/** Returns the size of a record as the limits count it, which is 0 for an absent one. */
export function bytesOf(key: string, text: string | undefined): number {
  return text === undefined ? 0 : Buffer.byteLength(key) + Buffer.byteLength(text);
}

/**
 * Limits the records in three separate budgets. Users and rules therefore never use up the capacity for a ban, and no tenant
 * uses up the capacity for its own suspension.
 */
export class Budgets {
  private readonly operator = { name: 'API keys, tenants and bans for all tenants', count: 0, bytes: 0 };
  private readonly bans = { name: 'bans of single tenants', count: 0, bytes: 0 };
  private readonly access = { name: 'users and lists of rules', count: 0, bytes: 0 };

  private budgetOf(key: string): Budgets['access'] {
    if (OPERATOR_KEY.test(key)) return this.operator;
    return BAN_KEY.test(key) ? this.bans : this.access;
  }

  get usage(): readonly Readonly<Budgets['access']>[] {
    return [this.operator, this.bans, this.access];
  }

  copy(): Budgets {
    return Object.assign(new Budgets(), structuredClone(this));
  }

  count(key: string, previous: string | undefined, next: string | undefined): void {
    const budget = this.budgetOf(key);
    budget.count += Number(next !== undefined) - Number(previous !== undefined);
    budget.bytes += bytesOf(key, next) - bytesOf(key, previous);
  }

  /** Says why a change does not fit, or returns undefined. A record may always shrink. */
  error(key: string, previous: string | undefined, next: string): string | undefined {
    const { name, count, bytes } = this.budgetOf(key);
    if (previous === undefined && count >= RECORDS_MAX)
      return `there are ${RECORDS_MAX} ${name} already: delete some first`;
    const growth = bytesOf(key, next) - bytesOf(key, previous);
    if (growth <= 0 || bytes + growth <= RECORDS_BYTES_MAX) return undefined;
    return `all ${name} together have ${RECORDS_BYTES_MAX / 2 ** 20} MiB at most: delete some first`;
  }
}
