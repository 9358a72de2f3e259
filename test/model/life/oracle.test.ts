/** Shows that each rule of the oracle can fail. The table in allowances.ts has the counter-tests of its exceptions. */
import { describe, expect, it } from 'vitest';
import type { Connection, Round } from '../../support/model/life/history.js';
import { judge } from '../../support/model/life/oracle.js';
import { SMALL_TENANT } from '../../support/model/life/plan.js';
import { CLEAN, killOf, lossOf, PROFILE, Scene } from '../../support/model/life/scene.js';

/** Returns the rules that a scene breaks if its round has these further properties. */
function broken(scene: Scene, effects: Partial<Round> = {}): string[] {
  const rounds = [{ ...scene.round, ...effects }];
  return judge({ ...scene.history, rounds }, scene).violations.map(({ rule }) => rule);
}

describe('a fault on another node', () => {
  it('does not excuse the loss of acknowledged messages between two clients of node 0', () => {
    const scene = new Scene({}, CLEAN);
    const messages = Array.from({ length: 100 }, () => scene.send());
    expect(broken(scene, killOf(2))).toEqual(Array(100).fill('loss'));
    expect(broken(scene.receive(...messages), killOf(2))).toEqual([]);
  });

  it.each([
    ['unknown', undefined, 48],
    ['the killed node', 2, 48],
    ['a running node', 1, 49],
  ])('does not excuse 50 copies of a clean will at QoS 2, if its backup is %s', (_, backup, surplus) => {
    const scene = new Scene({ ...CLEAN, qos: 2 }, { qos: 2 });
    const will = scene.leaveWill({ topic: 'will/c' });
    scene.end('cut').receive(...Array(50).fill(will));
    const willBackups = new Map(backup === undefined ? [] : [[will.payload, backup]]);
    expect(broken(scene, { ...killOf(2), willBackups })).toEqual(Array(surplus).fill('twice'));
  });

  it('does not excuse a loss by the slow consumers of that node', () => {
    const scene = new Scene({}, CLEAN);
    scene.send();
    expect(broken(scene.count(2, 'slow_consumer', 1000))).toEqual(['loss']);
  });
});

describe('messages', () => {
  it('misses a stored message, whatever has been counted or killed', () => {
    const scene = new Scene();
    const message = scene.send();
    scene.send({ acceptedAt: undefined });
    scene.count(0, 'slow_consumer', 5);
    expect(broken(scene, killOf(2))).toEqual(['loss']);
    expect(broken(scene.receive(message))).toEqual([]);
  });

  it.each([
    [1, ['loss']],
    [2, []],
    [3, ['count']],
  ])('compares two missed messages with a count of %i', (count, rules) => {
    const scene = new Scene({ tenant: SMALL_TENANT }, { tenant: SMALL_TENANT });
    scene.send();
    scene.send();
    scene.count(0, 'queue_full', count);
    expect(broken(scene)).toEqual(rules);
  });

  it.each([
    ['stored', 'one connection', ['order']],
    ['stored', 'two connections', ['order']],
    ['live', 'one connection', ['order']],
    ['live', 'two connections', []],
  ])('judges the order of %s messages of %s after a time-out', (path, connections, rules) => {
    const scene = new Scene({}, { isPersistent: path === 'stored' });
    const first = scene.send();
    if (connections === 'two connections') scene.reconnect();
    expect(broken(scene.receive(scene.send(), first))).toEqual(['order']);
    expect(broken(scene, { hasTimeouts: true })).toEqual(rules);
  });

  it.each([
    ['a new session', { isPersistent: true }, true, []],
    ['a clean session', { isPersistent: false }, true, []],
    ['a resumed session', { isPersistent: true }, true, ['order']],
    ['a new session', { isPersistent: true }, false, ['order']],
  ])(
    'judges the order for %s that begins between two messages (%o, resent: %s)',
    (kind, profile, isResent, rules) => {
      const scene = new Scene({}, profile);
      const first = scene.send();
      scene.returnTo(0);
      if (kind === 'a new session') scene.receiving.shift();
      const second = scene.send();
      if (isResent) scene.resend(first, second);
      expect(broken(scene.receive(second, first))).toEqual(rules);
    },
  );

  it('finds a second copy at QoS 2', () => {
    const scene = new Scene({ qos: 2 }, { qos: 2 });
    const message = scene.send();
    expect(broken(scene.receive(message, message), lossOf(0))).toEqual(['twice']);
  });

  it('misses QoS 0 for an absent session only if the broker queues it', () => {
    const scene = new Scene({ qos: 0 });
    Object.assign(scene.receiving[0]!, { end: 'cut', endedAt: 2, closedAt: 3 });
    scene.send();
    scene.receiving.push({ node: 0, readyAt: 20, isSessionPresent: true });
    expect(broken(scene)).toEqual([]);
    Object.assign(scene.history, { queuesQos0: true });
    expect(broken(scene)).toEqual(['loss']);
  });

  it('misses a stored message even after a stop that has run out of time', () => {
    const scene = new Scene();
    scene.send();
    expect(broken(scene, { leavesSessionsTo: 'next start' })).toEqual(['loss']);
  });

  it("finds another tenant's message, live and retained", () => {
    const scene = new Scene({ tenant: 'acme' });
    const message = scene.send();
    expect(broken(scene.receive(message).retain(message))).toEqual(['tenant', 'tenant']);
  });

  it.each([{ topic: 'data/d' }, { payload: 'other' }, { hasProperties: false }, { hasIdentifier: false }])(
    'finds the damage %o',
    damage => {
      const scene = new Scene();
      expect(broken(scene.receive({ ...scene.send(), ...damage }))).toContain('damage');
    },
  );

  it('finds a retained message that is missing or outdated', () => {
    const scene = new Scene();
    const [older, newer] = [scene.send({ retain: true }), scene.send({ retain: true })];
    expect(broken(scene.receive(older, newer))).toEqual(['retained']);
    expect(broken(scene.retain(older))).toEqual(['retained']);
    expect(broken(scene.retain(newer))).toEqual([]);
  });

  it('finds a lost session', () => {
    const scene = new Scene();
    scene.receiving.push({ node: 0, readyAt: 20, isSessionPresent: false });
    expect(broken(scene)).toEqual(['session']);
  });
});

describe('statuses', () => {
  it('finds a will that follows a DISCONNECT', () => {
    const scene = new Scene();
    const { will } = scene.announce();
    scene.end('disconnect');
    expect(broken(scene.receive(will).retain(will))).toEqual(['false-will']);
  });

  it('finds a late will, until the true status has followed it', () => {
    const scene = new Scene({ qos: 0 }, CLEAN);
    const { will } = scene.announce();
    scene.reconnect();
    const { online } = scene.announce();
    expect(broken(scene.receive(online, will).retain(will))).toEqual(['status', 'last-status']);
    expect(broken(scene.retain(online))).toEqual(['last-status']);
    expect(broken(scene.receive(online))).toEqual([]);
    expect(broken(scene.receive(online))).toEqual(['twice']);
  });

  it('demands a will after a restore, unless it was published during the backup', () => {
    const scene = new Scene();
    const { will, online } = scene.announce();
    scene.receive(online).retain(will).end('cut');
    will.seenAt = 1000;
    expect(broken(scene, { rewind: { from: 900, to: 1100 } })).toEqual([]);
    expect(broken(scene, { rewind: { from: 800, to: 900 } })).toEqual(['last-status']);
    expect(broken(scene, { rewind: { from: 1100, to: 1200 } })).toEqual(['last-status']);
  });

  it('demands a new status for a live subscriber after an outage', () => {
    const scene = new Scene({}, CLEAN);
    const { online } = scene.announce();
    expect(broken(scene.retain(online), lossOf(0))).toEqual(['last-status']);
  });

  it('dates a status by its first arrival only if a node has stalled', () => {
    const scene = new Scene();
    const other = { topic: 'status/c', from: { ...PROFILE }, connection: { node: 1, readyAt: 1 } };
    const older = scene.send({ ...other, retain: true });
    const online = Object.assign(scene.announce().online, { seenAt: 50, acceptedAt: 50 });
    const unretained = scene.send(other);
    scene.receive(online, older, unretained, online).retain(online);
    expect(broken(scene)).toEqual(['twice']);
    expect(broken(scene, { hasTimeouts: true })).toEqual([]);
  });

  it('expects the will of a persistent session a minute after a stop', () => {
    const scene = new Scene();
    const { will, online } = scene.announce();
    scene.receive(online).retain(online).end('broker');
    expect(broken(scene, { defersWills: true })).toEqual([]);
    expect(broken(scene, { defersWills: true, awaitsWills: true })).toEqual(['status', 'last-status']);
    expect(broken(scene.receive(will).retain(will), { defersWills: true })).toEqual(['early-will']);
    expect(broken(scene, { defersWills: true, beganAt: -60_000 })).toEqual([]);
  });
});

describe('a shared topic', () => {
  /** The sender of the scene is a panel that dies, and another panel retains a command at `commandAt`. */
  function pump(commandAt: number, delaySeconds = 0) {
    const scene = new Scene();
    const fields = { topic: 'shared/pump', retain: true };
    const stop = scene.send({ ...fields, delaySeconds, acceptedAt: undefined }, 'stop');
    Object.assign(stop.connection, { will: stop, end: 'cut', endedAt: 1000, closedAt: 1001 });
    scene.history.panels.push({ profile: stop.from, connections: scene.sending });
    const connection: Connection = { node: 0, readyAt: 2 };
    const other = { ...fields, from: { ...PROFILE, id: 'd' }, connection };
    connection.will = scene.send(other, 'stop');
    return {
      scene: scene.wait(3000),
      stop,
      run: scene.send({ ...other, sentAt: commandAt, acceptedAt: commandAt + 1 }, 'run'),
    };
  }

  it.each([
    ['before the death', 500, 0],
    ['during the delay', 1500, 1],
  ])('finds a will that is lost, or undone by a command from %s', (_, commandAt, delaySeconds) => {
    const { scene, run, stop } = pump(commandAt, delaySeconds);
    expect(broken(scene.receive(run).retain(stop))).toEqual(['loss']);
    expect(broken(scene.receive(stop))).toEqual([]);
    expect(broken(scene.receive(run).retain(run))).toEqual(['twice', 'shared']);
  });

  it('keeps a command that was published after a will was due', () => {
    const { scene, run, stop } = pump(1500);
    expect(broken(scene.receive(run, stop).retain(stop))).toEqual(['shared']);
    expect(broken(scene.receive(run).retain(run))).toEqual([]);
  });

  it('allows a repeat behind an earlier message without RETAIN only if an older status has come', () => {
    const { scene, run, stop } = pump(1500);
    const note = () => scene.send({ ...run, retain: false, sentAt: 1400 }, 'note');
    expect(broken(scene.receive(run, stop, note(), run).retain(run))).toEqual([]);
    expect(broken(scene.receive(note(), run))).toEqual(['twice']);
  });

  it('allows the repeat of a will behind what its own connection had published', () => {
    const { scene, run, stop } = pump(500);
    const note = scene.send({ ...stop, retain: false, sentAt: 600 }, 'note');
    expect(broken(scene.receive(stop, run, note, stop).retain(stop))).toEqual([]);
  });

  it.each([
    [1500, []],
    [2009, []],
    [2011, ['twice']],
    [2500, ['twice']],
  ])('judges the repeat of a will that was due at 2000 behind a message from %i', (sentAt, rules) => {
    const { scene, run, stop } = pump(500, 1);
    const note = scene.send({ ...run, retain: false, sentAt }, 'note');
    expect(broken(scene.receive(stop, run, note, stop).retain(stop))).toEqual(rules);
  });

  it.each([
    [1400, true, []],
    [1400, false, ['twice']],
    [1600, true, ['twice']],
  ])(
    'judges the repeat of a will that appeared at 1500 behind a message from %i (timeouts: %s)',
    (sentAt, hasTimeouts, rules) => {
      const { scene, run, stop } = pump(500);
      const note = scene.send({ ...run, retain: false, sentAt, acceptedAt: undefined }, 'note');
      stop.seenAt = 1500;
      expect(
        broken(scene.receive(stop, run, note, stop).retain(stop), { hasDelays: true, hasTimeouts }),
      ).toEqual(rules);
    },
  );

  it('allows a repeat if the first copy has already followed a later message without RETAIN', () => {
    const { scene, run, stop } = pump(1500);
    const note = scene.send({ ...run, retain: false, sentAt: 1600 }, 'note');
    expect(broken(scene.receive(note, run, stop, run).retain(run))).toEqual([]);
  });

  it.each([
    ['an older status', true, []],
    ['the same status', false, ['twice']],
  ])(
    'judges a repeat that opens a connection, if the previous one has ended with %s',
    (_, isOutdated, rules) => {
      const { scene, run, stop } = pump(1500);
      const note = scene.send({ ...run, retain: false, sentAt: 1600 }, 'note');
      scene.receive(...(isOutdated ? [run, stop] : [stop, run]), note).returnTo(1);
      expect(broken(scene.receive(run).retain(run))).toEqual(rules);
    },
  );

  it.each([
    [1600, []],
    [2500, ['twice']],
  ])(
    'judges the repeat of a QoS 2 status that was resent at 2000 behind a message from %i',
    (sentAt, rules) => {
      const { scene, run, stop } = pump(500);
      const note = scene.send({ ...stop, connection: run.connection, retain: false, sentAt }, 'note');
      Object.assign(run, { qos: 2, isResent: true, acceptedAt: 2000 });
      scene.receive(run, stop).wait(sentAt).receive(note);
      expect(broken(scene.receive(run).retain(run))).toEqual(rules);
    },
  );

  it('finds a repeat behind a later message without RETAIN', () => {
    const { scene, run, stop } = pump(1500);
    const note = scene.send({ ...run, retain: false, sentAt: 1600 }, 'note');
    expect(broken(scene.receive(run, note, stop, run).retain(run))).toEqual(['twice']);
  });
});
