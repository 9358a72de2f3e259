/** Retained messages at `limits.retainedBytesMax`. */
import { expect, it } from 'vitest';
import { keyWords } from '../../../../src/admin/ops/storage/ranges.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { WILL_ID_MIN, writeDeduplicationId } from '../../../../src/common/contract/will.js';
import { MemoryEngine } from '../../../../src/storage/kv/engine/memory-engine.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { Admissions, BRIDGE_STATES_BYTES } from '../../../../src/storage/retain/admission.js';
import { cases, SEED } from '../../../support/seed.js';
import { SeededRandom } from '../../../support/sim/random.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';
import { page, set, setRequest } from '../../../support/unit/storage/retain/retain-calls.js';

const BYTES_MAX = 600;
const TOPICS = [...'abcdef'];
const open = () => new StoreHarness({ retain: { bytesMax: BYTES_MAX } });
const OVERHEAD_BYTES = 100;
const sum = (sent: readonly { payload: string }[]) =>
  sent.reduce((bytes, { payload }) => bytes + payload.length + OVERHEAD_BYTES, 0);
const served = (store: StoreHarness, topic: string) =>
  page(store, topic)
    .messages.map(({ payload }) => `${payload}`)
    .join();

it.each([1, 2])(
  'pipelined messages leave each topic its last one or none, within the limit (%i ranges)',
  ranges => {
    const [store, random] = [open(), new SeededRandom(SEED)];
    const { retain } = store.ranges;
    for (const topic of TOPICS) set(store, topic, 'first');
    if (ranges > 1) {
      store.split(SERVICE.RETAINED, keyWords(retain.proposer.coprocessors[0].hints(store.engine).splitKey));
      store.pass(200);
    }
    const statuses = new Set<number>();
    for (let round = 0; round < 20 + cases(40); round++) {
      const bytesMax = Math.max(BYTES_MAX, retain.bytes);
      const sent = Array.from({ length: 1 + random.below(5) }, (_, at) => {
        const topic = random.pick(TOPICS);
        const payload = random.chance(0.1) ? '' : `${round}.${at}`.padEnd(random.below(300), 'x');
        return { topic, payload, call: store.ask(1, OP.RETAIN_SET, setRequest(topic, payload)) };
      });
      store.settle();
      const wanted = new Map<string, string>();
      for (const { topic, payload, call } of sent) {
        const status = store.reply(call)!.u8();
        statuses.add(status);
        wanted.set(topic, status === STATUS.OK ? payload : '');
      }
      for (const [topic, payload] of wanted) expect(served(store, topic), `round ${round}`).toBe(payload);
      // A topic's second message is compared with the value before its first, which may have made way for another topic.
      const slackBytes = sum(sent.filter(one => one !== sent.find(({ topic }) => topic === one.topic)));
      if (ranges === 1) expect(retain.bytes, `round ${round}`).toBeLessThanOrEqual(bytesMax + slackBytes);
    }
    expect(statuses).toEqual(new Set([STATUS.OK, STATUS.LIMIT]));
  },
);

it('a deletion makes room for the message that is pipelined behind it', () => {
  const store = open();
  const large = 'x'.repeat(500);
  set(store, 'a', large);
  store.ask(1, OP.RETAIN_SET, setRequest('a', ''));
  expect([set(store, 'b', large), served(store, 'b')]).toEqual([STATUS.OK, large]);
});

it('a will that does not fit clears its topic once, however often it is repeated', () => {
  const store = open();
  const retainWill = () =>
    store.call(1, OP.RETAIN_SET, writer => {
      setRequest('state', 'x'.repeat(BYTES_MAX))(writer);
      writeDeduplicationId(writer, WILL_ID_MIN);
    });
  set(store, 'state', 'online');
  expect([retainWill().u8(), served(store, 'state')]).toEqual([STATUS.LIMIT, '']);
  set(store, 'state', 'back');
  retainWill();
  expect(served(store, 'state')).toBe('back');
});

it('a topic below $SYS loses its value too', () => {
  const store = open();
  set(store, '$SYS/a', 'old');
  expect([set(store, '$SYS/a', 'x'.repeat(BYTES_MAX)), served(store, '$SYS/a')]).toEqual([STATUS.LIMIT, '']);
});

it('a limit that is lowered below the usage keeps states that change a little', () => {
  const retain = { bytesMax: BYTES_MAX };
  const before = new StoreHarness({ retain });
  for (const topic of TOPICS) set(before, topic, 'online');
  retain.bytesMax = 100;
  const store = before.restarted();
  for (const topic of TOPICS) set(store, topic, 'offline');
  expect(TOPICS.map(topic => served(store, topic))).toEqual(TOPICS.map(() => 'offline'));
  expect([set(store, 'new', 'x'), set(store, 'a', 'x'.repeat(100))]).toEqual([STATUS.LIMIT, STATUS.LIMIT]);
});

it('the states of bridges are admitted beyond a quota, but not without a bound', () => {
  const bridgeStatesByTenant = new Map([[TENANT, { messages: 5, bytes: 0 }]]);
  const byTenant = new Map([[TENANT, { messages: 3, bytes: 300 }]]);
  const proposer = {
    coprocessors: [{ bytes: 0, tenants: { byTenant, bridgeStatesByTenant } }],
    unappliedBytes: 0,
  };
  const admissions = new Admissions(new MemoryEngine(), { messagesMax: 2 ** 40, bytesMax: 2 ** 40 });
  const decide = (topic: string, retainedMessagesMax: number) => {
    const quotas = { retainedMessagesMax, retainedBytesMax: 2 ** 30 };
    const request = {
      tenant: TENANT,
      message: message(topic, '1'),
      messageBytes: 50,
      deduplicationId: 0,
      quotas,
    };
    const decision = admissions.decide(request, proposer as never);
    return typeof decision === 'string' ? decision : 'admitted';
  };
  const state = '$SYS/broker/connection/plant/state';
  expect([decide(state, 3), decide('plant', 3), decide('plant', 4)]).toEqual([
    'admitted',
    'retainedMessages',
    'admitted',
  ]);
  bridgeStatesByTenant.get(TENANT)!.bytes = BRIDGE_STATES_BYTES;
  expect([decide(state, 5), decide(state, 6)]).toEqual(['retainedMessages', 'admitted']);
});
