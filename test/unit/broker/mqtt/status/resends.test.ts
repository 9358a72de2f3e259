/** The bounds of the statuses that wait for another node. sim/devices/scripts.test.ts shows their resend on whole nodes. */
import { describe, expect, it } from 'vitest';
import { Publication } from '../../../../../src/broker/mqtt/message/publication.js';
import { StatusLog } from '../../../../../src/broker/mqtt/status/log.js';
import { StatusResends } from '../../../../../src/broker/mqtt/status/resends.js';

const LINK = { id: 7, name: 'b', peer: 1, incarnation: 1 };

function begin() {
  const state = { links: [LINK], lost: 0 };
  const statusLog = new StatusLog(16 * 1024 * 1024);
  const remote = {
    identities: () => state.links,
    has: peer => state.links.some(link => link.peer === peer),
    isLate: () => false,
    congested: () => true,
  };
  const resends = new StatusResends({ remote, egress: { countLost: n => (state.lost += n) } }, statusLog);
  const publish = name => {
    const topic = { name, tenant: { name: 'acme' }, receivers: { hosts: [] } };
    statusLog.add(Object.assign(new Publication(), { topic }));
  };
  /** Lets ten seconds pass with these links, and returns the number of logged statuses. */
  const keptWith = (...links) => {
    state.links = links;
    for (let left = 100; left > 0; left--) resends.tick();
    return statusLog.since(0).length;
  };
  keptWith(LINK);
  return { state, publish, keptWith };
}

describe('the log of statuses', () => {
  it('empties while all links are healthy', () => {
    const { publish, keptWith } = begin();
    publish('a');
    expect(keptWith(LINK)).toBe(0);
  });

  it('keeps one status of each topic for an absent node, until that has restarted', () => {
    const { publish, keptWith } = begin();
    for (const topic of 'aba') publish(topic);
    expect(keptWith()).toBe(2);
    expect(keptWith({ ...LINK, id: 8, peer: 2 })).toBe(0);
  });

  it('does not take a will that may be a duplicate for a delivery of the status before it', () => {
    const log = new StatusLog(16 * 1024 * 1024);
    const topic = { name: 'a', tenant: { name: 'acme' }, receivers: { hosts: [{ peer: 1 }] } };
    const reached = [5, 0, 5].map(deduplicationId => {
      log.add(Object.assign(new Publication(), { topic, deduplicationId }));
      return log.since(0)[0].hasReached(1);
    });
    expect(reached).toEqual([true, true, false]);
  });

  it('counts the statuses beyond its bound as lost when the node returns', () => {
    const { state, publish, keptWith } = begin();
    for (let at = 0; at < 1000; at++) publish(`${at}`.padEnd(10_000, 'x'));
    const kept = keptWith();
    expect([kept < 1000, state.lost]).toEqual([true, 0]);
    keptWith({ ...LINK, peer: 2, incarnation: 2 });
    expect(state.lost).toBe(1000 - kept);
  });
});
