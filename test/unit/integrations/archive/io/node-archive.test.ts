/**
 * Whom the archive could harm, and the tests that protect them:
 *
 * | who | harm | tests |
 * | --- | --- | --- |
 * | someone who investigates a device | takes a hole in the archive for silence, or counts a message twice | "an answer", "a crash", "damage", "the clock" |
 * | the same person | stops believing gaps, because a healthy node reports some | "an answer"; cluster/archive |
 * | someone whose messages are recorded | they outlast a deletion, or others can read them | "a deletion", "tenants"; e2e/archive |
 * | a new tenant with an old name | is shown another's messages | "tenants"; cluster/archive |
 * | a tenant beside a busy one | loses its files to that one | small-disk.test.ts |
 * | a persistent session | gets a smaller queue | small-disk.test.ts; long/archive-faults |
 * | an MQTT client | waits for the archive's disk, or its node runs out of memory or does not stop | "overload"; long/archive-faults |
 * | an operator with a wrong clock | loses files early | "the clock" |
 * | an operator who does not use it | pays with a thread, a library or files | e2e/archive |
 * | an operator who upgrades or rolls back | cannot start a node, or is not told what an old node lacks | golden/archive; long/archive-faults |
 */
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { basename, join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { describe, expect, it, vi } from 'vitest';
import { FileGuard } from '../../../../../src/integrations/archive/file-guard.js';
import { readParquet, rowCountOf } from '../../../../../src/integrations/archive/io/parquet-file.js';
import { RecordView } from '../../../../../src/integrations/archive/record.js';
import { IS_POSIX, lacksProc } from '../../../../support/requirements.js';
import { cases, randomFor } from '../../../../support/seed.js';
import {
  DAY_MS,
  HOUR_MS,
  MIB,
  SECOND_MS,
  SETTINGS,
  TENANT,
  TestNode,
  type TestThread,
} from '../../../../support/unit/integrations/archive/io/test-node.js';
import { faultsOf, LOST_MS_MAX } from '../../../../support/unit/integrations/archive/ledger.js';

const COMPLETE = { faults: [], reasons: [] };
const withSettings = (changes: object) => [{ tenant: TENANT, settings: { ...SETTINGS, ...changes } }];
const textsOf = async (node: TestNode) => (await node.read()).texts;

function flipByte(path: string, at: number): void {
  const bytes = readFileSync(path);
  bytes[at]! ^= 0x10;
  writeFileSync(path, bytes);
}

/** Reads the files without regard to any deletion, as another program would. */
async function textsInFiles(node: TestNode): Promise<string[]> {
  await node.stop();
  node.plans = withSettings({});
  node.start();
  return textsOf(node);
}

describe('an answer', () => {
  it('has exactly the selected messages, in both orders and with any page size', async () => {
    const random = randomFor('archive pages');
    const node = new TestNode(undefined, { threads: 3 });
    const published: { text: string; topic: string; clientId: string; atMs: number }[] = [];
    for (let count = 1; count <= 120; count++) {
      const message = { topic: random.pick(['a', 'a/b', 'a/c', 'b/b']), clientId: random.pick(['x', 'y']) };
      published.push({
        ...message,
        atMs: node.dateMs,
        text: node.publish({ ...message, thread: random.below(3) }),
      });
      // The threads hand over at different times, so the dates of the files overlap.
      if (count % 7 === 0) await random.pick(node.threads).handOver();
      if (count % 25 === 0) {
        node.nowMs += HOUR_MS;
        node.archive.tick([]);
      }
    }
    await node.pass();
    expect(node.files('.parquet').length).toBeGreaterThan(2);
    const filters = { '#': /./, 'a/#': /^a/, '+/b': /\/b/, 'a/c': /c/ };
    for (let round = 0; round < cases(16); round++) {
      const [filter, pattern] = random.pick(Object.entries(filters));
      const [fromMs, toMs] = [
        random.pick(published.slice(0, 50)).atMs,
        random.pick(published.slice(50)).atMs,
      ];
      const [clientId, order] = [random.pick([undefined, 'x']), random.pick(['oldest', 'newest'] as const)];
      const query = { filter, clientId, fromMs, toMs, order, limit: random.pick([1, 2, 7, 1000]) };
      const expected = published
        .filter(one => pattern.test(one.topic) && one.clientId === (clientId ?? one.clientId))
        .flatMap(({ atMs, text }) => (atMs >= fromMs && atMs < toMs ? text : []));
      // Half of the searches run out of time after each file.
      let monotonicMs = 0;
      vi.mocked(performance.now).mockImplementation(() => (monotonicMs += (round % 2) * SECOND_MS));
      expect((await node.read(query)).texts, JSON.stringify(query)).toEqual(
        order === 'oldest' ? expected : expected.reverse(),
      );
    }
  });

  it('has no gap after graceful restarts and idle times', async () => {
    const node = new TestNode(undefined, { threads: 2 });
    for (const idleMs of [0, 30 * SECOND_MS, 2 * HOUR_MS]) {
      node.publish();
      await node.pass(idleMs);
      node.publish({ thread: 1 });
      await node.restart();
    }
    expect(await node.check()).toEqual(COMPLETE);
    expect(await textsOf(node)).toHaveLength(6);
    expect([node.files('.log'), node.warnings]).toEqual([[], []]);
  });

  it('is complete while a log that it has listed is converted', async () => {
    const node = new TestNode();
    for (let count = 0; count < 5000; count++) node.publish();
    await node.pass();
    node.nowMs += HOUR_MS;
    await node.threads[0]!.handOver();
    node.archive.tick([]);
    expect(await node.check()).toEqual(COMPLETE);
  });

  it('has the only message of a recording that has ended at once', async () => {
    const node = new TestNode();
    const text = node.publish();
    node.configure([]);
    await node.pass();
    expect(await textsOf(node)).toEqual([text]);
  });

  it('knows the other nodes from the beginning of the recording', async () => {
    const node = new TestNode();
    node.nowMs += SECOND_MS;
    node.archive.tick(['b']);
    await node.restart();
    expect(node.archive.peers[0]!.fromMs).toBeLessThanOrEqual(node.beganMs);
  });

  it('names the time in which the node ran without its archive', async () => {
    const node = new TestNode();
    await node.addFile();
    await node.stop();
    node.publish();
    node.nowMs += SECOND_MS;
    node.start(node.nowMs);
    expect(await node.check()).toEqual({ faults: [], reasons: ['not-recording'] });
  });

  it('names the time from which the mqtt threads had other filters, although the archive learns of them later', async () => {
    const node = new TestNode();
    await node.addFile();
    node.configure(withSettings({ filters: ['other/#'] }), () => node.publish());
    await node.pass();
    expect(await node.check()).toEqual({ faults: [], reasons: ['other-topics'] });
  });
});

describe('a crash', () => {
  it('loses at most ten seconds, which lie in a gap, at any moment of a conversion or a rewrite', async () => {
    const random = randomFor('archive kills');
    const node = new TestNode(undefined, { threads: 2 });
    let [owedFromMs, unfinished] = [0, 0];
    for (let round = 0; round < cases(8); round++) {
      const beganMs = node.dateMs;
      for (let second = 0; second < 12; second++) {
        node.publish({ thread: random.below(2) });
        await node.pass();
      }
      node.publish();
      const owed = { fromMs: beganMs, toMs: node.dateMs - LOST_MS_MAX };
      if (round % 2 === 0) node.deleteBefore((owedFromMs = beganMs + 1));
      else node.nowMs += HOUR_MS;
      node.archive.tick([]);
      for (let turns = random.below(4); turns > 0; turns--) await nextTurn();
      unfinished += node.files('.tmp').length;
      await node.kill();
      node.start();
      await node.finishWork();
      const fromMs = Math.max(owedFromMs, owed.fromMs);
      expect(faultsOf(node.ledgerOf(), await node.read(), { ...owed, fromMs }), `round ${round}`).toEqual([]);
      expect(node.files('.tmp')).toEqual([]);
    }
    expect(unfinished).toBeGreaterThan(0);
  });

  it.each(['.log', '.parquet'])(
    'duplicates nothing if it leaves a %s file beside its replacement',
    async ending => {
      const node = new TestNode();
      node.publish();
      const kept = node.publish();
      await node.pass();
      if (ending === '.parquet') await node.pass(HOUR_MS);
      const [path] = node.files(ending) as [string];
      const bytes = readFileSync(path);
      node.deleteBefore(node.beganMs + 1);
      await node.finishWork();
      writeFileSync(path, bytes);
      await node.restart();
      expect([await textsOf(node), existsSync(path)]).toEqual([[kept], false]);
    },
  );

  it('is a gap for a tenant whose recording has ended just before', async () => {
    const node = new TestNode();
    await node.addFile();
    node.publish();
    node.configure(withSettings({ filters: [] }));
    await node.kill();
    node.start();
    expect((await node.check()).faults).toEqual([]);
  });

  it('soon after a slow start is a gap for the messages that have waited', async () => {
    const node = new TestNode();
    await node.addFile();
    await node.stop();
    node.publish();
    node.start();
    await node.kill();
    node.start();
    expect(await node.check()).toEqual({ faults: [], reasons: ['crash'] });
  });

  it.each([false, true])(
    'of the archive thread loses and repeats no batch that has no receipt (it was written: %s)',
    async isWritten => {
      const node = new TestNode();
      const [thread] = node.threads as [TestThread];
      const texts = [await node.addFile(), node.publish()];
      await thread.loseReceipt(isWritten);
      // These fill several batches while no archive thread exists.
      for (let count = 0; count < 5; count++) texts.push(node.publish({ bytes: MIB }));
      thread.connect(node.archive, 32 * MIB);
      await node.restart();
      const rows = node.files('.parquet').reduce((sum, path) => sum + rowCountOf(path), 0);
      expect([await textsOf(node), rows]).toEqual([texts, texts.length]);
    },
  );

  it('of an mqtt thread is a gap, and costs the other threads nothing', async () => {
    const node = new TestNode(undefined, { threads: 2 });
    const first = await node.addFile();
    node.publish({ thread: 1 });
    const second = node.publish();
    await node.threads.pop()!.cut();
    await node.pass();
    expect(await node.check()).toEqual({ faults: [], reasons: ['crash'] });
    expect(await textsOf(node)).toEqual([first, second]);
  });
});

describe('overload', () => {
  it('drops the messages beyond the bound of a thread, counts them and reports a gap', async () => {
    const node = new TestNode(undefined, { unconfirmedBytesMax: MIB });
    for (let count = 0; count < 100; count++) node.publish({ bytes: 100_000 });
    await node.pass();
    const found = await textsOf(node);
    expect(found.length).toBeLessThan(15);
    expect(node.archive.status.folders).toMatchObject([
      {
        recordedMessages: found.length,
        droppedMessages: 100 - found.length,
        problem: expect.stringContaining('faster'),
      },
    ]);
    const later = node.publish();
    await node.restart();
    expect(await node.check()).toEqual({ faults: [], reasons: ['overload'] });
    expect(await textsOf(node)).toContain(later);
  });

  it('leaves out only a message of more than 2 MiB', async () => {
    const node = new TestNode();
    const [first, , last] = [2 * MIB - 100, 2 * MIB, 0].map(bytes => node.publish({ bytes }));
    await node.pass();
    expect(node.archive.status.folders).toMatchObject([{ droppedMessages: 1, problem: undefined }]);
    await node.restart();
    expect(await node.check()).toEqual({ faults: [], reasons: ['too-large'] });
    expect(await textsOf(node)).toEqual([first, last]);
  });

  it('of an mqtt thread is a gap until its messages arrive', async () => {
    const node = new TestNode();
    node.publish();
    node.nowMs += 20 * SECOND_MS;
    expect(await node.check()).toEqual({ faults: [], reasons: ['overload'] });
    await node.pass();
    expect(await node.check()).toEqual(COMPLETE);
  });
});

describe('damage', () => {
  it.each<[string, (path: string) => void]>([
    ['is cut short', path => truncateSync(path, 100)],
    ['has a wrong byte', path => flipByte(path, 40)],
    ['is removed', path => rmSync(path)],
  ])('costs only its own messages if a Parquet file %s', async (_, damage) => {
    const node = new TestNode();
    const [first, , last] = [await node.addFile(), await node.addFile(), await node.addFile()];
    damage(node.files('.parquet')[1]!);
    expect(await node.check()).toEqual({ faults: [], reasons: ['damaged'] });
    expect(await textsOf(node)).toEqual([first, last]);
  });

  it('is assumed of a file only after two threads have died of it, and the file stays', async () => {
    const guard = new FileGuard();
    const node = new TestNode(undefined, { guard: guard.state });
    const texts = [await node.addFile(), await node.addFile()];
    const [path] = node.files('.parquet') as [string];
    for (const expected of [texts, texts.slice(1)]) {
      expect(guard.blame()).toBeUndefined();
      guard.current = basename(path);
      guard.blame();
      await node.restart();
      expect([await textsOf(node), (await node.check()).faults]).toEqual([expected, []]);
    }
    expect(existsSync(path)).toBe(true);
  });

  it('of any one bit of a Parquet file is noticed', async () => {
    const node = new TestNode();
    await node.addFile();
    const [path] = node.files('.parquet') as [string];
    const [intact, view] = [readFileSync(path), new RecordView(Buffer.alloc(1000))];
    const read = () =>
      readParquet(path, { filter: 'a/b', clientId: Buffer.from('device') }, view, () => undefined);
    read();
    for (let at = 0; at < intact.length; at++) {
      writeFileSync(path, intact.with(at, intact[at]! ^ (1 << (at % 8))), { flag: 'r+' });
      expect(read, `byte ${at}`).toThrow();
    }
  });

  it.each([false, true])('of a log keeps the blocks before it (found at a start: %s)', async isAtStart => {
    const node = new TestNode();
    const first = node.publish();
    await node.pass();
    node.publish();
    await node.pass(30 * SECOND_MS);
    if (isAtStart) await node.kill();
    flipByte(node.files('.log')[0]!, statSync(node.files('.log')[0]!).size - 1);
    if (isAtStart) node.start();
    expect((await node.check()).faults).toEqual([]);
    await node.restart();
    expect([(await node.check()).faults, await textsOf(node)]).toEqual([[], [first]]);
  });

  it.skipIf(lacksProc()).each([false, true])(
    'is not assumed of a log that cannot be read, which holds up no later one (at a start: %s)',
    async isAtStart => {
      const node = new TestNode();
      const first = node.publish();
      await node.pass();
      await node.pass(30 * SECOND_MS);
      if (isAtStart) await node.kill();
      const [log] = node.files('.log') as [string];
      renameSync(log, `${log}-away`);
      // Reading either fails, with EISDIR or EIO. A start needs a size, which the files in /proc lack.
      symlinkSync(isAtStart ? node.dir : '/proc/self/mem', log);
      if (isAtStart) node.start();
      await node.pass(HOUR_MS);
      await node.pass(HOUR_MS);
      const later = await node.addFile();
      const { faults, reasons } = await node.check();
      expect([faults, reasons.includes('damaged'), await textsOf(node)]).toEqual([[], true, [later]]);
      expect([node.files('.log'), node.files('.parquet').length]).toEqual([[log], 1]);
      renameSync(`${log}-away`, log);
      await node.pass(HOUR_MS);
      expect([await textsOf(node), node.files('.log')]).toEqual([[first, later], []]);
    },
  );

  it.each(['acme/_state.json', 'watermark.bin'])('of %s keeps the messages, and hides no gap', async file => {
    const node = new TestNode();
    const kept = await node.addFile();
    node.publish({ bytes: 2 * MIB });
    await node.stop();
    flipByte(join(node.dir, file), 0);
    node.nowMs += SECOND_MS;
    node.start();
    expect([(await node.check()).faults, await textsOf(node)]).toEqual([[], [kept]]);
  });

  it('by the removal of the whole directory is a gap, also after a restart', async () => {
    const node = new TestNode();
    await node.addFile();
    rmSync(node.dir, { recursive: true });
    node.publish();
    await node.pass(5 * SECOND_MS);
    const later = await node.addFile();
    await node.restart();
    expect([(await node.check()).faults, await textsOf(node)]).toEqual([[], [later]]);
  });

  it('by the removal of a file from a stopped node is a gap', async () => {
    const node = new TestNode();
    const [first, , last] = [await node.addFile(), await node.addFile(), await node.addFile()];
    await node.stop();
    rmSync(node.files('.parquet')[1]!);
    node.start();
    expect(await node.check()).toEqual({ faults: [], reasons: ['damaged'] });
    expect(await textsOf(node)).toEqual([first, last]);
  });
});

describe('the directory', () => {
  it('takes copies of finished files, whose time is a gap of its own kind', async () => {
    const node = new TestNode();
    const texts = [await node.addFile(), await node.addFile()];
    await node.stop();
    for (const name of ['acme/_state.json', 'watermark.bin']) rmSync(join(node.dir, name));
    node.start();
    texts.push(await node.addFile());
    await node.restart();
    expect([await textsOf(node), await node.check()]).toEqual([texts, { faults: [], reasons: ['restored'] }]);
  });

  it('is refused to a second archive until the first has closed it', async () => {
    const node = new TestNode();
    node.publish();
    await node.pass();
    expect(() => node.start()).toThrow('another node');
    await node.restart();
    expect(await node.check()).toEqual(COMPLETE);
  });

  it('is used with a warning if it cannot be locked', async () => {
    const node = new TestNode();
    await node.stop();
    rmSync(join(node.dir, 'node.lock'));
    mkdirSync(join(node.dir, 'node.lock'));
    node.start();
    await node.addFile();
    expect([await node.check(), node.warnings]).toEqual([COMPLETE, [expect.stringContaining('cannot lock')]]);
  });

  it('hides the names of all files but the Parquet files', async () => {
    const node = new TestNode();
    const others = () => readdirSync(node.folderOf()).filter(name => !name.endsWith('.parquet'));
    const texts = [await node.addFile()];
    await node.restart();
    texts.push(node.publish());
    await node.pass();
    expect(others().sort()).toEqual([expect.stringMatching(/^_\d.*log$/), '_state.json']);
    await node.restart();
    expect([others(), await textsOf(node), await node.check()]).toEqual([['_state.json'], texts, COMPLETE]);
  });

  it('records on if a folder cannot be renamed', async () => {
    const plans = [TENANT, 'other'].map(tenant => ({ tenant, settings: SETTINGS }));
    const node = new TestNode(plans);
    await node.stop();
    for (const folder of [node.folderOf(), join(node.dir, 'other')])
      renameSync(join(folder, '_state.json'), join(folder, 'state.json'));
    mkdirSync(join(node.folderOf(), 'state.json.new'));
    node.start();
    const text = node.publish();
    await node.pass();
    expect([await textsOf(node), node.warnings]).toEqual([
      [text],
      [expect.stringContaining('cannot rename')],
    ]);
    expect(readdirSync(join(node.dir, 'other'))).toEqual(['_state.json']);
  });

  it('gets the present names for its own files only, also after an interrupted renaming', async () => {
    const node = new TestNode();
    const texts = [await node.addFile(), node.publish()];
    await node.pass();
    await node.kill();
    const [log] = node.files('.log') as [string];
    renameSync(log, join(node.folderOf(), basename(log).slice(1)));
    const foreign = join(node.dir, 'other/state.json');
    mkdirSync(join(node.dir, 'other'));
    writeFileSync(foreign, '{}');
    node.start();
    expect([await textsOf(node), existsSync(foreign)]).toEqual([texts, true]);
  });
});

describe('retention', () => {
  it('deletes a file when all its messages have expired, also after the recording has ended', async () => {
    const node = new TestNode(withSettings({ keepDays: 1 }));
    const [first, second] = [await node.addFile(), await node.addFile()];
    await node.pass(DAY_MS - 2 * HOUR_MS);
    expect(await textsOf(node)).toEqual([first, second]);
    await node.pass(HOUR_MS);
    expect([await textsOf(node), await node.check()]).toEqual([
      [second],
      { faults: [], reasons: ['deleted'] },
    ]);
    node.configure([]);
    expect(await textsOf(node)).toEqual([second]);
    await node.pass(HOUR_MS + 1);
    expect(await textsOf(node)).toEqual([]);
    await node.pass(2 * DAY_MS);
    await node.stop();
    expect(readdirSync(node.dir)).toEqual([]);
  });

  it('keeps the gaps and the peers of an empty folder, whose recording has ended', async () => {
    const node = new TestNode();
    node.archive.tick(['b']);
    await node.addFile();
    node.configure(withSettings({ filters: [] }));
    node.deleteBefore(node.dateMs);
    await node.pass(DAY_MS);
    await node.restart();
    expect(await node.check()).toEqual({ faults: [], reasons: ['deleted', 'not-recording'] });
    expect(node.archive.status.peers).toMatchObject([{ name: 'b' }]);
  });

  it('deletes the oldest files beyond the size limit, and no foreign file', async () => {
    const node = new TestNode(withSettings({ bytesMax: 16 * MIB }));
    writeFileSync(join(node.folderOf(), 'notes.parquet'), '');
    const texts: string[] = [];
    for (let count = 0; count < 40; count++) {
      texts.push(node.publish({ bytes: MIB / 2 }));
      await node.pass();
      await node.pass();
      expect(node.files('').reduce((sum, path) => sum + statSync(path).size, 0)).toBeLessThan(16 * MIB);
    }
    const found = await textsOf(node);
    expect(found.length).toBeGreaterThan(24);
    expect(found).toEqual(texts.slice(-found.length));
    expect(await node.check()).toEqual({ faults: [], reasons: ['deleted'] });
    expect(node.files('notes.parquet')).toHaveLength(1);
  });
});

describe('the clock', () => {
  it.each([365 * DAY_MS, -365 * DAY_MS])(
    'deletes nothing when it steps by %i ms, and the step is a gap',
    async stepMs => {
      const node = new TestNode();
      const texts = [await node.addFile(), node.publish()];
      node.aheadMs = stepMs;
      texts.push(await node.addFile());
      await node.restart();
      texts.push(await node.addFile());
      expect((await textsOf(node)).sort()).toEqual(texts);
      expect((await node.check()).reasons).toContain('clock-step');
      await node.pass(8 * DAY_MS);
      expect(node.files('.parquet')).toEqual([]);
    },
  );

  it('hides no crash when it is set back before the restart', async () => {
    const node = new TestNode();
    await node.addFile();
    await node.pass(50 * SECOND_MS);
    node.publish();
    await node.kill();
    node.aheadMs = -10 * 60 * SECOND_MS;
    node.start();
    expect((await node.check()).faults).toEqual([]);
  });

  it('does not let a deletion take the messages that are recorded after it is set back', async () => {
    const node = new TestNode();
    node.aheadMs = DAY_MS;
    await node.addFile();
    node.deleteBefore(node.dateMs);
    await node.pass(HOUR_MS);
    node.aheadMs = 0;
    const later = await node.addFile();
    await node.restart();
    expect(await textsOf(node)).toEqual([later]);
  });
});

describe('a deletion', () => {
  it.each([false, true])(
    'removes the bytes of exactly the earlier messages (the node is down: %s)',
    async isDown => {
      const node = new TestNode();
      await node.addFile();
      node.publish();
      const beforeMs = node.dateMs;
      const kept = [await node.addFile(), await node.addFile()];
      if (isDown) await node.stop();
      node.deleteBefore(beforeMs);
      if (isDown) node.start();
      expect(await textsOf(node)).toEqual(kept);
      await node.finishWork();
      expect(node.archive.status.folders).toMatchObject([{ isDeleting: false }]);
      expect(await node.check()).toEqual({ faults: [], reasons: ['deleted'] });
      expect(await textsInFiles(node)).toEqual(kept);
    },
  );

  it.each([1, HOUR_MS])(
    'takes the messages that are still in an mqtt thread, %i ms before the archive works again',
    async hungMs => {
      const node = new TestNode();
      node.publish();
      const deletion = { beforeMs: node.dateMs, atMs: node.nowMs };
      node.configure([{ tenant: TENANT, settings: SETTINGS, deletion }], () => (node.nowMs += hungMs));
      const kept = node.publish();
      await node.pass();
      expect(await textsOf(node)).toEqual([kept]);
      expect(await textsInFiles(node)).toEqual([kept]);
    },
  );

  it('takes the messages of a log that is being converted', async () => {
    const node = new TestNode();
    node.publish();
    const kept = node.publish();
    await node.pass();
    node.nowMs += HOUR_MS;
    node.archive.tick([]);
    expect(node.files('.tmp')).toHaveLength(1);
    node.deleteBefore(node.beganMs + 1);
    await node.finishWork();
    expect(await textsInFiles(node)).toEqual([kept]);
  });

  it('takes the files of a tenant that is no longer recorded, although its state is damaged', async () => {
    const node = new TestNode();
    await node.addFile();
    await node.stop();
    flipByte(node.files('state.json')[0]!, 0);
    node.plans = [{ tenant: TENANT }];
    node.deleteBefore(node.dateMs);
    node.start();
    expect(await textsInFiles(node)).toEqual([]);
  });
});

describe('tenants', () => {
  const DELETING = [{ tenant: TENANT, erasedAtMs: Number.MAX_SAFE_INTEGER }];

  it('stay apart and inside the directory, whatever their names are', async () => {
    const tenants = [
      'acme',
      'Acme',
      '..',
      '../x',
      '/',
      '.',
      'a\\b',
      'con',
      'watermark.bin',
      '😀',
      'x'.repeat(255),
    ];
    const node = new TestNode(tenants.map(tenant => ({ tenant, settings: SETTINGS })));
    for (const tenant of [...tenants, ...tenants, 'not recorded']) node.publish({ tenant });
    await node.restart();
    for (const tenant of tenants) expect(await node.check(tenant), tenant).toEqual(COMPLETE);
    expect(readdirSync(join(node.dir, '..'))).toEqual(['archive']);
    const folders = readdirSync(node.dir).filter(name => statSync(join(node.dir, name)).isDirectory());
    expect(new Set(folders.map(name => name.toLowerCase())).size).toBe(tenants.length);
  });

  it.runIf(IS_POSIX)('have files that only the user of the broker may read', async () => {
    const node = new TestNode();
    await node.addFile();
    node.publish();
    await node.pass();
    node.archive.tick(['b']);
    const paths = ['', ...(readdirSync(node.dir, { recursive: true }) as string[])];
    expect(paths).toHaveLength(8);
    expect(paths.filter(path => (statSync(join(node.dir, path)).mode & 0o077) !== 0)).toEqual([]);
  });

  it('leave nothing behind when they are deleted during a conversion', async () => {
    const node = new TestNode();
    await node.addFile();
    node.publish();
    await node.pass();
    node.nowMs += HOUR_MS;
    node.archive.tick([]);
    expect(node.files('.tmp')).toHaveLength(1);
    node.configure(DELETING);
    expect(existsSync(node.folderOf())).toBe(false);
    await node.finishWork();
    expect([existsSync(node.folderOf()), node.warnings]).toEqual([false, []]);
  });

  it.each([
    { isDamaged: false, settings: SETTINGS },
    { isDamaged: false, settings: undefined },
    { isDamaged: true, settings: SETTINGS },
    { isDamaged: true, settings: undefined },
  ])('lose their files on a node that was down: %j', async ({ isDamaged, settings }) => {
    const node = new TestNode();
    await node.addFile();
    await node.stop();
    if (isDamaged) flipByte(node.files('state.json')[0]!, 0);
    node.plans = [{ tenant: TENANT, settings, erasedAtMs: node.nowMs++ }];
    node.start();
    expect(await textsOf(node)).toEqual([]);
    expect(existsSync(node.folderOf()) && readdirSync(node.folderOf())).toEqual(
      settings ? ['_state.json'] : false,
    );
  });

  it('do not pass the messages that are still in an mqtt thread to a new tenant with their name', async () => {
    const node = new TestNode();
    node.publish();
    node.configure(DELETING);
    const erasedAtMs = node.nowMs++;
    node.configure([{ tenant: TENANT, settings: SETTINGS, erasedAtMs }]);
    const own = node.publish();
    await node.pass();
    expect(await textsOf(node)).toEqual([own]);
  });

  it('are recorded although a restored backup dates their deletion in the future', async () => {
    const node = new TestNode([{ tenant: TENANT, settings: SETTINGS, erasedAtMs: Date.UTC(2040, 0) }]);
    const own = await node.addFile();
    await node.restart();
    expect(await textsOf(node)).toEqual([own]);
  });
});
