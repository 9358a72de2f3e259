import { expect, it } from 'vitest';
import { DAY_MS, TicketSecretSet } from '../../../../../src/admin/ops/tickets/ticket-secrets.js';
import { TICKET_SECONDS } from '../../../../../src/broker/transport/io/tls/tls-tickets.js';

const START_MS = 100 * DAY_MS;
let made = 0;

function node(nowMs: number): TicketSecretSet {
  const set = new TicketSecretSet(() => String(++made));
  set.update(nowMs);
  return set;
}

it('seals with the oldest secret, and still opens the tickets of a node that was alone', () => {
  const [old, young] = [node(START_MS), node(START_MS + 1)];
  const [oldest, own] = [old.inOrderOfUse[0], young.inOrderOfUse[0]];
  expect(young.update(START_MS + 2, old.known)).toBe(true);
  old.update(START_MS + 2, young.known);
  expect(old.inOrderOfUse).toEqual(young.inOrderOfUse);
  expect(young.inOrderOfUse[0]).toBe(oldest);
  expect(old.inOrderOfUse).toContain(own);
  expect(old.update(START_MS + 3, young.known)).toBe(false);
});

it('rotates to a secret that others know already, and keeps a secret only as long as its tickets last', () => {
  const set = node(START_MS);
  const known = set.inOrderOfUse;
  set.update(START_MS + DAY_MS);
  expect(set.inOrderOfUse[0]).toBe(known[1]);
  const expiryMs = START_MS + DAY_MS + TICKET_SECONDS * 1000;
  set.update(expiryMs - 1);
  expect(set.inOrderOfUse).toContain(known[0]);
  set.update(expiryMs);
  expect(set.inOrderOfUse).not.toContain(known[0]);
});

it('stays small however many nodes restart', () => {
  const set = node(START_MS);
  const [sealing] = set.inOrderOfUse;
  for (let i = 1; i < 50; i++) set.update(START_MS + i, node(START_MS + i).known);
  expect([set.inOrderOfUse[0], set.known.length]).toEqual([sealing, 8]);
});
