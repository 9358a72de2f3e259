import { readdirSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { describe, expect, it } from 'vitest';
import { playGolden } from '../../../../support/unit/storage/kv/raft/golden.js';

const folder = fileURLToPath(new URL('../../../../data/raft/', import.meta.url));

describe('golden scripts of Raft', () => {
  for (const name of readdirSync(folder).sort()) {
    it(name, () => {
      const { expected, actual } = playGolden(folder + name);
      expect(actual).toBe(expected);
    });
  }
});
