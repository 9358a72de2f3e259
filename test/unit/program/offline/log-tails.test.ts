import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ByteReader } from '../../../../src/common/base/bytes.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { StoppedNodeDirs } from '../../../../src/program/offline/offline.js';
import { salvage } from '../../../../src/program/offline/salvage.js';
import { readSessionExport } from '../../../../src/storage/inbox/format/import-commands.js';
import { STORAGE_VERSION } from '../../../../src/storage/kv/io/data-dir.js';
import { LmdbEngine } from '../../../../src/storage/kv/io/lmdb-engine.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { entriesIn } from '../../../../src/storage/kv/kv.js';
import {
  attach,
  attachRequest,
  FOREVER,
  insert,
  insertRequest,
  readAttachReply,
  subscribe,
  subscribeRequest,
  to,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreCluster } from '../../../support/unit/storage/kv/store-cluster.js';
import { message, StoreHarness } from '../../../support/unit/storage/kv/store-harness.js';

const EVERYTHING = { start: Uint8Array.of(0), end: Uint8Array.of(0xff) };

function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoal-tails-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

async function dataDirOf({ engine }): Promise<string> {
  const dataDir = temporaryFolder();
  writeFileSync(join(dataDir, 'version'), `${STORAGE_VERSION}\n`);
  const copy = new LmdbEngine({ path: join(dataDir, 'ranges'), durability: 'async' });
  copy.writeUnflushed(writer => {
    for (const [key, value] of entriesIn(engine, EVERYTHING)) writer.put(key, value);
  });
  await copy.close();
  return dataDir;
}

/** A reader has one message. The followers have stored a second one, but never hear that it is committed. */
function withUnappliedMessage() {
  const cluster = new StoreCluster(3);
  const replicas = () => cluster.replicasOf(SERVICE.SESSIONS);
  const at = replicas().findIndex(replica => replica.isLeader);
  const leader = cluster.stores[at];
  const call = (op, write) => {
    const id = leader.ask(1, op, write);
    cluster.settle();
    return leader.reply(id);
  };
  const insert = text => call(OP.INBOX_INSERT, insertRequest(message('a/b', text)));
  const { attachment } = readAttachReply(
    call(OP.INBOX_ATTACH, attachRequest({ nowMs: leader.nowMs, clientId: 'reader', expirySeconds: FOREVER })),
  );
  call(OP.INBOX_SUBSCRIBE, subscribeRequest(attachment, to('#')));
  insert('one');
  cluster.pass(1000);
  const { lastIndex } = replicas()[at].log;
  cluster.passes = from => from !== at || replicas()[at].raft.commitIndex === lastIndex;
  expect(insert('two')).toBeDefined();
  const followers = cluster.stores.filter(store => store !== leader);
  expect(replicas().filter(({ log }) => log.applied < log.lastIndex)).toHaveLength(2);
  return { cluster, leader, followers, at };
}

const queuedIn = records =>
  Array.from(records, ({ body }) => readSessionExport(new ByteReader(body)).queue.map(({ seq }) => seq));

describe('an acknowledged message that is only in the logs', () => {
  it('is imported, and the directories stay as they are', async () => {
    const dataDirs = await Promise.all(withUnappliedMessage().followers.map(dataDirOf));
    const files = () => dataDirs.map(dataDir => readFileSync(join(dataDir, 'ranges', 'data.mdb')));
    const before = files();
    const stopped = await StoppedNodeDirs.open(dataDirs);
    const queued = queuedIn(stopped.records());
    await stopped.close();
    expect(queued).toEqual([[1, 2]]);
    expect(files().map((file, at) => file.equals(before[at]))).toEqual([true, true]);
  });

  it('is salvaged', async () => {
    const dataDir = await dataDirOf(withUnappliedMessage().followers[0]);
    const findings = [];
    let queued;
    const report = { damaged: words => findings.push(words), unverified() {} };
    await salvage(dataDir, temporaryFolder(), report, async records => {
      queued = queuedIn(records);
    });
    expect([queued, findings]).toEqual([[[1, 2]], []]);
  });

  it('is not displaced by the longer log of a former leader', async () => {
    const { cluster, leader, followers, at } = withUnappliedMessage();
    cluster.cutOff.add(at);
    for (let count = 0; count < 6; count++) {
      leader.ask(1, OP.INBOX_INSERT, insertRequest(message('a/b', 'never committed')));
      cluster.pass(100);
    }
    const formerLeader = await dataDirOf(leader);
    cluster.until(() =>
      cluster.replicasOf(SERVICE.SESSIONS).some((one, index) => index !== at && one.isLeader),
    );
    const stopped = await StoppedNodeDirs.open([
      formerLeader,
      ...(await Promise.all(followers.map(dataDirOf))),
    ]);
    const queued = queuedIn(stopped.records());
    await stopped.close();
    expect(queued).toEqual([[1, 2]]);
  });
});

describe('messages that lie in kept entries', () => {
  function storeWithThree(): StoreHarness {
    const store = new StoreHarness();
    subscribe(store, attach(store, { clientId: 'reader' }).attachment, to('#'));
    for (const text of ['one', 'two', 'three']) insert(store, text.padEnd(5000));
    return store;
  }

  it('are imported', async () => {
    const stopped = await StoppedNodeDirs.open([await dataDirOf(storeWithThree())]);
    const queued = queuedIn(stopped.records());
    await stopped.close();
    expect(queued).toEqual([[1, 2, 3]]);
  });

  it('are salvaged, except those of a damaged entry', async () => {
    const dataDir = await dataDirOf(storeWithThree());
    const file = join(dataDir, 'ranges', 'data.mdb');
    const bytes = readFileSync(file);
    bytes[bytes.indexOf('two  ')] ^= 1;
    writeFileSync(file, bytes);
    const findings = [];
    let queued;
    const report = { damaged: words => findings.push(words), unverified() {} };
    await salvage(dataDir, temporaryFolder(), report, async records => {
      queued = queuedIn(records);
    });
    expect(queued).toEqual([[1, 3]]);
    expect(findings).toEqual([
      expect.stringContaining('a part of the queue journal (the newest messages'),
      expect.stringContaining('a queued message of the session acme/reader is lost'),
    ]);
  });
});
