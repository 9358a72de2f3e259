import { expect, it } from 'vitest';
import { BATCH_MS_MAX, ClaimBatches } from '../../../src/node/threads/claim-batches.js';

const [MAIN, STORE] = [0, 3];

function open() {
  const thread = { nowMs: 0, isScheduled: false, sent: [] as string[] };
  const batches = new ClaimBatches({
    wire: {
      congested: false,
      publish() {},
      send: (peer, bytes, start, end) =>
        thread.sent.push(`${peer} ${Buffer.from(bytes.subarray(start, end))}`) > 0,
    },
    main: MAIN,
    monotonicMs: () => thread.nowMs,
    schedule: () => (thread.isScheduled = true),
  });
  const turn = (peer = MAIN, text = '') => {
    thread.isScheduled = false;
    if (text !== '') batches.send(peer, Buffer.from(`-${text}-`), 1, 1 + text.length);
    batches.turn();
  };
  return { thread, turn };
}

it('sends the claims of consecutive turns together, in order, before the thread sleeps', () => {
  const { thread, turn } = open();
  for (const text of ['a', 'bb', 'c']) turn(MAIN, text);
  turn(STORE, 'other');
  expect(thread.sent).toEqual(['3 other']);
  while (thread.isScheduled) turn();
  expect(thread.sent).toEqual(['3 other', '0 a', '0 bb', '0 c']);
});

it('sends a batch that keeps growing when it has reached its age', () => {
  const { thread, turn } = open();
  turn(MAIN, 'a');
  thread.nowMs = BATCH_MS_MAX;
  turn(MAIN, 'b');
  turn(MAIN, 'c');
  expect(thread.sent).toEqual(['0 a', '0 b']);
});
