/** A limit that the operator sets for a node, a tenant or a bridge restricts only itself. */
import { afterEach, describe, expect, it } from 'vitest';
import { loadConfig } from '../../../../src/broker/config/config.js';
import { limitsInForce } from '../../../../src/broker/config/limits.js';
import { append, editQueue } from '../../../../src/broker/mqtt/operator/stored-queues.js';
import { ByteReader } from '../../../../src/common/base/bytes.js';
import { ownLimits } from '../../../../src/common/base/queue-limits.js';
import { limitsCommand, readLimits } from '../../../../src/storage/inbox/format/queue-commands.js';
import { ROOM_VERSION } from '../../../../src/storage/kv/migrate/old-rules.js';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';
import { message } from '../../../support/unit/storage/kv/store-harness.js';

const PAYLOAD = 'x'.repeat(1000);
/** The guaranteed size of the limit that is not set is lowered, so that a few messages exceed it. */
const GUARANTEED = { queueMessagesMax: 2, queueBytesMax: 2500 };

function configured(limits: object) {
  const values = Object.fromEntries(Object.entries(limits).map(([key, value]) => [`limits.${key}`, value]));
  return limitsInForce(loadConfig({ set: [], env: {}, values }).limits);
}

describe('on one node', () => {
  let broker: Broker;
  let freeBytes: number;
  afterEach(() => broker.close());

  function open(ofNode: object, ofTenant: object = {}): void {
    freeBytes = 2 ** 30;
    const limits = { ...configured(ofNode), ...GUARANTEED, ...ofNode };
    broker = new Broker({ limits, freeDiskBytes: () => freeBytes });
    const record = { name: 'default', state: 'active', changedAtMs: 0, limits: ofTenant };
    broker.shards[0].tenants.apply([['$records/tenant/default', JSON.stringify(record)]]);
  }
  const resume = () => broker.connect({ clientId: 'backend', clean: false, version: 4 });
  function leave(): void {
    const backend = resume();
    backend.subscribe('t', { qos: 1 });
    backend.cut();
    broker.advance(1000);
  }
  function publish(from: number, to: number): void {
    const publisher = broker.connect();
    for (let n = from; n < to; n++) publisher.publish('t', `${n} ${PAYLOAD}`, { qos: 1 });
  }
  const received = () =>
    resume()
      .payloads()
      .map(payload => Number.parseInt(payload, 10));
  const numbers = (from: number, to: number) => Array.from({ length: to - from }, (_, at) => from + at);

  describe.each(['node', 'tenant'])('of a %s', owner => {
    it.each([
      [{ queueMessagesMax: 1_000_000 }, 0, 12],
      [{ queueMessagesMax: 8 }, 0, 8],
      [{ queueBytesMax: 2 ** 30 }, 0, 12],
      [{ queueBytesMax: 6900 }, 0, 6],
      [{ queueDropPolicy: 'newest' }, 0, 12],
      [{ queueDropPolicy: 'oldest' }, 0, 12],
      [{ queueMessagesMax: 8, queueDropPolicy: 'oldest' }, 4, 12],
    ])('with %j, an offline session keeps the messages from %i to %i', (limits, from, to) => {
      if (owner === 'node') open(limits);
      else open({}, limits);
      leave();
      publish(0, 12);
      expect(received()).toEqual(numbers(from, to));
    });
  });

  it('a queue that drops its oldest messages keeps its size when the disk has no more room', () => {
    open({ queueDropPolicy: 'oldest' });
    leave();
    publish(10, 20);
    freeBytes = 0;
    broker.advance(1000);
    publish(20, 23);
    expect(received()).toEqual(numbers(13, 23));
  });

  it.each([
    [{ queueMessagesMax: 8 }, 8],
    [{ queueBytesMax: 2 ** 30 }, 12],
  ])('with %j, the queue of a bridge takes %i of 12 messages', async (settings, count) => {
    open({});
    const [shard] = broker.shards;
    const session = { tenant: 'default', clientId: '$bridge/cloud' };
    const settled = async <T>(promise: Promise<T>): Promise<T> => {
      for (let round = 0; round < 4; round++) await broker.settle();
      broker.advance(200);
      return promise;
    };
    const limits = { ...ownLimits(settings), ...GUARANTEED, ...settings };
    await settled(editQueue(shard, { ...session, expirySeconds: 1000, limits }));
    for (let n = 0; n < 12; n++) await settled(append(shard, session, message('t', PAYLOAD), []));
    expect(broker.store.inbox.memory.messages).toBe(count);
  });
});

it('a range of an old version ignores the strict limits in its log', () => {
  const command = limitsCommand({ ...configured({ queueMessagesMax: 8 }), stalledBytes: 0 });
  expect(readLimits(new ByteReader(command.subarray(1)), ROOM_VERSION - 1)).toMatchObject({
    queueMessagesMax: 8,
    strictLimits: undefined,
  });
});
