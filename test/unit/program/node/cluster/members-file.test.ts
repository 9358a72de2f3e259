import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { MembersFile } from '../../../../../src/program/node/cluster/members-file.js';
import { NO_LOG } from '../../../../support/unit/storage/kv/store-harness.js';

const CLUSTER = { env: 'plant', seeds: ['a:4800', 'b:4800'] };
const ADDRESSES = ['10.0.0.2:4800', '[fd00::3]:4800'];

let dataDir: string;
let warnings: string[];
const open = (cluster = CLUSTER) =>
  new MembersFile(dataDir, cluster, { ...NO_LOG, warn: (_, words) => void warnings.push(words) });

beforeEach(() => {
  dataDir = mkdtempSync(join(tmpdir(), 'shoalmq-members-'));
  warnings = [];
});
afterEach(() => rmSync(dataDir, { recursive: true }));

describe('the saved members', () => {
  it('count for the same environment and seeds only', async () => {
    const file = open();
    expect(file.addresses).toEqual([]);
    file.follow(() => ADDRESSES);
    await file.close();
    expect(open({ ...CLUSTER, seeds: CLUSTER.seeds.toReversed() }).addresses).toEqual(ADDRESSES);
    expect(open({ ...CLUSTER, seeds: ['a:4800'] }).addresses).toEqual([]);
    expect(open({ ...CLUSTER, env: 'staging' }).addresses).toEqual([]);
    expect(warnings).toEqual([]);
  });

  it.each(['', '{"env":', 'null', JSON.stringify({ ...CLUSTER, addresses: 7 })])(
    'are ignored with a warning if the file holds %j',
    text => {
      writeFileSync(join(dataDir, 'members.json'), text);
      expect([open().addresses, warnings.length]).toEqual([[], 1]);
    },
  );
});
