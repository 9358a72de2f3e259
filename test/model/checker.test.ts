/** The checker must reject wrong histories, or the programs would pass against any broker. */
import { describe, expect, it } from 'vitest';
import { check } from '../support/model/checker.js';
import { generateProgram } from '../support/model/generator.js';
import { History, type Received, type Sent } from '../support/model/history.js';
import type { ClientName, Program } from '../support/model/program.js';
import type { Request, Subscription } from '../support/model/server.js';
import { shrink } from '../support/model/shrink.js';
import { randomFor } from '../support/seed.js';

/** Writes a history in which every request is answered at once. `a` publishes, and `b` and `c` subscribe. */
class Script {
  readonly history = new History();
  readonly profile = {
    mergesOverlaps: true,
    returnsToGroups: true,
    repeatsStatuses: true,
    queuesQos0: false,
  };

  constructor() {
    for (const client of ['a', 'b', 'c'] as const) this.open(client);
  }

  request(client: ClientName, request: Request, answer?: number): this {
    Object.assign(this.history.addChange(client, request), { answeredAt: this.history.tick(), answer });
    return this;
  }

  open(client: ClientName, cleanStart = false, sessionPresent?: number): this {
    return this.request(client, { kind: 'open', cleanStart, isPersistent: true }, sessionPresent);
  }

  close(client: ClientName): this {
    return this.request(client, { kind: 'close' });
  }

  subscribe(options: Partial<Subscription> = {}, client: ClientName = 'b'): this {
    const defaults = { filter: 't', qos: 1, noLocal: false, retainAsPublished: false } as Subscription;
    return this.request(client, {
      kind: 'subscribe',
      subscription: { ...defaults, ...options },
      retainHandling: 0,
    });
  }

  publish(payload: string, options: Partial<Sent> = {}): this {
    const sent = this.history.addSent(
      { client: 'a', topic: 't', qos: 1, retain: false, ...options },
      payload,
    );
    Object.assign(sent, { acknowledgedAt: this.history.tick(), isCertain: true }, options);
    return this;
  }

  receive(payload: string, copy: Partial<Received> = {}, client: ClientName = 'b'): this {
    const defaults = { client, topic: 't', payload, qos: 1, retain: false, ids: [] } as const;
    this.history.received.push({ ...defaults, ...copy, at: this.history.tick() });
    return this;
  }

  read(payload: string): this {
    this.history.readings.push({ round: this.history.round, payloads: new Map([['t', payload]]) });
    return this;
  }

  nextRound(): this {
    this.history.round++;
    return this;
  }

  get broken(): string[] {
    return check(this.history, this.profile).map(({ rule }) => rule);
  }
}

const RETAIN = { retain: true };
const STATUS = { retain: true, isStatus: true };
const WILL = { ...STATUS, isWill: true, acknowledgedAt: Infinity };
const QOS_0 = { qos: 0 } as const;
const subscribed = (options?: Partial<Subscription>) => new Script().subscribe(options);

describe('the checker', () => {
  it('demands one copy in the right form', () => {
    const published = () => subscribed({ id: 7 }).publish('m');
    expect(published().receive('m', { ids: [7] }).broken).toEqual([]);
    expect(published().broken).toEqual(['missing']);
    for (const wrong of [{ ids: [] }, { ids: [7], ...QOS_0 }, { ids: [7], ...RETAIN }])
      expect(published().receive('m', wrong).broken).toEqual(['surplus']);
    expect(subscribed().receive('m').broken).toEqual(['unknown']);
    expect(subscribed({ noLocal: true }).publish('m', { client: 'b' }).receive('m').broken).toEqual([
      'surplus',
    ]);
  });

  it('allows the old or the new QoS for a message that races with the change, but not none or both', () => {
    for (const filter of ['t', '+']) {
      const raced = () => subscribed(QOS_0).publish('m').subscribe({ filter });
      expect(raced().receive('m').broken).toEqual([]);
      expect(raced().receive('m', QOS_0).broken).toEqual([]);
      expect(raced().broken).toEqual(['missing']);
      expect(raced().receive('m').receive('m', QOS_0).broken).toEqual(['surplus']);
    }
  });

  it('allows a retained message that races with a SUBSCRIBE to come live or retained, but not neither or both', () => {
    const raced = () => new Script().publish('m', RETAIN).subscribe();
    expect(raced().receive('m').broken).toEqual([]);
    expect(raced().receive('m', RETAIN).broken).toEqual([]);
    expect(raced().broken).toEqual(['retained']);
    expect(raced().receive('m').receive('m', RETAIN).broken).toEqual(['surplus']);
  });

  it('allows only the copy of an overlapping filter while a filter gains its identifier', () => {
    const overlapping = () => subscribed(QOS_0).subscribe({ filter: '+' }).nextRound();
    const raced = () => overlapping().publish('m').subscribe({ filter: '+', id: 7 });
    expect(raced().receive('m', QOS_0).broken).toEqual([]);
    expect(raced().receive('m', { ids: [7] }).broken).toEqual([]);
    expect(raced().broken).toEqual(['missing']);
    const later = overlapping().subscribe({ filter: '+', id: 7 }).nextRound().publish('m');
    expect(later.receive('m', QOS_0).broken).toEqual(['missing']);
  });

  it("does not take a group's copy for that of a new subscription", () => {
    const raced = new Script().subscribe({ group: 'g' }).publish('m', RETAIN).subscribe().receive('m');
    expect(raced.broken).toEqual(['retained']);
    expect(raced.receive('m', RETAIN).broken).toEqual([]);
  });

  it('rejects a retained message that was replaced or deleted', () => {
    const replaced = (by: string) =>
      new Script().publish('old', RETAIN).publish(by, RETAIN).nextRound().subscribe();
    expect(replaced('new').receive('new', RETAIN).broken).toEqual([]);
    expect(replaced('new').receive('old', RETAIN).broken).toEqual(['surplus', 'missing', 'retained']);
    expect(replaced('').broken).toEqual([]);
    expect(replaced('').receive('old', RETAIN).broken).toEqual(['surplus']);
  });

  it('lets a resumed lookup find a later QoS 0 message, but only if it was interrupted', () => {
    const LATEST = { ...RETAIN, ...QOS_0 };
    const returned = (script: Script, options = LATEST as Partial<Sent>) =>
      script.close('b').nextRound().publish('m', options).nextRound().open('b');
    expect(returned(subscribed()).receive('m', LATEST).broken).toEqual([]);
    expect(returned(subscribed().nextRound()).receive('m', LATEST).broken).toEqual(['surplus']);
    expect(returned(subscribed(QOS_0)).receive('m', LATEST).broken).toEqual(['surplus']);
    expect(returned(subscribed(), RETAIN).receive('m').receive('m', RETAIN).broken).toEqual(['surplus']);
  });

  it('lets a resumed lookup and a later one each find the message once', () => {
    const LATEST = { ...RETAIN, ...QOS_0 };
    const twice = () =>
      subscribed()
        .close('b')
        .publish('m', LATEST)
        .open('b')
        .receive('m', LATEST)
        .nextRound()
        .subscribe()
        .receive('m', LATEST);
    expect(twice().broken).toEqual([]);
    expect(twice().receive('m', LATEST).broken).toEqual(['surplus']);
  });

  it('lets no lookup find a later message of its own client with No Local', () => {
    const published = () => subscribed({ noLocal: true }).publish('m', { ...RETAIN, client: 'b' });
    expect(published().close('b').open('b').receive('m', RETAIN).broken).toEqual(['surplus']);
    expect(published().receive('m', RETAIN).broken).toEqual(['surplus']);
  });

  it("rejects a command that undoes another client's will", () => {
    const stopped = () =>
      subscribed()
        .publish('run', STATUS)
        .receive('run')
        .publish('stop', { ...WILL, client: 'c' })
        .receive('stop');
    expect(stopped().read('stop').broken).toEqual([]);
    expect(stopped().read('run').broken).toEqual(['kept']);
    expect(stopped().read('').broken).toEqual(['kept']);
    expect(stopped().receive('run').broken).toEqual(['surplus']);
  });

  it('allows one repeat of a status behind a late will, but none behind a later message', () => {
    const returned = () =>
      subscribed()
        .publish('off', { ...WILL, qos: 2 })
        .publish('on', STATUS);
    const overtaken = () => returned().receive('on').receive('off');
    expect(overtaken().receive('on').read('on').broken).toEqual([]);
    expect(overtaken().read('off').broken).toEqual(['kept']);
    expect(overtaken().receive('on').receive('on').broken).toEqual(['surplus']);
    expect(overtaken().publish('busy').receive('busy').receive('on').broken).toEqual(['surplus']);
    expect(returned().receive('off').receive('on').receive('on').broken).toEqual(['surplus']);
  });

  it('allows a repeat for an overlapping subscription only beside one that is needed', () => {
    const OTHER = { ids: [7] };
    const overtaken = () =>
      subscribed()
        .publish('off', { ...WILL, qos: 2 })
        .publish('on', STATUS)
        .receive('on')
        .receive('off')
        .subscribe({ filter: '#', id: 7 })
        .receive('on', { ...OTHER, retain: true });
    expect(overtaken().receive('on').receive('on', OTHER).broken).toEqual([]);
    expect(overtaken().receive('on', OTHER).broken).toContain('surplus');
    expect(overtaken().receive('on').receive('on', OTHER).receive('on', OTHER).broken).toContain('surplus');
  });

  it('allows an MQTT 3 client one repeat for each subscription that gets its own copy', () => {
    const brokenBy = (other: Partial<Subscription>, copies: number, repeats: number) => {
      const script = subscribed()
        .subscribe({ filter: '#', ...other })
        .nextRound()
        .publish('off', { ...WILL, qos: 2 })
        .publish('on', STATUS);
      const payloads = [
        ...Array(copies).fill('on'),
        ...Array(copies).fill('off'),
        ...Array(repeats).fill('on'),
      ];
      for (const payload of payloads) script.receive(payload, { ids: undefined });
      return script.broken;
    };
    expect(brokenBy({ id: 7 }, 2, 2)).toEqual([]);
    expect(brokenBy({ id: 7 }, 2, 3)).toEqual(['surplus']);
    expect(brokenBy({}, 1, 2)).toEqual(['surplus']);
  });

  it('demands QoS 0 for an absent session only if the server queues it', () => {
    const missed = subscribed().close('b').nextRound().publish('m', QOS_0).nextRound().open('b');
    expect(missed.broken).toEqual([]);
    missed.profile.queuesQos0 = true;
    expect(missed.broken).toEqual(['missing']);
    expect(missed.receive('m', QOS_0).broken).toEqual([]);
  });

  it('demands the queue of a resumed session, and none after a clean start', () => {
    const queued = () => subscribed().close('b').nextRound().publish('m').nextRound();
    expect(queued().open('b', false, 1).broken).toEqual(['missing']);
    expect(queued().open('b', false, 0).receive('m').broken).toEqual(['answer']);
    expect(queued().open('b', true, 0).broken).toEqual([]);
    expect(queued().open('b', true).nextRound().publish('n').receive('n').broken).toEqual(['surplus']);
  });

  it('demands the order of a publisher across its connections, except in a slow round', () => {
    const reversed = subscribed().publish('1').close('a').open('a').publish('2').receive('2').receive('1');
    expect(reversed.broken).toEqual(['order']);
    reversed.history.slowRounds.add(0);
    expect(reversed.broken).toEqual([]);
  });

  it('demands that order across the topics of a publisher, but not across its QoS', () => {
    const reversed = (qos: 0 | 1) =>
      subscribed({ filter: '+' })
        .publish('1')
        .publish('2', { topic: 'u', qos })
        .receive('2', { topic: 'u', qos })
        .receive('1');
    expect(reversed(1).broken).toEqual(['order']);
    expect(reversed(0).broken).toEqual([]);
  });

  it('demands one member of a shared group', () => {
    const shared = () => subscribed({ group: 'g' }).subscribe({ group: 'g' }, 'c').publish('m');
    expect(shared().receive('m').broken).toEqual([]);
    expect(shared().receive('m', {}, 'c').broken).toEqual([]);
    expect(shared().broken).toEqual(['shared', 'returned']);
    expect(shared().receive('m').receive('m', {}, 'c').broken).toEqual(['shared']);
  });

  it('lets only a QoS 1 message reach a second member, if the first unsubscribes after a reconnect', () => {
    const twice = (qos: 1 | 2, between: (script: Script) => Script) =>
      between(
        subscribed({ group: 'g', qos })
          .subscribe({ group: 'g', qos }, 'c')
          .publish('m', { qos })
          .receive('m', { qos }),
      ).receive('m', { qos }, 'c').broken;
    const reconnect = (script: Script) => script.close('b').open('b');
    const leave = (script: Script) => script.request('b', { kind: 'unsubscribe', key: '$share/g/t' });
    expect(twice(1, script => leave(reconnect(script)))).toEqual([]);
    expect(twice(2, script => leave(reconnect(script)))).toEqual(['shared']);
    expect(twice(1, script => leave(reconnect(script).nextRound()))).toEqual(['shared']);
    expect(twice(1, script => reconnect(leave(script)))).toEqual(['shared']);
    expect(twice(1, reconnect)).toEqual(['shared']);
  });

  it('pairs a copy of MQTT 3 with what the copies of MQTT 5 leave', () => {
    const twice = subscribed({ id: 1 }).subscribe({ filter: '#', id: 2 }).publish('m');
    expect(twice.receive('m', { ids: undefined }).receive('m', { ids: [1] }).broken).toEqual([]);
  });

  it("demands that a group's QoS 1 message outlives the session of one member", () => {
    const ended = (qos: 1 | 2) =>
      subscribed({ group: 'g', qos })
        .subscribe({ group: 'g', qos }, 'c')
        .close('b')
        .nextRound()
        .publish('m', { qos })
        .nextRound()
        .open('b', true);
    expect(ended(1).receive('m', {}, 'c').broken).toEqual([]);
    expect(ended(1).broken).toEqual(['returned']);
    expect(ended(2).broken).toEqual([]);
  });
});

it('shrinks a program to the steps and options that make it fail', async () => {
  const culprit = { client: 'a', do: 'publish', topic: 'culprit', qos: 2, retain: true, count: 9 } as const;
  const program = generateProgram(randomFor('shrinking')).map(round => [...round, culprit]);
  const fails = async (candidate: Program) =>
    candidate.flat().some(step => step.do === 'publish' && step.topic === 'culprit' && step.qos === 2);
  expect(await shrink(program, fails, () => false)).toEqual([
    [{ client: 'a', do: 'publish', topic: 'culprit', qos: 2 }],
  ]);
});
