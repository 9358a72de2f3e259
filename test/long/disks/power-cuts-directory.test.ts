/**
 * Records all that nodes and commands do to a disk, from the first start on, and checks what a power cut could have left.
 * A new kind of file is checked without a change here. power-cuts.test.ts covers the commits of a database under load.
 *
 * `SHOALMQ_CASES=10` makes a long run.
 */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, utimesSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Config } from '../../../src/broker/config/config.js';
import { FileJournal } from '../../../src/broker/records/io/journal.js';
import { prepareStoreFolders } from '../../../src/program/node/store-folders.js';
import { openEngine } from '../../../src/program/node/threads/open-engine.js';
import { DataDir } from '../../../src/storage/kv/io/data-dir.js';
import { Broker, freePort, type Settings } from '../../support/e2e/broker.js';
import { connect, cutAllClients } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';
import { CachedDisk, DATABASE_FILE } from '../../support/long/power/cached-disk.js';
import { numbersIn } from '../../support/long/power/messages.js';
import { type DiskEvent, Recording } from '../../support/long/power/recording.js';
import { lacksProc, lacksProgram } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';

/** The node creates the parent too. */
const DATA = 'var/data';
/** Nothing reads the temporary files, and a lock with any content only delays the start. */
const DISPOSABLE = /\.(new|part)$|\/lock(\.|$)|\/discarded\//;
const SAMPLES = 12;

const isSmallFile = (path: string) => !DATABASE_FILE.test(path) && !DISPOSABLE.test(path);

function filesIn(root: string): string[] {
  const paths = readdirSync(root, { recursive: true }) as string[];
  return paths.filter(path => statSync(join(root, path)).isFile());
}

/** Runs a recorded node and its commands. */
class Operator {
  readonly broker: Broker;
  private readonly recording: Recording;
  private published = 0;

  constructor(recording: Recording, set: Settings) {
    this.recording = recording;
    const own = {
      'node.dataDir': this.path(DATA),
      'threads.mqtt': 1,
      'admin.enabled': true,
      'admin.port': 0,
    };
    this.broker = new Broker({ set: { ...own, ...set }, env: recording.env });
  }

  path(file: string): string {
    return join(this.recording.root, file);
  }

  /** Runs a command, whose success makes `file` durable. */
  run(file: string | undefined, ...words: string[]): void {
    const env = { ...process.env, ...this.recording.env, SHOALMQ_NODE__DATADIR: this.path(DATA) };
    execFileSync(process.execPath, [this.broker.cli, ...words], { env, input: 'a long password' });
    if (file !== undefined) this.recording.promise(file);
  }

  async publish(): Promise<void> {
    const client = await connect(this.broker, { version: 4 });
    for (const end = this.published + 3; this.published < end; this.published++)
      await client.publish(`kept/${this.published}`, `${this.published}`, { qos: 1, retain: true });
    await client.disconnect();
  }

  waitFor(file: string): Promise<unknown> {
    return eventually(async () => expect(existsSync(this.path(file)), file).toBe(true));
  }

  /** An orderly stop makes all files durable. */
  async stop(): Promise<void> {
    expect((await this.broker.stop()).code, this.broker.log()).toBe(0);
    this.recording.promise(...filesIn(this.recording.root).filter(isSmallFile));
  }
}

async function runStandalone(operator: Operator): Promise<void> {
  const { broker } = operator;
  await broker.start();
  await operator.publish();
  for (const id of ['first', 'second']) operator.run(`${DATA}/records.jsonl`, 'ban', 'add', 'client', id);
  operator.run(`${DATA}/kv-rules.json`, 'kv', 'rules', 'set', 'voters=5');
  operator.run('live.backup', 'backup', operator.path('live.backup'));
  for (const user of ['alice', 'bob'])
    operator.run('passwords', 'passwd', '--stdin', operator.path('passwords'), user);
  await operator.stop();
  operator.run(undefined, 'storage', 'compact');
  operator.run('saved.backup', 'storage', 'salvage', operator.path('saved.backup'));

  broker.changed = { 'threads.apply': 2 };
  await broker.launch();
  await operator.publish();
  operator.run(`${DATA}/kv-rules.json`, 'kv', 'rules', 'set', 'voters=7');
  operator.run(`${DATA}/records.jsonl`, 'ban', 'add', 'client', 'third');
  await operator.waitFor(`${DATA}/stores/1/retired`);
  await operator.stop();
  await broker.launch();
  await operator.publish();
  await operator.stop();
}

async function runInCluster(operator: Operator): Promise<void> {
  await operator.broker.start();
  await operator.publish();
  await operator.waitFor(`${DATA}/begun-74`);
  await operator.stop();
}

/** The last line of the records counts only with its line break. */
function digestOf(path: string, content: Buffer | undefined): string {
  if (content === undefined) return 'missing';
  const end = path.endsWith('.jsonl') ? content.lastIndexOf('\n') + 1 : content.length;
  // The reserve is too large to hash so often.
  return `${end} ${createHash('sha1')
    .update(content.subarray(0, Math.min(end, 65_536)))
    .digest('hex')}`;
}

/**
 * Returns the small files that a power cut leaves incomplete, or older than promised. A file is complete if it has a content
 * that a process could see after a write or a rename.
 */
function faultsOfSmallFiles(events: readonly DiskEvent[]): string[] {
  const random = randomFor('small files');
  const disk = new CachedDisk();
  const allowed = new Map<string, Set<string>>();
  const faults = new Set<string>();
  for (const event of events) {
    const { kind, file } = event;
    disk.apply(event);
    if (kind === 'write' && DATABASE_FILE.test(file)) continue;
    const current = disk.files(isSmallFile);
    for (const path of new Set([...current.keys(), ...allowed.keys()])) {
      if (!allowed.has(path)) allowed.set(path, new Set(['missing']));
      if (path === file && kind === 'promise') allowed.get(path)!.clear();
      const isBegun = path === file && (kind === 'create' || kind === 'truncate');
      if (!isBegun && (path === file || !current.has(path)))
        allowed.get(path)!.add(digestOf(path, current.get(path)));
    }
    for (let sample = 0; sample < SAMPLES; sample++) {
      const left = disk.files(isSmallFile, random);
      for (const [path, digests] of allowed)
        if (!digests.has(digestOf(path, left.get(path))))
          faults.add(`${path} is ${left.has(path) ? 'incomplete or old' : 'missing'}`);
    }
  }
  return [...faults].sort();
}

/** Opens a directory as the start of a node with two stores and a group does, and returns its number of messages. */
async function start(dataDir: string): Promise<number> {
  if (existsSync(join(dataDir, 'lock'))) utimesSync(join(dataDir, 'lock'), 0, 0);
  new DataDir(dataDir).close();
  prepareStoreFolders(dataDir, [1]);
  await FileJournal.open(dataDir);
  for (const folder of ['', 'stores/1', 'groups/gold'].map(one => join(dataDir, one))) {
    mkdirSync(folder, { recursive: true });
    const config = {
      storage: { kind: 'disk', durability: 'flush', pages: 'auto' },
      cluster: {},
      node: { dataDir: folder },
    };
    await (await openEngine(config as Config)).close();
  }
  return (await numbersIn(join(dataDir, 'ranges'))).length;
}

/** Cuts the power after changes of each kind to each name, and returns why starts fail or lack acknowledged messages. */
async function faultsOfStarts(events: readonly DiskEvent[], path: string, count: number): Promise<string[]> {
  const random = randomFor('starts');
  const moments = new Map<string, number[]>();
  for (const [at, { kind, file }] of events.entries()) {
    if (DISPOSABLE.test(file) || kind === 'promise') continue;
    const name = `${kind} ${basename(dirname(file))}/${basename(file)}`;
    moments
      .set(name, moments.get(name) ?? [])
      .get(name)!
      .push(at);
  }
  const groups = [...moments.values()];
  const first = random.below(groups.length);
  const cuts = Array.from({ length: count }, (_, at) => random.pick(groups[(first + at) % groups.length]!));
  const [disk, faults] = [new CachedDisk(), new Set<string>()];
  let acknowledged = 0;
  for (const [at, event] of events.entries()) {
    disk.apply(event);
    if (event.kind === 'puback') acknowledged++;
    for (const _ of cuts.filter(cut => cut === at)) {
      disk.writeAfterCut(path, random);
      try {
        if ((await start(join(path, DATA))) < acknowledged) faults.add('acknowledged messages are lost');
      } catch (error) {
        faults.add(String(error).replaceAll(`${path}/`, ''));
      }
    }
  }
  return [...faults];
}

const SCENARIOS = [
  {
    name: 'a standalone node with its commands',
    run: runStandalone,
    settings: async (): Promise<Settings> => ({ 'threads.apply': 3, 'storage.groups': 'gold' }),
    files: ['time', 'version', 'kv-rules.json', 'records.jsonl', 'admin.token', 'live.backup', 'passwords'],
    cuts: 200,
  },
  {
    name: 'a node of a cluster',
    run: runInCluster,
    settings: async (): Promise<Settings> => {
      const port = await freePort();
      return {
        'threads.apply': 1,
        'cluster.port': port,
        'cluster.seeds': `127.0.0.1:${port}`,
        'cluster.bootstrapExpect': 1,
        'rpc.port': await freePort(),
      };
    },
    files: ['members.json', 'begun-74', 'ranges-made'],
    cuts: 40,
  },
];

describe.skipIf(lacksProc() || lacksProgram('cc')).each(SCENARIOS)(
  'a power cut in the life of $name',
  { timeout: HUNG_MS + cases(60_000) },
  ({ run, settings, files, cuts }) => {
    let recording: Recording;
    let events: DiskEvent[] = [];

    beforeAll(async () => {
      recording = new Recording();
      const operator = new Operator(recording, await settings());
      try {
        await run(operator);
      } finally {
        cutAllClients();
        await operator.broker.kill9();
        operator.broker.removeFiles();
      }
      events = recording.events();
    });
    afterAll(() => recording.close());

    it('the recording has every change', () => {
      const disk = new CachedDisk();
      for (const event of events) disk.apply(event);
      // LMDB writes its lock file through a memory map.
      const isWritten = (path: string) => basename(path) !== 'lock.mdb';
      const recorded = disk.files(isWritten);
      expect([...recorded.keys()].sort()).toEqual(filesIn(recording.root).filter(isWritten).sort());
      for (const [path, content] of recorded)
        expect(content.equals(readFileSync(join(recording.root, path))), path).toBe(true);
    });

    it('leaves each small file complete, and no older than promised', () => {
      expect(faultsOfSmallFiles(events)).toEqual([]);
    });

    it('leaves a directory that starts with all acknowledged messages', async () => {
      expect(await faultsOfStarts(events, recording.afterCut, cases(cuts))).toEqual([]);
    });

    it('the check notices the lost renames of folders that are never flushed', () => {
      const folders = new Set(['', ...events.flatMap(({ kind, file }) => (kind === 'mkdir' ? file : []))]);
      const faults = faultsOfSmallFiles(
        events.filter(({ kind, file }) => kind !== 'flush' || !folders.has(file)),
      );
      for (const file of files) expect(faults.join()).toContain(`${file} is missing`);
    });

    it('the check notices the lost content of files that are never flushed', () => {
      const faults = faultsOfSmallFiles(
        events.filter(({ kind, file }) => kind !== 'flush' || !/(?<!reserve)\.(new|part)$/.test(file)),
      );
      for (const file of files.filter(one => !/^begun|made$/.test(one)))
        expect(faults.join()).toContain(`${file} is incomplete`);
    });
  },
);
