import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

/** Returns the result of each test file in a folder of vitest's JSON reports. */
export function testFilesIn(folder) {
  return readdirSync(folder).flatMap(name => JSON.parse(readFileSync(join(folder, name))).testResults);
}
