import { describe, expect, it } from 'vitest';
import { keyWords } from '../../../../src/admin/ops/storage/ranges.js';
import { ByteWriter } from '../../../../src/common/base/bytes.js';
import { STATUS } from '../../../../src/common/contract/contract.js';
import { writeMessage } from '../../../../src/common/contract/message.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { isEmpty, wholeService } from '../../../../src/storage/kv/kv.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';
import { look, set } from '../../../support/unit/storage/retain/retain-calls.js';

const { RETAINED } = SERVICE;
const TOPICS = [...'abcdef'].map(letter => `${letter}/x`);

function begin(more = {}) {
  const store = new StoreHarness({ retain: { messagesMax: 7 } });
  for (const topic of TOPICS) set(store, topic, 'v', more);
  store.split(RETAINED, keyWords(store.ranges.retain.proposer.coprocessors[0].hints(store.engine).splitKey));
  store.pass(200);
  return store;
}

const counts = store => store.ranges.retain.proposer.coprocessors.map(({ messages }) => messages);

describe('retained messages in several ranges', () => {
  it('are split in the middle, read as one set page by page, and limited together', () => {
    const store = begin();
    expect([store.starts(RETAINED), counts(store)]).toEqual([
      ['', 'acme/d/x'],
      [3, 3],
    ]);
    expect(look(store, ['+/x', 'e/x'], { messagesMax: 2 })).toEqual([TOPICS, ['e/x']]);
    expect([set(store, 'z', 'v'), set(store, 'a', 'v')]).toEqual([STATUS.OK, STATUS.LIMIT]);
    store.merge(RETAINED);
    store.pass(1000);
    expect(counts(store.restarted())).toEqual([7]);
  });

  it('leave nothing behind when they expire', () => {
    const store = begin({ expirySeconds: 3 });
    set(store, 'a/x', 'later', { expirySeconds: 8 });
    store.pass(5000);
    expect(counts(store)).toEqual([1, 0]);
    store.pass(5000);
    expect([store.ranges.retain.bytes, isEmpty(store.engine, wholeService(RETAINED))]).toEqual([0, true]);
  });

  it('are not merged while an import is further ahead in one range, and lose no imported message', () => {
    const first = begin();
    const record = new ByteWriter();
    writeMessage(record, message('z', 'brought'));
    first.ranges.retain.proposer.ranges[1].proposeInOrder = () => undefined;
    first.ranges.retain.importMessage(5, 1, TENANT, record.view());
    first.settle();
    const store = first.restarted();
    store.merge(RETAINED);
    store.pass(3000);
    expect([counts(store), store.ranges.retain.importedSteps(5)]).toEqual([[3, 3], 0]);
    store.ranges.retain.importMessage(5, 1, TENANT, record.view());
    store.settle();
    store.merge(RETAINED);
    store.pass(3000);
    expect([counts(store), store.ranges.retain.importedSteps(5)]).toEqual([[7], 1]);
  });
});
