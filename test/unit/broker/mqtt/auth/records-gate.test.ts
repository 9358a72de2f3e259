import { expect, it } from 'vitest';
import { RecordsGate } from '../../../../../src/broker/mqtt/auth/records-gate.js';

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

it('a stale copy of the rules refuses only the tenants that have rules', () => {
  const gate = new RecordsGate(() => 0);
  gate.hasRules = tenant => tenant === 'trial';
  const refusals = () => [
    gate.refusesTenant('tcp', 'trial'),
    gate.refusesTenant('tcp', 'default'),
    gate.refusesTenant('exempt', 'trial'),
  ];
  const status = { untilMs: 1, strictListeners: [], ruleListeners: ['tcp'] };
  gate.setStatus({ ...status, state: 'stale' });
  expect(refusals()).toEqual([true, false, false]);
  gate.setStatus({ ...status, state: 'current' });
  expect(refusals()).toEqual([false, false, false]);
});
