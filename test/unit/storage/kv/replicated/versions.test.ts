/** Stores of two releases with replicas of one range: the next release has a command that this one does not know. */
import { beforeAll, describe, expect, it, vi } from 'vitest';
import type { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import type { KvWriter } from '../../../../../src/storage/kv/engine/engine.js';
import { raiseCommand } from '../../../../../src/storage/kv/replicated/commands.js';
import { RaftStore } from '../../../../../src/storage/kv/replicated/raft-store.js';
import { RANGE_VERSION, RANGE_VERSION_MIN } from '../../../../../src/storage/kv/replicated/records.js';
import {
  Cluster,
  put,
  Registers,
  registerKey,
} from '../../../../support/unit/storage/kv/replicated/cluster.js';

const RANGE = 5;
const RECORDS = '../../../../../src/storage/kv/replicated/records.js';
const NEXT_VERSION = RANGE_VERSION + 1;

/** The modules of this release once more, but for the version that they can follow. */
async function nextRelease(): Promise<typeof RaftStore> {
  vi.resetModules();
  vi.doMock(RECORDS, async original => ({ ...(await original<object>()), RANGE_VERSION: NEXT_VERSION }));
  const next = await import('../../../../../src/storage/kv/replicated/raft-store.js');
  vi.doUnmock(RECORDS);
  vi.resetModules();
  return next.RaftStore;
}

const REMOVE = 0;

/** The next release's new command consists of an empty key and the key to remove. */
class NextRegisters extends Registers {
  override mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    if (input.bytes[input.position] !== REMOVE) return super.mutate(input, writer, output);
    input.u8();
    writer.remove(registerKey(Buffer.from(input.raw(input.remaining)).toString()));
  }
}

/** How the next release removes a key: as it always was done, where somebody may not know the new command. */
function remove(cluster: Cluster, key: string): void {
  const { version } = cluster.leaderOf(RANGE)!.store.replica(RANGE)!.descriptor!;
  const body =
    version < NEXT_VERSION ? put(key, '') : Buffer.concat([Uint8Array.of(REMOVE), Buffer.from(key)]);
  cluster.command(RANGE, body);
  cluster.run(1000);
}

function raise(cluster: Cluster): void {
  const { store } = cluster.leaderOf(RANGE)!;
  const replica = store.replica(RANGE)!;
  replica.proposeCommand(78, ++cluster.sequence, raiseCommand(replica.descriptor!.epoch, NEXT_VERSION));
  store.touch(replica);
  cluster.run(1000);
}

function versions(cluster: Cluster): (number | undefined)[] {
  return cluster.hosts.map(({ store }) => store.replica(RANGE)?.descriptor?.version);
}

describe('a range on stores of two releases', () => {
  let Next = RaftStore;
  beforeAll(async () => {
    Next = await nextRelease();
  });

  function begun(releases: readonly (typeof RaftStore)[]): Cluster {
    const service = { id: 0x72, coprocessor: (range: number) => new NextRegisters(range) };
    const cluster = new Cluster({ releases, service });
    cluster.found(RANGE);
    for (const key of ['a', 'b', 'c']) cluster.put(RANGE, key, `of ${key}`);
    return cluster;
  }

  it('uses the old format until all stores are upgraded and its version is raised', () => {
    const cluster = begun([Next, Next, RaftStore]);
    remove(cluster, 'a');
    for (const host of cluster.hosts) expect(cluster.held(host)).toEqual(['a=', 'b=of b', 'c=of c']);
    cluster.releases[2] = Next;
    cluster.restart(2);
    cluster.run(5000);
    expect(versions(cluster)).toEqual([RANGE_VERSION_MIN, RANGE_VERSION_MIN, RANGE_VERSION_MIN]);
    raise(cluster);
    expect(versions(cluster)).toEqual([NEXT_VERSION, NEXT_VERSION, NEXT_VERSION]);
    remove(cluster, 'b');
    for (const host of cluster.hosts) expect(cluster.held(host)).toEqual(['a=', 'c=of c']);
  });

  it('allows a downgrade before the version is raised, and none afterwards', () => {
    const cluster = begun([Next, Next, Next]);
    cluster.releases[1] = RaftStore;
    cluster.restart(1);
    cluster.put(RANGE, 'd', 'of d');
    cluster.run(5000);
    expect(cluster.held(cluster.hosts[1]!)).toContain('d=of d');
    cluster.releases[1] = Next;
    cluster.restart(1);
    cluster.run(5000);
    raise(cluster);
    cluster.releases[1] = RaftStore;
    const words = `has storage format ${NEXT_VERSION}, but this release supports only up to ${RANGE_VERSION}`;
    expect(() => cluster.restart(1)).toThrow(words);
  });

  it('keeps its version in a split, and stops a store that does not support it', () => {
    const cluster = begun([Next, Next, Next]);
    raise(cluster);
    const { store } = cluster.leaderOf(RANGE)!;
    const child = store.split(RANGE, cluster.epochOf(RANGE), 79, 1, registerKey('b'));
    cluster.until(() => cluster.leaderOf(child) !== undefined);
    expect(cluster.leaderOf(child)!.store.replica(child)!.descriptor!.version).toBe(NEXT_VERSION);
    const mixed = begun([Next, Next, RaftStore]);
    expect(() => raise(mixed)).toThrow('this release supports only up to');
  });
});
