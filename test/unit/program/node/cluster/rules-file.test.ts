import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { RulesFile } from '../../../../../src/program/node/cluster/rules-file.js';
import {
  encodeOverrides,
  RULES_KEY,
  type RuleOverrides,
} from '../../../../../src/storage/kv/balance/rules-entry.js';
import { type Publication, StoreStatuses } from '../../../../../src/storage/kv/balance/store-statuses.js';
import { QUIET_LOG } from '../../../../support/unit/storage/kv/replicated/cluster.js';

const FIVE: RuleOverrides = { changes: { voters: 5 }, stopped: [], atMs: 100 };

let directory: string;
let rulesFiles: RulesFile[];
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-rules-'));
  rulesFiles = [];
});
afterEach(async () => {
  for (const rulesFile of rulesFiles) await rulesFile.close();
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
  const source = { statuses, publish };
  const rulesFile = new RulesFile(directory, source, log, () => true);
  rulesFiles.push(rulesFile);
  return { statuses, told, rulesFile, saved: () => source.saveRules() };
}

describe('rules', () => {
  it('survive a stop of all nodes, and are published to a map that lacks them', async () => {
    const first = begin();
    first.statuses.applyEntry(RULES_KEY, encodeOverrides(FIVE));
    first.rulesFile.sync();
    expect(first.told).toEqual([]);
    await first.saved();
    const second = begin();
    expect(second.statuses.overrides).toEqual(FIVE);
    second.rulesFile.sync();
    second.rulesFile.sync();
    expect(second.told).toEqual([{ key: RULES_KEY, bytes: encodeOverrides(FIVE) }]);
  });

  it('that changed just before a stop are saved', async () => {
    const first = begin();
    first.statuses.applyEntry(RULES_KEY, encodeOverrides(FIVE));
    await first.rulesFile.close();
    expect(begin().statuses.overrides).toEqual(FIVE);
  });

  it('that changed while a node was down replace its saved ones', async () => {
    const first = begin();
    first.statuses.applyEntry(RULES_KEY, encodeOverrides(FIVE));
    await first.saved();
    const second = begin();
    const later = { changes: {}, stopped: ['merge'], atMs: 200 };
    second.statuses.applyEntry(RULES_KEY, encodeOverrides(later));
    second.rulesFile.sync();
    expect(second.told).toEqual([]);
    await second.saved();
    expect(begin().statuses.overrides).toEqual(later);
  });

  it('are published again when another node publishes older ones', () => {
    const { statuses, told, rulesFile } = begin();
    statuses.applyEntry(RULES_KEY, encodeOverrides(FIVE));
    statuses.applyEntry(RULES_KEY, encodeOverrides({ ...FIVE, atMs: 50, changes: {} }));
    rulesFile.sync();
    expect(told).toEqual([{ key: RULES_KEY, bytes: encodeOverrides(FIVE) }]);
  });

  it('that cannot be read are left alone, with a warning', () => {
    const warnings: string[] = [];
    writeFileSync(join(directory, 'kv-rules.json'), '{"version":2}');
    const { statuses, rulesFile } = begin(warnings);
    rulesFile.sync();
    expect([statuses.overrides.atMs, warnings.length]).toEqual([0, 1]);
    expect(readFileSync(join(directory, 'kv-rules.json'), 'utf8')).toBe('{"version":2}');
    expect(readdirSync(directory)).toEqual(['kv-rules.json']);
  });
});
