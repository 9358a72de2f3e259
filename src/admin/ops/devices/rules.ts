import { partitionPoint } from '../../../common/base/search.js';
import { byteString } from '../../../common/clients/device-record.js';

/** States how long the devices of a tenant whose ids begin with a prefix may go without publishing. */
export interface Rule {
  readonly tenant: string;
  readonly prefix: string;
  /** Undefined if the devices are exempt. */
  readonly periodSeconds?: number | undefined;
}

interface Entry<One> {
  readonly keyPrefix: string;
  readonly rule: One;
  /** The entry with the longest prefix that this one's begins with. */
  readonly parent: Entry<One> | undefined;
}

function longestMatch<One>(key: string, from: Entry<One> | undefined): Entry<One> | undefined {
  let entry = from;
  while (entry !== undefined && !key.startsWith(entry.keyPrefix)) entry = entry.parent;
  return entry;
}

/** Finds the rule with the longest prefix for a device, in a logarithmic number of steps. */
export class Rules<One extends Rule = Rule> {
  private readonly entries: Entry<One>[] = [];

  /** A later rule replaces an earlier one with the same tenant and prefix. */
  constructor(rules: readonly One[]) {
    const byPrefix = new Map(rules.map(rule => [byteString(`${rule.tenant}\0${rule.prefix}`), rule]));
    for (const keyPrefix of [...byPrefix.keys()].sort()) {
      const parent = longestMatch(keyPrefix, this.entries.at(-1));
      this.entries.push({ keyPrefix, rule: byPrefix.get(keyPrefix)!, parent });
    }
  }

  /** The rules, sorted by tenant and prefix. */
  get all(): One[] {
    return this.entries.map(({ rule }) => rule);
  }

  /** The prefixes of the keys of all devices that have a period. None begins with another. */
  get keyPrefixes(): string[] {
    const prefixes: string[] = [];
    for (const { keyPrefix, rule } of this.entries)
      if (rule.periodSeconds !== undefined && !keyPrefix.startsWith(prefixes.at(-1) ?? '\0'))
        prefixes.push(keyPrefix);
    return prefixes;
  }

  of(key: string): One | undefined {
    const { entries } = this;
    return longestMatch(key, entries[partitionPoint(entries, ({ keyPrefix }) => keyPrefix <= key) - 1])?.rule;
  }
}
