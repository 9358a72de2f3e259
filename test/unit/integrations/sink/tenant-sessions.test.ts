/** What the sessions of a sink for all tenants report. The test plays their connections. */
import { afterEach, expect, it, vi } from 'vitest';
import { OwnSession } from '../../../../src/integrations/connector/io/own-session.js';
import { TenantSessions } from '../../../../src/integrations/sink/io/tenant-sessions.js';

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
    optionsFor: tenant => ({ tenant, onMessage() {}, shard: { server: { acceptorOf() {} } } }),
    onForgotten() {},
  });
  sessions.tick();
  for (const { onReady } of connections.values()) onReady([]);
  expect(calls.splice(0)).toEqual(['onLocalReady']);
  return { sessions, names, calls, connections, sink };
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

it('the tenants get free room in the order in which they began to wait, and keep it while their message is read', () => {
  const { sessions, connections, sink } = start(...'abcdef');
  const resumed = [];
  vi.spyOn(OwnSession.prototype, 'isReading', 'get').mockReturnValue(true);
  vi.spyOn(OwnSession.prototype, 'resume').mockImplementation(function () {
    resumed.push(this.options.tenant);
  });
  const fullFor = (tenants: string) => [...tenants].filter(one => connections.get(one).isFull()).join('');
  sink.isFullFor = () => true;
  expect(fullFor('fedcba')).toBe('fedcba');
  sink.isFullFor = () => false;
  sessions.resume();
  sink.isFullFor = () => true;
  expect([resumed.join(''), fullFor('abcdef')]).toEqual(['fedc', 'ab']);
  connections.get('f').onMessage({ seq: 1 });
  expect(fullFor('f')).toBe('f');
  sink.isFullFor = () => false;
  sessions.resume();
  expect(resumed.join('')).toBe('fedcb');
});
