import { describe, expect, it } from 'vitest';
import { importState } from '../../../../../src/admin/ops/backups/commands.js';
import {
  EXPORT_START,
  type ExportPosition,
  readExport,
  type Stores,
} from '../../../../../src/admin/ops/storage/store-requests.js';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { writeSeqs } from '../../../../../src/common/contract/inbox-messages.js';
import { RecordReader, writeRecord } from '../../../../../src/common/contract/state.js';
import { assertComplete, newestRanges } from '../../../../../src/program/offline/stored-ranges.js';
import { readSessionExport } from '../../../../../src/storage/inbox/format/import-commands.js';
import { PINNED_SECONDS } from '../../../../../src/storage/inbox/state/body-pins.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { TransferHandler } from '../../../../../src/storage/store/transfer/handler.js';
import { bodyCounts } from '../../../../support/unit/storage/inbox/body-counts.js';
import { GatewayCluster } from '../../../../support/unit/storage/inbox/gateway-cluster.js';
import { readReadReply } from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { answerOf } from '../../../../support/unit/storage/store/transfer/answers.js';

const PAUSES_MAX = 100;
const IDS = ['ann', 'bob', 'max', 'zoe'];

/** Six stores, of which three hold the sessions before `m`, and the others the rest. */
class Halves extends GatewayCluster implements Stores {
  readonly statuses = { view: () => ({ stores: [] }) };
  readonly ownStores = [1, 2, 3, 4, 5, 6];
  private readonly handlers: TransferHandler[];

  constructor() {
    super(3);
    this.split('m');
    this.move('m', [3, 4, 5]);
    this.gossip();
    this.handlers = this.stores.map(store => {
      const now = () => store.nowMs;
      return new TransferHandler(store.ranges, { monotonicMs: now }, now);
    });
  }

  state: Stores['state'] = async (store, ask) => ({
    kind: 'ok',
    value: answerOf(this.handlers[store - 1], ask, this),
  });

  /** Exports all sessions, and calls `meanwhile` after the first part. */
  async export(meanwhile = () => {}) {
    const reader = new RecordReader();
    const records = [];
    let pauses = 0;
    for (let position: ExportPosition | undefined = EXPORT_START; position !== undefined;) {
      const step = await readExport(this, { service: SERVICE.SESSIONS }, position);
      if (step.kind === 'refused') throw new Error(JSON.stringify(step.answer));
      expect(pauses, JSON.stringify(position)).toBeLessThan(PAUSES_MAX);
      if (step.kind === 'later') {
        pauses++;
        this.pass(100);
      } else if (records.length === 0) meanwhile();
      records.push(...reader.take(Buffer.from(step.piece)));
      position = step.next;
    }
    return records;
  }
}

function filled(payload = 'text'): Halves {
  const cluster = new Halves();
  for (const clientId of IDS) cluster.connect(clientId, 't', 0);
  cluster.reply(cluster.publish('t', payload));
  return cluster;
}

const queuesOf = records =>
  records
    .map(({ body }) => readSessionExport(new ByteReader(body)))
    .map(one => [one.clientId, one.queue.length]);
const WHOLE = IDS.map(clientId => [clientId, 1]);

describe('sessions of which no store has all', () => {
  it('are exported once each, although their ranges split and move meanwhile', { tags: 'long' }, async () => {
    const cluster = filled();
    const records = await cluster.export(() => {
      cluster.split('z');
      cluster.move('m', [0, 4, 5]);
    });
    expect(queuesOf(records)).toEqual(WHOLE);
  });

  it('are imported through any store, once, and reported for all ranges', { tags: ['long'] }, async () => {
    const stream = new ByteWriter();
    for (const record of await filled().export()) writeRecord(stream, record);
    const target = new Halves();
    const ask = async (piece: string) =>
      (await importState(target as never, { service: 'sessions', source: 7, at: 0, piece })).body;
    for (const _ of [1, 2]) {
      await ask(stream.view().toString('base64'));
      target.pass(500);
      expect(await ask('')).toMatchObject({ state: 'taken', held: IDS.length, steps: IDS.length });
    }
    expect(queuesOf(await target.export())).toEqual(WHOLE);
  });

  it('keep a broadcast single through an export, and through an import that is interrupted', {
    tags: ['long'],
  }, async () => {
    const firmware = 'f'.repeat(20_000);
    const records = await filled(firmware).export();
    const streamOf = some => some.reduce(writeRecord, new ByteWriter()).view();
    // Each of the two parts of the export has the body.
    expect(Math.floor(streamOf(records).length / firmware.length)).toBe(2);
    const target = new Halves();
    const ask = async (piece: Buffer, at = 0) => {
      const request = { service: 'sessions', source: 7, at, piece: piece.toString('base64') };
      const { body } = await importState(target as never, request);
      target.pass(500);
      return body;
    };
    const countsWithoutPins = () => {
      for (const { ranges } of target.stores)
        for (const { state } of ranges.inbox.proposer.directory.replicas)
          state.coprocessor.pins.idleSeconds = PINNED_SECONDS;
      target.pass(5000);
      return [0, 5].map(at => bodyCounts(target.stores[at].engine));
    };
    const { taken } = await ask(streamOf(records.slice(0, 1)));
    target.split('z');
    expect(countsWithoutPins()).toEqual([[1], []]);
    await ask(streamOf(records.slice(1, 2)), taken);
    expect(await ask(streamOf([]))).toMatchObject({ steps: 1 });
    await ask(streamOf(records));
    expect(await ask(streamOf([]))).toMatchObject({ held: IDS.length, steps: IDS.length });
    const lower = IDS.filter(clientId => clientId < 'm').length;
    expect(countsWithoutPins()).toEqual([[lower], [IDS.length - lower]]);
    const attachment = target.connect(IDS.at(-1), 't');
    const reply = target.call(OP.INBOX_READ, writer => writeSeqs(writer, attachment, [1]));
    expect(readReadReply(reply)).toEqual([firmware]);
  });

  it('are read from stopped stores only if these have all ranges', () => {
    const { stores } = new Halves();
    const check = (...indexes: number[]) => {
      const engines = indexes.map(at => stores[at].engine);
      assertComplete(
        newestRanges(engines, SERVICE.SESSIONS),
        newestRanges(engines, SERVICE.RETAINED),
        'them',
      );
    };
    expect(() => check(0, 1)).toThrow('the ranges of sessions from "acme/m" to the last key are not in them');
    expect(() => check(3)).toThrow('from the first key to "acme/m"');
    check(0, 1, 5);
  });
});
