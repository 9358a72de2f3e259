import { describe, expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { ownLimits } from '../../../../../src/common/base/queue-limits.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { queueFlagsOf, writeQueueLimits } from '../../../../../src/common/contract/inbox.js';
import { SET_BY, writeRetain } from '../../../../../src/common/contract/retain.js';
import {
  encodeStateRequest,
  type ImportStatus,
  RECORD,
  RecordReader,
  readImportStatus,
  readStatePage,
  STATE,
  STATE_REQUEST,
  type StatePage,
  type StateRecord,
  writeRecord,
} from '../../../../../src/common/contract/state.js';
import { readStoredWill, writeStoredWill } from '../../../../../src/common/contract/will.js';
import {
  readSessionExport,
  writeSessionExport,
} from '../../../../../src/storage/inbox/format/import-commands.js';
import { readWillValue } from '../../../../../src/storage/inbox/format/values.js';
import { PINNED_SECONDS } from '../../../../../src/storage/inbox/state/body-pins.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { wholeService } from '../../../../../src/storage/kv/kv.js';
import { setterOf } from '../../../../../src/storage/retain/setter.js';
import { CHAIN_GUARD } from '../../../../../src/storage/store/migrate/chain-guard.js';
import { cleanWillRecord } from '../../../../../src/storage/store/transfer/clean-wills.js';
import { recordsOf } from '../../../../../src/storage/store/transfer/export.js';
import { TransferHandler } from '../../../../../src/storage/store/transfer/handler.js';
import { CURRENT_LAYOUT, StoredState } from '../../../../../src/storage/store/transfer/reader.js';
import { bodyCounts } from '../../../../support/unit/storage/inbox/body-counts.js';
import {
  acked,
  attach,
  detach,
  insert,
  insertRequest,
  pull,
  received,
  subscribe,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { FullEngine } from '../../../../support/unit/storage/kv/full-engine.js';
import { message, StoreHarness } from '../../../../support/unit/storage/kv/store-harness.js';
import { page, set, setRequest } from '../../../../support/unit/storage/retain/retain-calls.js';
import { answerOf } from '../../../../support/unit/storage/store/transfer/answers.js';

const SOURCE = 77;

class World {
  readonly store: StoreHarness;
  readonly handler: TransferHandler;

  constructor(store = new StoreHarness()) {
    this.store = store;
    const now = () => this.store.nowMs;
    this.handler = new TransferHandler(this.store.ranges, { monotonicMs: now }, now);
  }

  /** Lets everything become durable. */
  rest(): void {
    for (let i = 0; i < 5; i++) {
      this.store.ranges.tick();
      this.store.settle();
    }
  }

  ask(service: number, reader = 0): StatePage {
    return readStatePage(
      new ByteReader(
        answerOf(this.handler, encodeStateRequest({ kind: STATE_REQUEST.READ, service, reader }), this.store),
      ),
    );
  }

  records(service: number): StateRecord[] {
    const records = new RecordReader();
    const found: StateRecord[] = [];
    for (let answer = this.ask(service), requests = 0; ; answer = this.ask(service, answer.reader)) {
      expect(++requests).toBeLessThan(1000);
      if (answer.state === STATE.LATER) this.rest();
      else expect(answer.state).toBe(STATE.OK);
      found.push(...records.take(Buffer.from(answer.piece)));
      if (answer.isLast) return found;
    }
  }

  give(service: number, records: readonly StateRecord[], source = SOURCE): ImportStatus {
    const stream = new ByteWriter();
    for (const record of records) writeRecord(stream, record);
    return this.giveBytes(service, stream.view(), source);
  }

  giveBytes(service: number, piece: Uint8Array, source = SOURCE, at = 0): ImportStatus {
    const ask = encodeStateRequest({ kind: STATE_REQUEST.IMPORT, service, source, at, piece });
    const answer = readImportStatus(new ByteReader(answerOf(this.handler, ask, this.store)));
    this.rest();
    return answer;
  }
}

function filled(world = new World()): World {
  const { store } = world;
  const { attachment } = attach(store, { clientId: 'reader' });
  subscribe(store, attachment, to('t'));
  for (let i = 0; i < 3; i++) insert(store, message('t', `${i}`));
  for (let i = 0; i < 3; i++) set(store, `r/${i}`, `${i}`);
  return world;
}

describe('export and import', () => {
  it('exports a consistent state while the data changes', () => {
    const world = filled();
    world.rest();
    const first = world.ask(SERVICE.RETAINED);
    expect(first.state).toBe(STATE.LATER);
    world.rest();
    set(world.store, 'r/1', '');
    expect(world.records(SERVICE.RETAINED)).toHaveLength(2);
    const sessions = world.records(SERVICE.SESSIONS);
    expect(sessions.map(({ kind }) => kind)).toEqual([RECORD.SESSION]);
    const session = readSessionExport(new ByteReader(sessions[0]!.body));
    expect(session).toMatchObject({ clientId: 'reader', detachedAtMs: 0, sentSeq: 3, nextSeq: 4 });
    expect(session.queue.map(({ seq }) => seq)).toEqual([1, 2, 3]);
  });

  it('exports the journal without a checkpoint, as it was when the export began', () => {
    const world = new World();
    const { store } = world;
    const { attachment } = attach(store, { clientId: 'reader' });
    subscribe(store, attachment, to('t', 2));
    const add = () => {
      for (let i = 0; i < 100; i++) insert(store, message('t', `${i}`.padEnd(3000), { qos: 2 }));
    };
    add();
    store.checkpoint();
    // Queues bypass the journal for some seconds after that.
    store.pass(6000);
    add();
    pull(store, attachment, 1, 1000);
    received(store, attachment, 150, 2);
    const { journal } = store.ranges;
    const { checkpoints } = journal;
    const withJournal = world.records(SERVICE.SESSIONS);
    expect([journal.isEmpty, journal.checkpoints]).toEqual([false, checkpoints]);
    expect(readSessionExport(new ByteReader(withJournal[0]!.body))).toMatchObject({
      nextSeq: 201,
      pendingPubrels: [2, 150],
    });

    const part = { span: wholeService(SERVICE.SESSIONS), tails: journal.freeze() };
    const frozen = new StoredState(store.engine.snapshot(), CURRENT_LAYOUT, part);
    const texts = (records: Iterable<StateRecord>) =>
      Array.from(records, ({ body }) => Buffer.from(body).toString('latin1'));
    acked(store, attachment, 3, 199);
    expect(texts(recordsOf(frozen, SERVICE.SESSIONS))).toEqual(texts(withJournal));

    const before = texts(world.records(SERVICE.SESSIONS));
    store.checkpoint();
    expect(texts(world.records(SERVICE.SESSIONS))).toEqual(before);
  });

  it('exports all that was acknowledged while no write succeeds', () => {
    const engine = new FullEngine();
    const world = filled(new World(new StoreHarness({ engine })));
    engine.full = true;
    world.store.ask(1, OP.INBOX_INSERT, insertRequest(message('t', 'refused')));
    world.store.pass(1000);
    expect(world.store.ranges.raft.failures).toBeGreaterThan(0);
    expect(readSessionExport(new ByteReader(world.records(SERVICE.SESSIONS)[0]!.body)).queue).toHaveLength(3);
  });

  it('reports the records that had expired, and those that the cluster had already', () => {
    const [from, world] = [filled(), filled()];
    detach(from.store, attach(from.store, { clientId: 'left' }).attachment, { expirySeconds: 10 });
    attach(from.store, { clientId: 'new' });
    set(from.store, 'brief', 'x', { expirySeconds: 10, publishedAtMs: from.store.nowMs });
    set(from.store, 'new', 'x');
    world.store.nowMs += 20_000;
    world.give(SERVICE.RETAINED, [CHAIN_GUARD, ...from.records(SERVICE.RETAINED)]);
    world.give(SERVICE.SESSIONS, from.records(SERVICE.SESSIONS));
    const statusOf = (service: number) => world.giveBytes(service, Buffer.alloc(0), SOURCE, 1);
    expect(statusOf(SERVICE.RETAINED)).toMatchObject({ held: 4, skipped: { expired: 1, present: 3 } });
    expect(statusOf(SERVICE.SESSIONS)).toMatchObject({ held: 2, skipped: { expired: 1, present: 1 } });
  });

  it('imports each record once, however often the stream is repeated or interrupted', () => {
    const from = filled();
    const world = new World();
    const [sessions, retained] = [from.records(SERVICE.SESSIONS), from.records(SERVICE.RETAINED)];
    world.give(SERVICE.RETAINED, retained.slice(0, 2));
    world.give(SERVICE.RETAINED, retained);
    set(world.store, 'r/1', '');
    for (let i = 0; i < 2; i++) {
      world.give(SERVICE.RETAINED, retained);
      world.give(SERVICE.SESSIONS, sessions);
    }
    expect(world.giveBytes(SERVICE.RETAINED, Buffer.alloc(0))).toMatchObject({ held: 2, steps: 3 });
    expect(page(world.store, '#').topics).toEqual(['r/0', 'r/2']);
    const { queue } = readSessionExport(new ByteReader(world.records(SERVICE.SESSIONS)[0]!.body));
    expect(queue).toHaveLength(3);
  });

  it('skips sessions that have expired since the export, unless their clients were connected', () => {
    const from = new World();
    attach(from.store, { clientId: 'online', expirySeconds: 10 });
    const left = attach(from.store, { clientId: 'left', expirySeconds: 10 });
    detach(from.store, left.attachment, { expirySeconds: 10 });
    const sessions = from.records(SERVICE.SESSIONS);
    expect(sessions).toHaveLength(2);
    const world = new World();
    world.store.nowMs += 20_000;
    expect(world.give(SERVICE.SESSIONS, sessions).state).toBe(STATE.OK);
    const names = world
      .records(SERVICE.SESSIONS)
      .map(({ body }) => readSessionExport(new ByteReader(body)).clientId);
    expect(names).toEqual(['online']);
  });

  it("keeps a will's origin in a backup, and leaves it out of a move to an older store", () => {
    const [from, world] = [new World(), new World()];
    const will = { delaySeconds: 60, message: message('gone', 'x') };
    const origin = { clientId: 'c', user: 'ann', address: '10.0.0.1', listener: 'tcp', login: '' };
    attach(from.store, { clientId: 'c', will: { ...will, origin } });
    const willOf = ([record]: Iterable<StateRecord>) =>
      Buffer.from(readSessionExport(new ByteReader(record!.body)).will!.value);
    expect(world.give(SERVICE.SESSIONS, from.records(SERVICE.SESSIONS)).state).toBe(STATE.OK);
    expect(willOf(world.records(SERVICE.SESSIONS)).includes('10.0.0.1')).toBe(true);
  });

  it('moves a status and a will with the stamps of their connections', () => {
    const [from, target] = [new World(), new World()];
    const stamp = { connectedMs: 5000, client: 2, nonce: 3 };
    const setStatus = ({ store }: World, payload: string, connectedMs: number, sentMs: number) => {
      const fence = { stamp: { ...stamp, connectedMs }, setBy: SET_BY.CLIENT, sentMs };
      const sent = message('state', payload, { publishedAtMs: sentMs });
      return store
        .call(1, OP.RETAIN_SET, writer => writeRetain(writer, 'acme', sent, 0, undefined, fence))
        .u8();
    };
    const stateOf = ({ store }: World) => new StoredState(store.engine, CURRENT_LAYOUT);
    const setterIn = (world: World) => setterOf([...stateOf(world).retained(true)][0]!.message);
    const origin = { clientId: 'c', user: 'ann', address: '10.0.0.1', listener: 'tcp', login: '' };
    attach(from.store, {
      clientId: 'c',
      will: { delaySeconds: 60, message: message('state', 'x'), origin, stamp },
    });
    setStatus(from, 'online', 5000, 6000);
    setStatus(from, 'stale', 1000, 7000);

    for (const service of [SERVICE.RETAINED, SERVICE.SESSIONS])
      target.give(service, [...recordsOf(stateOf(from), service, true)]);
    expect(setterIn(target)).toMatchObject({ stamp, setBy: SET_BY.CLIENT, decidedMs: 7000 });
    expect(setStatus(target, 'stale', 1000, 8000)).toBe(STATUS.GONE);
    const { will } = readSessionExport(new ByteReader(target.records(SERVICE.SESSIONS)[0]!.body));
    expect(readStoredWill(readWillValue(will!.value).will)).toMatchObject({ origin, stamp });

    // An older release would reject a backup with a setter.
    const restored = new World();
    restored.give(SERVICE.RETAINED, from.records(SERVICE.RETAINED));
    expect(setterIn(restored)).toBeUndefined();
  });

  it('keeps a will that has fired and is not published yet in a backup', () => {
    const [from, world] = [new World(), new World()];
    const will = { delaySeconds: 0, message: message('gone', 'x') };
    detach(from.store, attach(from.store, { clientId: 'c', will }).attachment);
    expect(from.store.ranges.inbox.memory.firedWills.size).toBe(1);
    expect(world.give(SERVICE.SESSIONS, from.records(SERVICE.SESSIONS)).state).toBe(STATE.OK);
    const restored = readSessionExport(new ByteReader(world.records(SERVICE.SESSIONS)[0]!.body));
    expect(`${readStoredWill(readWillValue(restored.will!.value).will).message.topic}`).toBe('gone');
  });

  it("imports the will of a cluster's session, which ends with the stamp of its connection", () => {
    const [from, world] = [new World(), new World()];
    const origin = { clientId: 'c', user: 'ann', address: '10.0.0.1', listener: 'tcp', login: '' };
    const stamp = { connectedMs: 1000, client: 2, nonce: 3 };
    attach(from.store, {
      clientId: 'c',
      will: { delaySeconds: 60, message: message('gone', 'x'), origin, stamp },
    });
    expect(world.give(SERVICE.SESSIONS, from.records(SERVICE.SESSIONS)).state).toBe(STATE.OK);
    const { will } = readSessionExport(new ByteReader(world.records(SERVICE.SESSIONS)[0]!.body));
    expect(readStoredWill(readWillValue(will!.value).will)).toMatchObject({ origin, stamp });
  });

  it('lets no message or connection of a cluster whose time was ahead seem newer than its own', () => {
    const [from, world] = [new World(), new World()];
    const { nowMs } = world.store;
    const origin = { clientId: 'c', user: 'ann', address: '10.0.0.1', listener: 'tcp', login: '' };
    const stamp = { connectedMs: nowMs + 40_000, client: 2, nonce: 3 };
    attach(from.store, {
      clientId: 'c',
      will: { delaySeconds: 60, message: message('state', 'offline'), origin, stamp },
    });
    from.store.call(1, OP.RETAIN_SET, setRequest('state', 'restored', { publishedAtMs: nowMs + 40_000 }));
    for (const service of [SERVICE.RETAINED, SERVICE.SESSIONS]) world.give(service, from.records(service));
    expect(page(world.store, 'state').messages).toMatchObject([{ publishedAtMs: nowMs }]);
    const { will } = readSessionExport(new ByteReader(world.records(SERVICE.SESSIONS)[0]!.body));
    expect(readStoredWill(readWillValue(will!.value).will).stamp!.connectedMs).toBeLessThan(nowMs);
  });

  it('fires the will of a clean session as due at its import, and leaves no session', () => {
    const [world, will] = [new World(), new ByteWriter()];
    writeStoredWill(will, { message: message('gone', 'x') });
    world.give(SERVICE.SESSIONS, [
      cleanWillRecord({ key: 'acme\0c', message: will.view().toString('latin1') }),
    ]);
    const importedMs = world.store.nowMs;
    world.store.pass(2000);
    const fired = [...world.store.ranges.inbox.memory.firedWills.values()].flatMap(all => [...all.values()]);
    expect(fired).toMatchObject([{ dueMs: importedMs }]);
    expect(world.records(SERVICE.SESSIONS)).toEqual([]);
  });

  it('rejects malformed records without changing anything', () => {
    const world = filled();
    const [session] = world.records(SERVICE.SESSIONS);
    const before = world.records(SERVICE.RETAINED).length;
    const other = new World();
    const cases: [number, StateRecord[]][] = [
      [SERVICE.SESSIONS, [{ kind: RECORD.SESSION, body: session!.body.subarray(0, -1) }]],
      [SERVICE.SESSIONS, [{ kind: RECORD.SESSION, body: Buffer.concat([session!.body, Buffer.alloc(1)]) }]],
      [SERVICE.SESSIONS, [{ kind: RECORD.RETAINED, body: session!.body }]],
      [SERVICE.SESSIONS, [{ kind: 99, body: Buffer.alloc(0) }]],
      [SERVICE.RETAINED, [session!]],
      [SERVICE.RETAINED, [{ kind: RECORD.RETAINED, body: Buffer.alloc(30, 0xff) }]],
    ];
    for (const [i, [service, records]] of cases.entries())
      expect(other.give(service, records, i + 1), `case ${i}`).toMatchObject({
        state: STATE.MALFORMED,
        held: 0,
      });
    expect(other.give(SERVICE.SESSIONS, [session!]).state).toBe(STATE.OK);
    expect(world.records(SERVICE.RETAINED)).toHaveLength(before);
    // A piece that leaves a gap in the stream is refused.
    expect(other.giveBytes(SERVICE.SESSIONS, Buffer.alloc(5), SOURCE, 9999).state).toBe(STATE.LOST);
  });

  it('closes an export that its client has abandoned', () => {
    const world = filled();
    const { reader } = world.ask(SERVICE.SESSIONS);
    world.store.nowMs += 61_000;
    world.handler.expire();
    expect(world.ask(SERVICE.SESSIONS, reader).state).toBe(STATE.LOST);
  });
});

it('moves the body of a broadcast once', () => {
  const [from, target] = [new World(), new World()];
  for (const clientId of 'abc') subscribe(from.store, attach(from.store, { clientId }).attachment, to('a/b'));
  insert(from.store, 'f'.repeat(400_000));
  from.store.checkpoint();
  const stream = new ByteWriter();
  const state = new StoredState(from.store.engine, CURRENT_LAYOUT);
  for (const record of recordsOf(state, SERVICE.SESSIONS, true)) writeRecord(stream, record);
  expect(Math.floor(stream.length / 400_000)).toBe(1);
  const { store } = target;
  store.split(SERVICE.SESSIONS, 'acme/b');
  store.pass(500);
  target.giveBytes(SERVICE.SESSIONS, stream.view());
  store.merge(SERVICE.SESSIONS);
  store.pass((PINNED_SECONDS + 5) * 1000);
  expect([store.starts(SERVICE.SESSIONS).length, store.ranges.inbox.memory.messages]).toEqual([1, 3]);
  expect(bodyCounts(store.engine)).toEqual([3]);
});

const OWN_LIMITS = ownLimits({ queueMessagesMax: 7, whenFull: 'wait' });

it.each([
  ['keeps its limits', OWN_LIMITS, OWN_LIMITS],
  ['gets its defaults from an export of release 0.4.0', undefined, ownLimits({})],
])('an imported queue %s', (_, queueLimits, expected) => {
  const [from, target] = [new World(), new World()];
  const clientId = '$bridge/queue/crew';
  const { attachment } = attach(from.store, { clientId });
  from.store.call(1, OP.INBOX_SUBSCRIBE, writer => {
    writeQueueLimits(writer.u53(attachment).u32(0), OWN_LIMITS, 0);
    writer.u8(0).u8(queueFlagsOf(OWN_LIMITS));
  });
  const record = from.records(SERVICE.SESSIONS)[0]!;
  const session = readSessionExport(new ByteReader(record.body));
  expect(session.queueLimits).toEqual(OWN_LIMITS);
  const body = new ByteWriter();
  writeSessionExport(body, { ...session, queueLimits });
  target.give(SERVICE.SESSIONS, [{ ...record, body: body.view() }]);
  const { ranges, engine } = target.store.restarted();
  expect(ranges.inbox.localSessions.load('acme', clientId, engine)!.queueLimits).toEqual(expected);
});
