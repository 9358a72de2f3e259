/** A node in a control group that a folder simulates. No kernel enforces its limits. */
import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { PRESSURE } from '../../src/common/base/memory-pressure.js';
import { useBroker } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { until } from '../support/e2e/deadline.js';
import { lacksProc } from '../support/requirements.js';

const MIB = 2 ** 20;
const directory = mkdtempSync(join(tmpdir(), 'shoalmq-group-'));
afterAll(() => rmSync(directory, { recursive: true }));

/** The sizes are in MiB. `used` is the memory of all processes, including `sockets`. */
interface Group {
  readonly max?: number;
  readonly high?: number;
  readonly used?: number;
  readonly sockets?: number;
}

/** Replaces the state of the group in one step. */
function setGroup({ max, high, used = 0, sockets = 0 }: Group): void {
  const files = {
    '/proc/self/cgroup': '0::/\n',
    '/proc/self/mountinfo': `30 20 0:26 / ${directory} rw - cgroup2 cgroup2 rw\n`,
    [`${directory}/memory.max`]: `${max === undefined ? 'max' : max * MIB}\n`,
    [`${directory}/memory.high`]: `${high === undefined ? 'max' : high * MIB}\n`,
    [`${directory}/memory.stat`]: `anon ${(used - sockets) * MIB}\nsock ${sockets * MIB}\n`,
  };
  writeFileSync(join(directory, 'next.json'), JSON.stringify(files));
  renameSync(join(directory, 'next.json'), join(directory, 'files.json'));
}

setGroup({ max: 256 });
const preload = join(directory, 'preload.cjs');
writeFileSync(
  preload,
  `const fs = require('node:fs');
  const read = fs.readFileSync;
  const files = () => JSON.parse(read(${JSON.stringify(join(directory, 'files.json'))}, 'utf8'));
  fs.readFileSync = (path, ...rest) => (/cgroup$|mountinfo$|memory\\.\\w+$/.test(path) && files()[path]) || read(path, ...rest);
  require('node:module').syncBuiltinESMExports();`,
);

describe.skipIf(lacksProc())('a node in a control group', () => {
  const broker = useBroker({ env: { NODE_OPTIONS: `--require ${preload}` } });
  const mibOf = async (name: string) => (await broker.metric(`shoalmq_memory_${name}_bytes`)) / MIB;
  const pressure = () => broker.metric('shoalmq_memory_pressure');

  it('follows its limit up and down', async () => {
    for (const max of [256, 1024, 512]) {
      setGroup({ max });
      await until(`the limit is ${max} MiB`, async () => (await mibOf('limit')) === max);
    }
  });

  /** Returns whether a client is admitted. It leaves at once. */
  const isAdmitted = () =>
    connect(broker).then(
      client => {
        client.drop();
        return true;
      },
      () => false,
    );

  // The alarm stays raised from one group to the next, so the log has it only once.
  it('warns, but serves clients, when other processes approach its limit or memory.high', async () => {
    const groups = [
      { max: 1024, used: 979 },
      { max: 1024, used: 980, sockets: 200 },
      { high: 1024, used: 1030 },
    ];
    for (const group of groups) {
      setGroup(group);
      await until('the node has measured the group', async () => (await mibOf('used')) === group.used);
      await until('the log names the group', () => broker.log().includes(`The control group ${directory} `));
      await until('there is no pressure', async () => (await pressure()) === PRESSURE.NONE);
      expect(await isAdmitted(), JSON.stringify(group)).toBe(true);
    }
  });

  it('refuses clients while the kernel is about to kill a process', async () => {
    setGroup({ max: 1024, used: 1022 });
    await until('a client is refused', async () => !(await isAdmitted()));
    setGroup({ max: 1024, used: 512 });
    await until('a client is admitted', isAdmitted);
  });
});
