import { expect, it } from 'vitest';
import { OP } from '../../../../../src/common/contract/contract.js';
import {
  BATCH_MS_MAX,
  ClaimBatches,
  PACE_MS,
  UNPACED_BATCHES,
} from '../../../../../src/program/node/threads/claim-batches.js';

const [MAIN, STORE] = [0, 3];

function open() {
  const thread = { nowMs: 0, isScheduled: false, dueMs: -1, sent: [] as string[] };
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
    scheduleIn: ms => (thread.dueMs = thread.nowMs + ms),
  });
  const turn = (peer = MAIN, text = '') => {
    thread.isScheduled = false;
    if (text !== '') batches.send(peer, Buffer.from(`-${text}-`), 1, 1 + text.length);
    batches.turn();
  };
  /** A client connects at `nowMs`, and the thread turns until it sleeps. Returns the number of frames sent so far. */
  const claim = (nowMs: number) => {
    thread.nowMs = nowMs;
    turn(MAIN, String.fromCharCode(OP.DICT_CLAIM));
    while (thread.isScheduled) turn();
    return thread.sent.length;
  };
  const wake = () => {
    thread.nowMs = thread.dueMs;
    do turn();
    while (thread.isScheduled);
    return thread.sent.length;
  };
  return { thread, turn, claim, wake };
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

it('sends a lone claim at once, and those that follow it closely together', () => {
  const { thread, claim, wake } = open();
  expect(claim(0), 'the first claim leaves at once').toBe(1);
  for (const nowMs of [1, 2, 3]) expect(claim(nowMs), 'a claim that follows closely waits').toBe(1);
  expect(wake(), 'the three waiting claims leave together').toBe(4);

  for (const nowMs of [thread.nowMs + 1, thread.nowMs + 2])
    expect(claim(nowMs), 'a claim that follows a batch waits too').toBe(4);
  expect(wake(), 'the two waiting claims leave together').toBe(6);

  expect(claim(thread.nowMs + PACE_MS), 'a claim after a pause leaves at once').toBe(7);
});

it('rarely holds up a program that connects one client after the other', () => {
  const { thread, claim, wake } = open();
  let waits = 0;
  for (let count = 1; count <= 3 * UNPACED_BATCHES; count++) {
    if (claim(thread.nowMs + 1) === count) continue;
    waits++;
    expect(wake()).toBe(count);
  }
  expect(waits).toBe(3);
});
