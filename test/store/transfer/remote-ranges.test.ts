import { describe, expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../src/base/bytes.js';
import { RecordReader, writeRecord } from '../../../src/contract/state.js';
import { readSessionExport } from '../../../src/inbox/state/import.js';
import { SERVICE } from '../../../src/kv/keys.js';
import { assertComplete, newestRanges } from '../../../src/node/migrate/stored-ranges.js';
import { importState } from '../../../src/ops/storage/state-commands.js';
import {
  EXPORT_START,
  type ExportPosition,
  readExport,
  type Stores,
} from '../../../src/ops/storage/store-requests.js';
import { TransferHandler } from '../../../src/store/transfer/handler.js';
import { GatewayCluster } from '../../inbox/gateway-cluster.js';
import { answerOf } from './answers.js';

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
    for (let position: ExportPosition | undefined = EXPORT_START; position !== undefined; ) {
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

function filled(): Halves {
  const cluster = new Halves();
  for (const clientId of IDS) cluster.connect(clientId, 't', 0);
  cluster.reply(cluster.publish('t', 'text'));
  return cluster;
}

const queuesOf = records =>
  records
    .map(({ body }) => readSessionExport(new ByteReader(body)))
    .map(one => [one.clientId, one.queue.length]);
const WHOLE = IDS.map(clientId => [clientId, 1]);

describe('sessions of which no store has all', () => {
  it('are exported once each, although their ranges split and move meanwhile', async () => {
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
