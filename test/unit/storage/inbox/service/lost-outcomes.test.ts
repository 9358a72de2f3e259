import { describe, expect, it, vi } from 'vitest';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { writeAttachment } from '../../../../../src/common/contract/inbox.js';
import { writeReleased, writeSeqs } from '../../../../../src/common/contract/inbox-messages.js';
import { writeFilters } from '../../../../../src/common/contract/subscription.js';
import { OUTCOME } from '../../../../../src/storage/kv/replicated/commands.js';
import {
  attach,
  insertRequest,
  subscribe,
  subscribeRequest,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness } from '../../../../support/unit/storage/kv/store-harness.js';
import { setRequest } from '../../../../support/unit/storage/retain/retain-calls.js';

/** Loses all outputs, as if the store had caught up by snapshot. With `isPartial`, one range is still missing. */
function loseOutputs({ proposer }, isPartial = false) {
  const [{ queue }] = proposer.rangeQueues;
  const outcome = queue.outcome.bind(queue);
  queue.outcome = sequence => {
    const none = { ranges: [], descriptors: [], coprocessors: [], version: 0 };
    const missing = isPartial ? vi.spyOn(proposer, 'local', 'get').mockReturnValue(none) : undefined;
    outcome(sequence, OUTCOME.FORGOTTEN, new Uint8Array(), 0, 0);
    missing?.mockRestore();
  };
}

function begin() {
  const store = new StoreHarness({ chunkSessions: 1 });
  for (const clientId of ['a', 'b', 'c'])
    subscribe(store, attach(store, { clientId }).attachment, to('wide'));
  return { store, attachment: attach(store, { clientId: 'bob' }).attachment };
}

describe.each([
  ['a message', OP.INBOX_INSERT, source => insertRequest(message('t', 'x'), { source })],
  ['a chunked message', OP.INBOX_INSERT, source => insertRequest(message('wide', 'x'), { source })],
  ['SUBSCRIBE', OP.INBOX_SUBSCRIBE, at => subscribeRequest(at, to('t'))],
  ['UNSUBSCRIBE', OP.INBOX_UNSUBSCRIBE, at => writer => writeFilters(writeAttachment(writer, at), ['t'])],
  ['PUBREC', OP.INBOX_RECEIVED, at => writer => writeSeqs(writer, at, [1])],
  ['PUBREL', OP.INBOX_RELEASED, at => writer => writeReleased(writer, at, 1)],
])('%s whose outcome is lost', (_, op, request) => {
  it('is not confirmed, because the range may have refused it', () => {
    const { store, attachment } = begin();
    loseOutputs(store.ranges.inbox);
    expect(store.call(1, op, request(attachment)).u8()).toBe(STATUS.UNAVAILABLE);
  });
});

it.each([
  [false, STATUS.OK],
  [true, STATUS.UNAVAILABLE],
])('a retained message whose outcome is lost; a range is missing: %s', (isPartial, status) => {
  const { store } = begin();
  loseOutputs(store.ranges.retain, isPartial);
  expect(store.call(1, OP.RETAIN_SET, setRequest('t', 'x')).u8()).toBe(status);
});
