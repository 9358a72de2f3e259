import { expect, it } from 'vitest';
import { RecordsGate } from '../../../src/mqtt/auth/records-gate.js';

it('a login waits until all chains that have arrived are open, even if the records become current meanwhile', () => {
  const gate = new RecordsGate(() => 0);
  const decisions: string[] = [];
  const handshake = { passGate: (): void => void decisions.push(gate.decide(handshake, 'tcp')) };
  handshake.passGate();
  gate.hold();
  gate.hold();
  gate.setStatus({ state: 'current', untilMs: 1, strictListeners: [] });
  gate.release();
  expect(decisions).toEqual(['wait']);
  gate.release();
  expect(decisions).toEqual(['wait', 'admit']);
});
