import { describe, expect, it } from 'vitest';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { attachRequest, readAttachReply } from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreHarness } from '../../../../support/unit/storage/kv/store-harness.js';
import { lookRequest } from '../../../../support/unit/storage/retain/retain-calls.js';

const NETWORK = {
  sendFrame: () => undefined,
  writeBarrierWire: { peers: () => [], request: () => undefined, respond: () => undefined },
};

describe('a node of a cluster that has no range yet', () => {
  const store = new StoreHarness({ network: NETWORK });
  const attach = (expirySeconds: number) =>
    store.ask(1, OP.INBOX_ATTACH, attachRequest({ clientId: 'c', expirySeconds, nowMs: store.nowMs }));
  const answer = (callId: number) => {
    const reply = store.reply(callId);
    return reply && readAttachReply(reply).status;
  };

  it('admits clean sessions, and refuses persistent ones after the time-out', () => {
    const [clean, persistent] = [attach(0), attach(60)];
    store.pass(1_500);
    expect([answer(clean), answer(persistent)]).toEqual([STATUS.OK, undefined]);
    store.pass(10_000);
    expect(answer(persistent)).toBe(STATUS.NO_QUORUM);
    expect(store.ranges.isStored).toBe(false);
  });

  it('refuses lookups of retained messages after the time-out', () => {
    const callId = store.ask(1, OP.RETAIN_LOOKUP, lookRequest(['#']));
    store.pass(2_500);
    expect(store.reply(callId)).toBeUndefined();
    store.pass(3_000);
    expect(store.reply(callId)?.u8()).toBe(STATUS.NO_QUORUM);
  });
});
