import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { encodeOverrides, RULES_KEY, type RuleOverrides } from '../../../src/kv/balance/rules-entry.js';
import { type Publication, StoreStatuses } from '../../../src/kv/balance/store-statuses.js';
import { RulesFile } from '../../../src/node/cluster/rules-file.js';
import { QUIET_LOG } from '../../kv/replicated/cluster.js';

const FIVE: RuleOverrides = { changes: { voters: 5 }, stopped: [], atMs: 100 };

let directory: string;
let keepers: RulesFile[];
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-rules-'));
  keepers = [];
});
afterEach(() => {
  for (const keeper of keepers) keeper.close();
  rmSync(directory, { recursive: true });
});

/** A process on that directory, with a map of its own. */
function begin(warnings: string[] = []) {
  const statuses = new StoreStatuses({ wallMs: () => 1, monotonicMs: () => 1 });
  const told: Publication[] = [];
  const publish = (changes: readonly Publication[]) => {
    told.push(...changes);
    for (const { key, bytes } of changes) statuses.applyEntry(key, bytes);
  };
  const log = { ...QUIET_LOG, warn: (_: object, words: string) => void warnings.push(words) };
  const keeper = new RulesFile(directory, { statuses, publish }, log, () => true);
  keepers.push(keeper);
  return { statuses, told, keeper };
}

describe('rules', () => {
  it('outlive all nodes, and are told the map that does not know them', () => {
    const first = begin();
    first.statuses.applyEntry(RULES_KEY, encodeOverrides(FIVE));
    first.keeper.sync();
    expect(first.told).toEqual([]);
    const second = begin();
    expect(second.statuses.overrides).toEqual(FIVE);
    second.keeper.sync();
    second.keeper.sync();
    expect(second.told).toEqual([{ key: RULES_KEY, bytes: encodeOverrides(FIVE) }]);
  });

  it('that were changed while a node was away are the ones that it keeps', () => {
    const first = begin();
    first.statuses.applyEntry(RULES_KEY, encodeOverrides(FIVE));
    first.keeper.sync();
    const second = begin();
    const later = { changes: {}, stopped: ['merge'], atMs: 200 };
    second.statuses.applyEntry(RULES_KEY, encodeOverrides(later));
    second.keeper.sync();
    expect(second.told).toEqual([]);
    expect(begin().statuses.overrides).toEqual(later);
  });

  it('are told again when somebody tells older ones', () => {
    const { statuses, told, keeper } = begin();
    statuses.applyEntry(RULES_KEY, encodeOverrides(FIVE));
    statuses.applyEntry(RULES_KEY, encodeOverrides({ ...FIVE, atMs: 50, changes: {} }));
    keeper.sync();
    expect(told).toEqual([{ key: RULES_KEY, bytes: encodeOverrides(FIVE) }]);
  });

  it('that cannot be read are left alone, and told of', () => {
    const warnings: string[] = [];
    writeFileSync(join(directory, 'kv-rules.json'), '{"version":2}');
    const { statuses, keeper } = begin(warnings);
    keeper.sync();
    expect([statuses.overrides.atMs, warnings.length]).toEqual([0, 1]);
    expect(readFileSync(join(directory, 'kv-rules.json'), 'utf8')).toBe('{"version":2}');
    expect(readdirSync(directory)).toEqual(['kv-rules.json']);
  });
});
