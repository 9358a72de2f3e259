import {
  appendFileSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { FileJournal } from '../../../../src/broker/records/io/journal.js';
import { type RecordKind, Records, RecordsError } from '../../../../src/broker/records/records.js';
import { type RecordMap, Replication } from '../../../../src/broker/records/replication.js';
import { IS_POSIX } from '../../../support/requirements.js';
import { cases, randomFor } from '../../../support/seed.js';
import { SILENT } from '../../../support/unit/admin/api/calls.js';

const COUNT: RecordKind<number> = {
  name: 'count',
  read: json => (typeof json === 'number' ? json : undefined),
};
const increment = (count = 0) => count + 1;

describe('the records of a standalone node', () => {
  let directory: string;
  let file: string;
  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'shoalmq-records-'));
    file = join(directory, 'records.jsonl');
    return () => rmSync(directory, { recursive: true, force: true });
  });
  const open = async () => new Records(await FileJournal.open(directory), SILENT);

  it('are updated one after the other, and survive a restart', async () => {
    const records = await open();
    await Promise.all(['a', 'a', 'b', 'a', 'c\n'].map(id => records.update(COUNT, id, increment)));
    expect(await records.update(COUNT, 'b', () => undefined)).toBe(1);
    expect([...(await open()).list(COUNT)]).toEqual([3, 1]);
    if (IS_POSIX) expect(statSync(file).mode & 0o777).toBe(0o600);
  });

  it('share a flush if they are written together', async () => {
    const journal = await FileJournal.open(directory);
    const flush = vi.spyOn(journal as never, 'flush');
    const records = new Records(journal, SILENT);
    await Promise.all(Array.from({ length: 64 }, (_, at) => records.update(COUNT, `${at}`, increment)));
    expect([flush.mock.calls.length, (await open()).stored.size]).toEqual([1, 64]);
  });

  it('lose only the unfinished change in a crash, and refuse other damage', async () => {
    await (await open()).update(COUNT, 'a', increment);
    appendFileSync(file, '["$records/count/a","7');
    await (await open()).update(COUNT, 'a', increment);
    expect((await open()).get(COUNT, 'a')).toBe(2);
    appendFileSync(file, 'damage\n');
    await expect(open()).rejects.toMatchObject({
      code: 'SHOAL_STORAGE_CORRUPT',
      message: expect.stringContaining('line 2 is damaged'),
    });
  });

  it('are refused or unchanged, whichever bit of their file is flipped', async () => {
    const journal = await FileJournal.open(directory);
    await journal.save('ban', { text: '"mallory"', isLocal: true });
    await journal.save('user', { text: '1', isLocal: true });
    await journal.save('user', undefined);
    const whole = readFileSync(file);
    for (let bit = 0; bit < 8 * whole.length; bit++) {
      const bytes = Buffer.from(whole);
      bytes[bit >> 3] ^= 1 << (bit & 7);
      writeFileSync(file, bytes);
      const opened = await FileJournal.open(directory).catch(({ code }) => code);
      if (opened !== 'SHOAL_STORAGE_CORRUPT') expect(opened.initial, `bit ${bit}`).toEqual(journal.initial);
    }
  });

  it('open from the file of release 0.5.0, which has no checksums', async () => {
    writeFileSync(
      file,
      '["$records/count/a","7",true]\n["$records/count/b","1",true]\n["$records/count/b"]\n',
    );
    expect([...(await open()).list(COUNT)]).toEqual([7]);
  });

  it('do not change if the change cannot be written', async () => {
    const records = await open();
    rmSync(directory, { recursive: true });
    await expect(records.update(COUNT, 'a', increment)).rejects.toMatchObject({ kind: 'unavailable' });
    mkdirSync(directory);
    await records.update(COUNT, 'b', increment);
    expect([records.get(COUNT, 'a'), (await open()).get(COUNT, 'a')]).toEqual([undefined, undefined]);
  });

  it('keep their file in proportion to their number', async () => {
    const journal = await FileJournal.open(directory);
    const save = (text: string) => journal.save('key', { text, isLocal: false });
    await save('first');
    await Promise.all(Array.from({ length: 2_000 }, (_, at) => save(`${at}`)));
    await save('last');
    expect(readFileSync(file, 'utf8')).toMatch(/^\["key","last",false,\d+\]\n$/);
  });

  it.each(['x'.repeat(600), 'a\0b', '\ud800'])('refuse an id that a cluster could not store', async id => {
    await expect((await open()).update(COUNT, id, increment)).rejects.toMatchObject({ kind: 'invalid' });
  });
});

/** A linearizable map with random delays and outages, and the nodes that replicate it. */
class World {
  readonly random = randomFor('replication');
  readonly entries = new Map<string, { text: string; revision: number }>();
  readonly replications: Replication[] = [];
  failureRate = 0;
  private revision = 0;

  async delay(): Promise<void> {
    for (let turns = this.random.below(12); turns > 0; turns--) await Promise.resolve();
  }

  private async call<T>(act: () => T): Promise<T> {
    await this.delay();
    const result = act();
    await this.delay();
    if (this.random.chance(this.failureRate)) throw new RecordsError('unavailable', 'no answer');
    return result;
  }

  readonly map: RecordMap = {
    get: key => this.call(() => this.entries.get(key) ?? { text: undefined, revision: 0 }),
    write: (key, text, revision) =>
      this.call(() => {
        if ((this.entries.get(key)?.revision ?? 0) !== revision) return false;
        if (text === undefined) this.entries.delete(key);
        else this.entries.set(key, { text, revision: ++this.revision });
        return true;
      }),
    pages: () => this.pages(),
  };

  private async *pages() {
    yield await this.call(() => [...this.entries].map(([key, { text }]) => [key, text] as const));
  }

  join(records = new Records(undefined, SILENT)): Records {
    const replication = new Replication({
      records,
      map: this.map,
      log: SILENT,
      nowMs: () => 0,
      onStatus: () => undefined,
      pause: () => this.delay(),
      announce: key => {
        for (const other of this.replications) void this.delay().then(() => other.refresh(key));
      },
    });
    records.authority = { ...records.authority, commit: (key, update) => replication.commit(key, update) };
    this.replications.push(replication);
    replication.refresh();
    return records;
  }

  /** All delays are microtasks, so nothing is left to do at the next turn of the event loop. */
  settled(): Promise<void> {
    return new Promise(resolve => setImmediate(resolve));
  }
}

describe('the records of a cluster', () => {
  it('lose no concurrent update', async () => {
    const world = new World();
    const nodes = [world.join(), world.join(), world.join()];
    await Promise.all([...nodes, ...nodes].map(records => records.update(COUNT, 'a', increment)));
    await world.settled();
    expect(nodes.map(records => records.get(COUNT, 'a'))).toEqual([6, 6, 6]);
  });

  it('are not all listed again because a small part of them has changed', async () => {
    const world = new World();
    const keys = Array.from({ length: 3_000 }, (_, at) => `$records/count/${at}`);
    for (const key of keys) world.entries.set(key, { text: '1', revision: 1 });
    const records = world.join();
    await world.settled();
    const pages = vi.spyOn(world.map, 'pages');
    for (const key of keys.slice(0, 300)) {
      world.entries.delete(key);
      world.replications[0].refresh(key);
    }
    await world.settled();
    expect([records.stored.size, pages.mock.calls.length]).toEqual([2_700, 0]);
  });

  it('become equal to the map on all nodes, although answers are lost', async () => {
    const world = new World();
    const { random } = world;
    const nodes = [world.join(), world.join(), world.join()];
    world.failureRate = 0.2;
    for (let round = 0; round < cases(50); round++) {
      const decide = () => (random.chance(0.3) ? () => undefined : increment);
      await Promise.allSettled(
        nodes.map(records => records.update(COUNT, random.pick(['a', 'b']), decide())),
      );
      await world.settled();
      const expected = [...world.entries].sort().map(([, { text }]) => Number(text));
      for (const records of nodes) expect([...records.list(COUNT)]).toEqual(expected);
    }
  });

  it('serve and keep those of a standalone node while they are being added', async () => {
    const world = new World();
    const newcomer = new Records(undefined, SILENT);
    for (let at = 0; at < 50; at++) await newcomer.update(COUNT, `${at}`, () => at);
    world.join(newcomer);
    const [replication] = world.replications;
    const keys = [...newcomer.stored.keys()];
    replication.tick();
    for (let turn = 0; turn < 10_000 && replication.status.state !== 'current'; turn++)
      await Promise.resolve();
    expect(world.entries.size).toBeLessThan(keys.length);
    for (const key of keys) replication.refresh(key);
    expect(await Promise.all(keys.map(key => replication.read(key)))).toEqual(keys.map((_, at) => `${at}`));
    await world.settled();
    expect([world.entries.size, newcomer.stored.size]).toEqual([keys.length, keys.length]);
  });

  it('apply updates to those of a standalone node that have not been added yet', async () => {
    const world = new World();
    const member = world.join();
    for (let round = 0; round < cases(50); round++) {
      const newcomer = new Records(undefined, SILENT);
      const [changed, deleted] = [`changed-${round}`, `deleted-${round}`];
      for (const id of [changed, deleted]) await newcomer.update(COUNT, id, () => 7);
      world.join(newcomer);
      // The updates start before, during or after the writes that add their records.
      while (world.random.chance(0.98)) await Promise.resolve();
      const previous = await Promise.all([
        newcomer.update(COUNT, changed, increment),
        newcomer.update(COUNT, deleted, () => undefined),
      ]);
      await world.settled();
      expect(previous).toEqual([7, 7]);
      for (const records of [member, newcomer])
        expect([records.get(COUNT, changed), records.get(COUNT, deleted)]).toEqual([8, undefined]);
      world.replications.pop().close();
    }
  });

  it('take over those of a standalone node, but not the stale copy of a returning node', async () => {
    const world = new World();
    const member = world.join();
    await member.update(COUNT, 'both', () => 1);
    const newcomer = new Records(undefined, SILENT);
    await newcomer.update(COUNT, 'both', () => 2);
    await newcomer.update(COUNT, 'own', () => 3);
    newcomer.cache('$records/count/deleted', '4');
    world.join(newcomer);
    await world.settled();
    expect([[...member.list(COUNT)], [...newcomer.list(COUNT)]]).toEqual([
      [1, 3],
      [1, 3],
    ]);
  });
});
