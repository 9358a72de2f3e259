import { expect, it } from 'vitest';
import { withBatch } from '../../../../src/integrations/sink/io/postgres-statement.js';

it.each([
  ['select 1', 'with BATCH select 1'],
  ['without', 'with BATCH without'],
  ['-- with\nselect 1', 'with BATCH -- with\nselect 1'],
  ['/* with */ select 1', 'with BATCH /* with */ select 1'],
  ['/* a /* b */ -- */ WITH"c" as', '/* a /* b */ -- */ WITH BATCH, "c" as'],
  ['-- /*\rwith/**/recursive\nc as', '-- /*\rwith/**/recursive BATCH, \nc as'],
  ['with recursiveü as', 'with BATCH,  recursiveü as'],
])('defines the batch for %j', (statement, expected) => {
  expect(withBatch(statement).replace(/batch as .*is_json\)\)/s, 'BATCH')).toBe(expected);
});
