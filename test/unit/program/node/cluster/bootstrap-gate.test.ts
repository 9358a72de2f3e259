import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { UnderlayMachine } from '../../../../../src/cluster/underlay/underlay.js';
import { BootstrapGate } from '../../../../../src/program/node/cluster/bootstrap-gate.js';
import type { NodeClusterStatus } from '../../../../../src/storage/store/relay/main-side.js';

const OWN = 5;

/** A scripted underlay with a bootstrap gate on it. */
class FakeUnderlay {
  hosts = [OWN];
  isExpectingData = false;
  readonly told: NodeClusterStatus[] = [];
  readonly gate: BootstrapGate;

  constructor() {
    const machine = {
      self: { id: OWN },
      hosts: () => this.hosts.map(id => ({ record: { id } })),
    } as unknown as UnderlayMachine;
    const clock = { monotonicMs: () => performance.now(), wallMs: () => Date.now() };
    this.gate = new BootstrapGate(
      machine,
      clock,
      status => this.told.push(status),
      () => this.isExpectingData,
    );
  }

  view(...hosts: number[]): void {
    this.hosts = hosts;
    this.gate.check();
  }

  get last() {
    return this.told.at(-1)!;
  }
}

let underlay: FakeUnderlay;
beforeEach(() => {
  vi.useFakeTimers();
  underlay = new FakeUnderlay();
});
afterEach(() => {
  underlay.gate.close();
  expect(vi.getTimerCount()).toBe(0);
  vi.useRealTimers();
});

describe('a node is settled', () => {
  it('a moment after it has found another, so that it knows what that one knows', () => {
    underlay.view(OWN);
    vi.advanceTimersByTime(1_500);
    underlay.view(OWN, 6);
    expect(underlay.last).toEqual({ isSettled: false, self: OWN, hosts: new Set([OWN, 6]) });
    vi.advanceTimersByTime(1_400);
    expect(underlay.last.isSettled).toBe(false);
    vi.advanceTimersByTime(1_000);
    expect(underlay.last).toEqual({ isSettled: true, self: OWN, hosts: new Set([OWN, 6]) });
  });

  it('soon when nobody is to be found', () => {
    underlay.view(OWN);
    vi.advanceTimersByTime(1_500);
    expect(underlay.last.isSettled).toBe(false);
    vi.advanceTimersByTime(1_000);
    expect(underlay.last.isSettled).toBe(true);
  });

  it('not before its port has been open for a while, however long its stores took to open', () => {
    vi.advanceTimersByTime(10_000);
    underlay.view(OWN);
    vi.advanceTimersByTime(1_500);
    expect(underlay.last.isSettled).toBe(false);
  });

  it('not while it has only heard of data, also when the others are gone again', () => {
    underlay.isExpectingData = true;
    underlay.view(OWN, 6);
    vi.advanceTimersByTime(10_000);
    underlay.view(OWN);
    vi.advanceTimersByTime(600_000);
    expect(underlay.last.isSettled).toBe(false);
    underlay.isExpectingData = false;
    vi.advanceTimersByTime(1_000);
    expect(underlay.last.isSettled).toBe(true);
  });

  it('not when it has lost the other at once: the wait begins anew', () => {
    underlay.view(OWN);
    vi.advanceTimersByTime(1_500);
    underlay.view(OWN, 6);
    vi.advanceTimersByTime(1_000);
    underlay.view(OWN);
    vi.advanceTimersByTime(1_500);
    expect(underlay.last.isSettled).toBe(false);
    vi.advanceTimersByTime(1_000);
    expect(underlay.last.isSettled).toBe(true);
  });

  it('for good, also when it has lost all others', () => {
    underlay.view(OWN, 6);
    vi.advanceTimersByTime(10_000);
    underlay.view(OWN);
    expect(underlay.last).toEqual({ isSettled: true, self: OWN, hosts: new Set([OWN]) });
  });
});

it('says nothing twice, and nothing when it is closed', () => {
  underlay.view(OWN, 6);
  underlay.view(6, OWN);
  expect(underlay.told.length).toBe(1);
  underlay.gate.close();
  underlay.view(OWN);
  vi.advanceTimersByTime(100_000);
  expect(underlay.told.length).toBe(1);
});
