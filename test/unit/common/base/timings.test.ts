import { describe, expect, it } from 'vitest';
import { TIMINGS, timingsAt } from '../../../../src/common/base/timings.js';
import { leaseMs, RAFT_TIMING } from '../../../../src/storage/kv/raft/settings.js';

it('unit tests and simulations run at the timings of production', () => {
  expect(TIMINGS).toEqual(timingsAt(1));
});

describe.each([0.2, 0.33, 1, 10])('at a time scale of %d', scale => {
  const timings = timingsAt(scale);

  it('a lease ends before a voter with a fast clock may elect another leader', () => {
    const { electionTimeoutMinMs } = timings;
    const drift = RAFT_TIMING.clockDriftMax;
    const lease = leaseMs({ ...RAFT_TIMING, electionTimeoutMinMs });
    expect(lease / (1 - drift)).toBeLessThanOrEqual(electionTimeoutMinMs / (1 + drift));
    expect(lease).toBeGreaterThan(timings.raftHeartbeatMs + timings.raftTickMs);
  });

  it('a leader survives three lost heartbeats', () => {
    expect(3 * timings.raftHeartbeatMs + timings.raftTickMs).toBeLessThan(timings.electionTimeoutMinMs);
  });

  it('a probe leaves time for indirect probes', () => {
    expect(timings.probeTimeoutMs).toBeLessThan(timings.probeIntervalMs);
  });

  it('a request outlasts several elections before it is refused', () => {
    expect(timings.refuseAfterMs).toBeGreaterThan(5 * timings.electionTimeoutMaxMs);
  });

  it('a client can claim its id and reach a new leader before its will is published', () => {
    expect(timings.reconnectGraceMs).toBeGreaterThan(timings.claimWaitMs + timings.electionTimeoutMaxMs);
  });
});
