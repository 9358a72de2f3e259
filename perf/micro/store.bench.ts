import Benchmark from 'benchmark';
import { ByteWriter } from '../../src/common/base/bytes.js';
import { OP } from '../../src/common/contract/contract.js';
import { writeSeqs } from '../../src/common/contract/inbox-messages.js';
import { writePull } from '../../src/common/contract/inbox-push.js';
import {
  attach,
  insertRequest,
  subscribe,
  subscribeRequest,
  to,
} from '../../test/support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness } from '../../test/support/unit/storage/kv/store-harness.js';
import { page, setRequest } from '../../test/support/unit/storage/retain/retain-calls.js';

const SUBSCRIPTIONS = 200_000;
const RETAINED = 100_000;
const LISTENERS = 20_000;

/** Measures requests for sessions and retained messages on a store without a disk. */
export function suite(): Benchmark.Suite {
  const store = new StoreHarness({ inbox: { queueMessagesMax: 1_000_000, queueBytesMax: 2 ** 40 } });
  const benchmarks = new Benchmark.Suite('store');
  const frame = new ByteWriter();
  const tell = (op: number, write: (writer: ByteWriter) => void) => {
    write(frame.reset().u8(op).u32(0));
    store.ranges.handle(1, frame.bytes, 0, frame.length);
  };
  const filter = (i: number) => to(`device/${i}/commands/${i % 7}`);
  const topic = (i: number) => `site/${i % 1000}/device/${i}/temperature`;
  const { attachment: many } = attach(store, { clientId: 'many' });
  for (let i = 0; i < SUBSCRIPTIONS; i++) tell(OP.INBOX_SUBSCRIBE, subscribeRequest(many, filter(i)));
  for (let i = 0; i < RETAINED; i++) tell(OP.RETAIN_SET, setRequest(topic(i), '21.5'));
  store.settle();
  const { attachment } = attach(store, { clientId: 'c' });
  subscribe(store, attachment, to('sensors/#'));
  tell(OP.INBOX_PULL, writer => writePull(writer, attachment, 1, 0xffff_ffff));
  store.sent.length = 0;

  const inserted = insertRequest(message('sensors/a/b', 'x'.repeat(64)));
  let next = 0;
  let seq = 1;
  benchmarks.add(`64 messages matched among ${SUBSCRIPTIONS} subscriptions, pushed and acknowledged`, () => {
    for (let i = 0; i < 64; i++) tell(OP.INBOX_INSERT, inserted);
    store.settle();
    const seqs = Array.from({ length: 64 }, () => seq++);
    tell(OP.INBOX_ACKED, writer => writeSeqs(writer, attachment, seqs));
    store.sent.length = 0;
  });
  benchmarks.add(`64 subscriptions made among ${SUBSCRIPTIONS}`, () => {
    for (let i = 0; i < 64; i++)
      tell(OP.INBOX_SUBSCRIBE, subscribeRequest(many, filter(SUBSCRIPTIONS + (next++ % SUBSCRIPTIONS))));
    store.settle();
    store.sent.length = 0;
  });
  for (let i = 0; i < LISTENERS; i++) {
    const listener = attach(store, { clientId: `listener-${i}` });
    subscribe(store, listener.attachment, to('news'));
  }
  const news = insertRequest(message('news', 'x'.repeat(64)));
  benchmarks.add(`one message for ${LISTENERS} sessions`, () => {
    tell(OP.INBOX_INSERT, news);
    store.settle();
    store.sent.length = 0;
  });
  for (const filter of [
    '#',
    'site/+/device/+/temperature',
    'site/7/#',
    'site/+/device/77/temperature',
    'site/+/x',
  ])
    benchmarks.add(`one call of a look through ${RETAINED} retained topics for ${filter}`, () => {
      page(store, filter);
    });
  return benchmarks;
}
