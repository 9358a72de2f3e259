/** Shows that each rule of the oracle can fail, and that each exception applies only where it should. */
import { describe, expect, it } from 'vitest';
import { type Arrival, type Connection, emptyHistory, type Message, type Round, record } from './history.js';
import { judge } from './oracle.js';
import { type Profile, SMALL_TENANT } from './plan.js';

const PROFILE: Profile = { tenant: 'default', id: 'c', version: 5, isPersistent: true, qos: 1, node: 0 };
const CLEAN = { isPersistent: false };

/** One round with one sender and one receiver, which have both connected before it. */
class Scene {
  readonly history = emptyHistory(false);
  readonly round: Round = { beganAt: 10 };
  readonly retained = new Map<string, string>();
  readonly drops: Record<string, number> = {};
  readonly sending: Connection[] = [{ node: 0, readyAt: 1 }];
  readonly receiving: Connection[] = [{ node: 0, readyAt: 1 }];
  private readonly arrivals: Arrival[] = [];
  private readonly from: Profile;
  private time = 10;

  constructor(sender: Partial<Profile> = {}, receiver: Partial<Profile> = {}) {
    this.from = { ...PROFILE, ...sender };
    this.history.rounds.push(this.round);
    this.history.receivers.push({
      profile: { ...PROFILE, ...receiver },
      connections: this.receiving,
      roots: ['data', 'status', 'will', 'shared'],
      arrivals: this.arrivals,
    });
  }

  send(fields: Partial<Message> = {}, word = 'value'): Message {
    const { from } = this;
    const sent = { from, connection: this.sending.at(-1)!, topic: 'data/c', qos: from.qos, retain: false };
    return record(this.history, word, { ...sent, sentAt: ++this.time, acceptedAt: ++this.time, ...fields });
  }

  /** Makes the sender a device, and returns its two statuses. */
  announce(): { will: Message; online: Message } {
    const status = { topic: 'status/c', retain: true };
    this.history.devices[0] = { profile: this.from, connections: this.sending };
    return Object.assign(this.sending.at(-1)!, {
      will: this.send(status, 'offline'),
      online: this.send(status, 'online'),
    });
  }

  end(end: Connection['end']): void {
    Object.assign(this.sending.at(-1)!, { end, endedAt: ++this.time });
  }

  reconnect(): void {
    this.end('cut');
    this.sending.push({ node: 1, readyAt: ++this.time, isSessionPresent: this.from.isPersistent });
  }

  receive(...messages: readonly Omit<Arrival, 'at'>[]): this {
    for (const message of messages) this.arrivals.push({ ...message, at: ++this.time });
    return this;
  }

  retain({ topic, payload }: Message): this {
    this.retained.set(`default/${topic}`, payload);
    return this;
  }

  /** Returns the rules that are broken if the round has these properties. */
  broken(effects: Partial<Round> = {}): string[] {
    return judge({ ...this.history, rounds: [{ ...this.round, ...effects }] }, this).map(({ rule }) => rule);
  }
}

describe('messages', () => {
  it('misses a stored message, whatever has been counted or killed', () => {
    const scene = new Scene();
    const message = scene.send();
    scene.send({ acceptedAt: undefined });
    scene.drops.slow_consumer = 5;
    expect(scene.broken({ hasGaps: true, endsNode: true })).toEqual(['loss']);
    expect(scene.receive(message).broken()).toEqual([]);
  });

  it('demands of a restore what was acknowledged before the backup or sent after the restore', () => {
    const scene = new Scene();
    scene.send({ sentAt: 20, acceptedAt: 30 });
    expect(scene.broken({ rewind: { from: 25, to: 40 } })).toEqual([]);
    expect(scene.broken({ rewind: { from: 35, to: 40 } })).toEqual(['loss']);
    expect(scene.broken({ rewind: { from: 11, to: 15 } })).toEqual(['loss']);
  });

  it('misses a live message before a DISCONNECT, unless its receiver was too slow', () => {
    const scene = new Scene({ qos: 0 }, CLEAN);
    scene.send();
    scene.end('disconnect');
    scene.drops.publisher_waiting = 1;
    expect(scene.broken()).toEqual(['loss']);
    expect(scene.broken({ closesConnections: true })).toEqual([]);
    scene.drops.slow_consumer = 1;
    expect(scene.broken()).toEqual([]);
  });

  it.each([
    [1, ['count']],
    [2, []],
    [3, ['count']],
  ])('compares two missed messages with a count of %i', (count, rules) => {
    const scene = new Scene({ tenant: SMALL_TENANT }, { tenant: SMALL_TENANT });
    scene.send();
    scene.send();
    scene.drops.queue_full = count;
    expect(scene.broken()).toEqual(rules);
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
    expect(scene.receive(scene.send(), first).broken()).toEqual(['order']);
    expect(scene.broken({ hasTimeouts: true })).toEqual(rules);
  });

  it.each([
    [{}, []],
    [{ version: 4 }, ['order']],
    [{ qos: 2 }, ['order']],
  ] as const)(
    'judges the order of the messages that a sender with %o resends after an outage',
    (sender, rules) => {
      const scene = new Scene(sender);
      const [first, second] = [scene.send({ isResent: true }), scene.send()];
      expect(scene.receive(second, first).broken({ hasGaps: true })).toEqual(['order']);
      second.isResent = true;
      expect([scene.broken(), scene.broken({ hasGaps: true })]).toEqual([['order'], rules]);
    },
  );

  it('allows queued QoS 0 out of order only after a slow return', () => {
    const scene = new Scene({ qos: 0 });
    const first = scene.send();
    scene.receiving.push({ node: 0, readyAt: 11, isSessionPresent: true });
    expect(scene.receive(scene.send(), first).broken({ hasGaps: true })).toEqual(['order']);
    Object.assign(scene.history, { queuesQos0: true });
    expect([scene.broken(), scene.broken({ hasGaps: true })]).toEqual([['order'], []]);
  });

  it('allows a live message out of order if it has waited at the next node of its receiver', () => {
    const scene = new Scene({}, CLEAN);
    const first = scene.send();
    scene.receiving.push({ node: 1, readyAt: 12, isSessionPresent: false });
    scene.receive(scene.send(), first);
    expect([scene.broken(), scene.broken({ hasGaps: true })]).toEqual([['order'], []]);
  });

  it('finds a second copy at QoS 2', () => {
    const scene = new Scene({ qos: 2 }, { qos: 2 });
    const message = scene.send();
    expect(scene.receive(message, message).broken({ hasGaps: true })).toEqual(['twice']);
  });

  it('allows a second copy at QoS 1 only if a connection has ended', () => {
    const scene = new Scene();
    const message = scene.send();
    expect(scene.receive(message, { ...message, isDup: true }).broken()).toEqual(['twice']);
    message.isResent = true;
    expect(scene.broken()).toEqual([]);
  });

  it.each([
    [1, 'live', 1, []],
    [1, 'live', 0, ['twice']],
    [1, 'stored', 1, ['twice']],
    [0, 'live', 1, ['twice']],
    [2, 'live', 1, ['twice']],
  ] as const)(
    'judges a second copy of QoS %i, %s on node %i, after a lost link',
    (qos, path, node, rules) => {
      const scene = new Scene({ qos }, { qos: path === 'live' ? 0 : 1 });
      Object.assign(scene.receiving[0]!, { node });
      const message = scene.send();
      expect(scene.receive(message, message).broken()).toEqual(['twice']);
      expect(scene.broken({ hasGaps: true })).toEqual(rules);
    },
  );

  it('misses QoS 0 for an absent session only if the broker queues it', () => {
    const scene = new Scene({ qos: 0 });
    Object.assign(scene.receiving[0]!, { end: 'cut', endedAt: 2, closedAt: 3 });
    scene.send();
    scene.receiving.push({ node: 0, readyAt: 20, isSessionPresent: true });
    expect(scene.broken()).toEqual([]);
    Object.assign(scene.history, { queuesQos0: true });
    expect(scene.broken()).toEqual(['loss']);
    expect(scene.broken({ leavesSessionsTo: 'next start' })).toEqual([]);
  });

  it('misses a stored message even after a stop that has run out of time', () => {
    const scene = new Scene();
    scene.send();
    expect(scene.broken({ leavesSessionsTo: 'next start' })).toEqual(['loss']);
  });

  it('allows a late retained message of an earlier connection only after a time-out', () => {
    const scene = new Scene();
    const older = scene.send({ retain: true, acceptedAt: undefined });
    scene.reconnect();
    expect(
      scene
        .receive(scene.send({ retain: true }))
        .retain(older)
        .broken(),
    ).toEqual(['retained']);
    expect(scene.broken({ hasTimeouts: true })).toEqual([]);
  });

  it("finds another tenant's message, live and retained", () => {
    const scene = new Scene({ tenant: 'acme' });
    const message = scene.send();
    expect(scene.receive(message).retain(message).broken()).toEqual(['tenant', 'tenant']);
  });

  it.each([{ topic: 'data/d' }, { payload: 'other' }, { hasProperties: false }, { hasIdentifier: false }])(
    'finds the damage %o',
    damage => {
      const scene = new Scene();
      expect(scene.receive({ ...scene.send(), ...damage }).broken()).toContain('damage');
    },
  );

  it('finds a retained message that is missing or outdated', () => {
    const scene = new Scene();
    const [older, newer] = [scene.send({ retain: true }), scene.send({ retain: true })];
    expect(scene.receive(older, newer).broken()).toEqual(['retained']);
    expect(scene.retain(older).broken()).toEqual(['retained']);
    expect(scene.retain(newer).broken()).toEqual([]);
  });

  it('finds a lost session', () => {
    const scene = new Scene();
    scene.receiving.push({ node: 0, readyAt: 20, isSessionPresent: false });
    expect(scene.broken()).toEqual(['session']);
  });
});

describe('statuses', () => {
  it('finds a will that follows a DISCONNECT', () => {
    const scene = new Scene();
    const { will } = scene.announce();
    scene.end('disconnect');
    expect(scene.receive(will).retain(will).broken()).toEqual(['false-will']);
  });

  it('finds a late will, until the true status has followed it', () => {
    const scene = new Scene({ qos: 0 }, CLEAN);
    const { will } = scene.announce();
    scene.reconnect();
    const { online } = scene.announce();
    expect(scene.receive(online, will).retain(will).broken()).toEqual(['status', 'last-status']);
    expect(scene.retain(online).broken()).toEqual(['last-status']);
    expect(scene.receive(online).broken()).toEqual([]);
    expect(scene.receive(online).broken()).toEqual(['twice']);
  });

  it('demands a will after a restore, unless it was published during the backup', () => {
    const scene = new Scene();
    const { will, online } = scene.announce();
    scene.receive(online).retain(will).end('cut');
    will.seenAt = 1000;
    expect(scene.broken({ rewind: { from: 900, to: 1100 } })).toEqual([]);
    expect(scene.broken({ rewind: { from: 800, to: 900 } })).toEqual(['last-status']);
    expect(scene.broken({ rewind: { from: 1100, to: 1200 } })).toEqual(['last-status']);
  });

  it('demands a new status for a live subscriber after an outage', () => {
    const scene = new Scene({}, CLEAN);
    const { online } = scene.announce();
    expect(scene.retain(online).broken({ hasGaps: true })).toEqual(['last-status']);
  });

  it('demands the repeat of a status for a resumed session, unless a node has ended', () => {
    const scene = new Scene();
    const { will } = scene.announce();
    scene.reconnect();
    const { online } = scene.announce();
    expect(scene.receive(online, will).retain(online).broken({ endsNode: true })).toEqual(['last-status']);
    scene.receiving.push({ node: 1, readyAt: 100, isSessionPresent: true });
    expect(scene.broken()).toEqual(['last-status']);
    expect(scene.broken({ endsNode: true })).toEqual([]);
  });

  it.each([
    [1, false, []],
    [0, true, []],
    [0, false, ['twice']],
  ] as const)(
    'judges a second copy at QoS %i after a slow return, with queueQos0 %s',
    (qos, queuesQos0, rules) => {
      const scene = new Scene({ qos });
      const { online } = scene.announce();
      Object.assign(scene.history, { queuesQos0 });
      expect(scene.receive(online, online).retain(online).broken({ hasTimeouts: true })).toEqual(['twice']);
      scene.receiving.push({ node: 0, readyAt: 11, isSessionPresent: true });
      expect([scene.broken(), scene.broken({ hasTimeouts: true })]).toEqual([['twice'], rules]);
    },
  );

  it('misses the will of a clean session after a stop, but not after the kill of a lone node', () => {
    const scene = new Scene(CLEAN);
    const { online } = scene.announce();
    scene.receive(online).retain(online).end('broker');
    expect(scene.broken({ defersWills: true })).toEqual(['status', 'last-status']);
    expect(scene.broken({ losesCleanWills: true })).toEqual([]);
  });

  it.each(['cut', 'broker'] as const)(
    'judges a second will after a stop that has run out of time, if the end was "%s"',
    end => {
      const scene = new Scene(CLEAN);
      const { will, online } = scene.announce();
      scene.end(end);
      expect(scene.receive(online, will, will).retain(will).broken()).toEqual(['twice']);
      expect(scene.broken({ leavesSessionsTo: 'other nodes' })).toEqual([]);
      expect(scene.broken({ leavesSessionsTo: 'next start' })).toEqual(['twice']);
    },
  );

  it('dates a status by its first arrival only if a node has stalled', () => {
    const scene = new Scene();
    const other = { topic: 'status/c', from: { ...PROFILE }, connection: { node: 1, readyAt: 1 } };
    const older = scene.send({ ...other, retain: true });
    const online = Object.assign(scene.announce().online, { seenAt: 50, acceptedAt: 50 });
    const unretained = scene.send(other);
    scene.receive(online, older, unretained, online).retain(online);
    expect(scene.broken()).toEqual(['twice']);
    expect(scene.broken({ hasTimeouts: true })).toEqual([]);
  });

  it('lets a resent QoS 2 status follow its repeat only behind a message that an outage has delayed', () => {
    const brokenAfter = (isDelayed: boolean, copies: number, hasGaps: boolean) => {
      const scene = new Scene({ qos: 2 });
      const from = { ...PROFILE };
      const older = scene.send({ topic: 'status/c', from, connection: { node: 1 }, retain: true });
      if (!isDelayed) scene.receive(older);
      const online = Object.assign(scene.announce().online, { isResent: true });
      if (isDelayed) scene.receive(older);
      return scene
        .receive(...Array(copies).fill(online))
        .retain(online)
        .broken({ hasGaps });
    };
    expect(brokenAfter(true, 2, true)).toEqual([]);
    expect(brokenAfter(false, 2, true)).toEqual(['twice']);
    expect(brokenAfter(true, 3, true)).toEqual(['twice']);
    expect(brokenAfter(true, 2, false)).toEqual(['twice']);
  });

  it('expects the will of a persistent session a minute after a stop', () => {
    const scene = new Scene();
    const { will, online } = scene.announce();
    scene.receive(online).retain(online).end('broker');
    expect(scene.broken({ defersWills: true })).toEqual([]);
    expect(scene.broken({ defersWills: true, awaitsWills: true })).toEqual(['status', 'last-status']);
    expect(scene.receive(will).retain(will).broken({ defersWills: true })).toEqual(['early-will']);
    expect(scene.broken({ defersWills: true, beganAt: -60_000 })).toEqual([]);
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
      scene,
      stop,
      run: scene.send({ ...other, sentAt: commandAt, acceptedAt: commandAt + 1 }, 'run'),
    };
  }

  it.each([
    ['before the death', 500, 0],
    ['during the delay', 1500, 1],
  ])('finds a will that is lost, or undone by a command from %s', (_, commandAt, delaySeconds) => {
    const { scene, run, stop } = pump(commandAt, delaySeconds);
    expect(scene.receive(run).retain(stop).broken()).toEqual(['loss']);
    expect(scene.receive(stop).broken()).toEqual([]);
    expect(scene.receive(run).retain(run).broken()).toEqual(['twice', 'shared']);
  });

  it('keeps a command that was published after a will was due', () => {
    const { scene, run, stop } = pump(1500);
    expect(scene.receive(run, stop).retain(stop).broken()).toEqual(['shared']);
    expect(scene.receive(run).retain(run).broken()).toEqual([]);
  });

  it('lets a will become due again only if its own node was lost', () => {
    const { scene, run, stop } = pump(1500);
    scene.receive(stop, run).retain(stop);
    expect([scene.broken({ lostNodes: [1] }), scene.broken({ lostNodes: [0] })]).toEqual([['shared'], []]);
  });

  it('lets a command follow the will of its connection only if its node was lost', () => {
    const { scene, run, stop } = pump(500);
    const late = scene.send({ ...stop, sentAt: 900, seenAt: 3000 }, 'run');
    stop.seenAt = 2000;
    scene.receive(run, stop, late).retain(late);
    expect([scene.broken({ lostNodes: [1] }), scene.broken({ lostNodes: [0] })]).toEqual([['shared'], []]);
  });

  it('allows a repeat behind an earlier message without RETAIN only if an older status has come', () => {
    const { scene, run, stop } = pump(1500);
    const note = () => scene.send({ ...run, retain: false, sentAt: 1400 }, 'note');
    expect(scene.receive(run, stop, note(), run).retain(run).broken()).toEqual([]);
    expect(scene.receive(note(), run).broken()).toEqual(['twice']);
  });

  it('allows the repeat of a will behind what its own connection had published', () => {
    const { scene, run, stop } = pump(500);
    const note = scene.send({ ...stop, retain: false, sentAt: 600 }, 'note');
    expect(scene.receive(stop, run, note, stop).retain(stop).broken()).toEqual([]);
  });

  it.each([
    [1500, []],
    [2500, ['twice']],
  ])('judges the repeat of a will that was due at 2000 behind a message from %i', (sentAt, rules) => {
    const { scene, run, stop } = pump(500, 1);
    const note = scene.send({ ...run, retain: false, sentAt }, 'note');
    expect(scene.receive(stop, run, note, stop).retain(stop).broken()).toEqual(rules);
  });

  it('lets a will yield to an unanswered CONNECT of its client only during an outage', () => {
    const { scene, run, stop } = pump(500);
    stop.seenAt = 3000;
    expect(scene.receive(run).retain(stop).broken({ hasGaps: true })).toEqual(['loss']);
    const connection: Connection = { node: 1 };
    connection.will = scene.send({ ...stop, connection, sentAt: 2000 }, 'stop');
    expect([scene.broken(), scene.broken({ hasGaps: true })]).toEqual([['loss'], []]);
  });

  it('lets a stored queue miss a will only if a fault has delayed it until its client was back', () => {
    const { scene, run, stop } = pump(500);
    const slow = { closesConnections: true };
    stop.seenAt = 1000;
    scene.drops.superseded = 1;
    expect(scene.receive(run).retain(stop).broken(slow)).toEqual(['loss']);
    const connection: Connection = { node: 1, readyAt: 2001, isSessionPresent: true };
    connection.will = scene.send({ ...stop, connection, sentAt: 2000 }, 'stop');
    scene.sending.push(connection);
    expect([scene.broken(), scene.broken(slow)]).toEqual([['loss'], []]);
    scene.drops.superseded = 0;
    expect(scene.broken(slow)).toEqual(['loss']);
  });

  it('allows a repeat if the first copy has already followed a later message without RETAIN', () => {
    const { scene, run, stop } = pump(1500);
    const note = scene.send({ ...run, retain: false, sentAt: 1600 }, 'note');
    expect(scene.receive(note, run, stop, run).retain(run).broken()).toEqual([]);
  });

  it('finds a repeat behind a later message without RETAIN', () => {
    const { scene, run, stop } = pump(1500);
    const note = scene.send({ ...run, retain: false, sentAt: 1600 }, 'note');
    expect(scene.receive(run, note, stop, run).retain(run).broken()).toEqual(['twice']);
  });
});
