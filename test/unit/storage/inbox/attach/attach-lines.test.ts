import { expect, it } from 'vitest';
import { ATTACHES_MAX, AttachLines } from '../../../../../src/storage/inbox/attach/attach-lines.js';
import { RangeRequest } from '../../../../../src/storage/kv/propose/range-proposer.js';

/** Fills the line of range 1, and lets the requests 1 to 3 of the threads 1 to 3 wait. */
function fullLine() {
  const [sent, refused]: RangeRequest[][] = [[], []];
  const lines = new AttachLines(request => refused.push(request));
  const add = (range: number, id: number) => {
    const request = new RangeRequest(id, id, new Uint8Array());
    lines.add(range, request, () => sent.push(request));
  };
  for (let left = ATTACHES_MAX; left > 0; left--) add(1, 0);
  const first = sent.splice(0);
  for (const id of [1, 2, 3]) add(1, id);
  return { lines, add, first, sent, refused };
}

const idsOf = (requests: RangeRequest[]) => requests.map(({ callId }) => callId);

it('a full line moves up in order, and holds up no other range', () => {
  const { lines, add, first, sent } = fullLine();
  add(2, 9);
  expect(idsOf(sent)).toEqual([9]);
  for (const request of first.slice(0, 2)) request.end();
  lines.turned();
  expect(idsOf(sent)).toEqual([9, 1, 2]);
});

it('a time-out refuses the waiting requests, except those of a dead thread', () => {
  const { lines, first, sent, refused } = fullLine();
  lines.forget(2);
  for (const request of first) {
    request.mustApply = false;
    request.end();
  }
  lines.turned();
  expect([idsOf(refused), sent]).toEqual([[1, 3], []]);
});
