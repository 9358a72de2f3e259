/** What the sessions of a sink for all tenants report. The test plays their connections. */
import { afterEach, expect, it, vi } from 'vitest';
import { OwnSession } from '../../src/connector/io/own-session.js';
import { TenantSessions } from '../../src/sink/io/tenant-sessions.js';

afterEach(() => vi.restoreAllMocks());

function start(...tenants) {
  const [names, calls, connections] = [new Set(tenants), [], new Map()];
  vi.spyOn(OwnSession.prototype, 'tick').mockImplementation(function () {
    connections.set(this.options.tenant, this.options);
  });
  const record =
    name =>
    (...values) =>
      calls.push([name, ...values].join(' ').trim());
  const sink = Object.fromEntries(
    ['forgetStoredOf', 'onLocalReady', 'onLocalLost', 'onNoSession'].map(name => [name, record(name)]),
  );
  const sessions = new TenantSessions({
    tenants: { names, isComplete: true },
    sink,
    optionsFor: tenant => ({ tenant, shard: { server: { acceptorOf() {} } } }),
    onForgotten() {},
  });
  sessions.tick();
  for (const { onReady } of connections.values()) onReady([]);
  expect(calls.splice(0)).toEqual(['onLocalReady']);
  return { sessions, names, calls, connections };
}

it("a tenant's failure does not drop the backlog that another is getting before its SUBACK", () => {
  const { calls, connections } = start('a', 'b');
  for (const { onLost } of connections.values()) onLost('the store is away');
  calls.length = 0;
  connections.get('b').onLost('the store is away');
  expect(calls).toEqual(['forgetStoredOf b', 'onNoSession the store is away']);
});

it('a new tenant does not change the time since which the sink has collected all messages', () => {
  const { sessions, names, calls, connections } = start('a');
  names.add('b');
  sessions.tick();
  connections.get('b').onReady([]);
  expect(calls).toEqual([]);
});
