/** A node's copy of the records under generated pauses and cuts, in virtual time. */
import { describe, expect, it } from 'vitest';
import { RecordsGate } from '../../../../src/broker/mqtt/auth/records-gate.js';
import { Announcements } from '../../../../src/broker/records/announcements.js';
import { LEASE_MS, STALL_MS, TICK_MS, WAIT_MS } from '../../../../src/broker/records/lease.js';
import { RECORD_PREFIX, Records, RecordsError } from '../../../../src/broker/records/records.js';
import { Replication } from '../../../../src/broker/records/replication.js';
import { cases, randomFor } from '../../../support/seed.js';
import { SILENT } from '../../../support/unit/admin/api/calls.js';

const STEP_MS = 100;
const CALL_MS = 5_000;
const KEYS = ['a', 'b', 'c'].map(id => `${RECORD_PREFIX}count/${id}`);

type Condition = 'well' | 'paused' | 'cut';

/** One node with an mqtt thread's gate, and the map. Each change of a record raises its number. */
class World {
  nowMs = 0;
  condition: Condition = 'well';
  /** Announcements are lost, as they are once the other nodes have given this one up. */
  isLost = false;
  readonly latest = new Map(KEYS.map(key => [key, 1]));
  readonly records = new Records(undefined, SILENT);
  readonly gate = new RecordsGate(() => this.nowMs);
  readonly replication: Replication;
  private readonly random: ReturnType<typeof randomFor>;
  private events: { dueMs: number; isRemote: boolean; run(): void }[] = [];
  private tickMs = TICK_MS;

  constructor(random: World['random']) {
    this.random = random;
    const get = (key: string) => this.call(() => ({ text: this.latest.get(key)?.toString(), revision: 0 }));
    this.replication = new Replication({
      records: this.records,
      map: {
        get,
        write: () => Promise.reject(new Error('the node changes nothing')),
        async *pages() {
          for (const key of KEYS) yield [[key, (await get(key)).text!]];
        },
      },
      log: SILENT,
      nowMs: () => this.nowMs,
      pause: () => new Promise(resolve => this.after(250, false, resolve)),
      announce: () => undefined,
      onStatus: () => this.gate.setStatus({ ...this.replication.status, strictListeners: ['strict'] }),
    });
  }

  private after(ms: number, isRemote: boolean, run: () => void): void {
    this.events.push({ dueMs: this.nowMs + ms, isRemote, run });
  }

  private call<T>(read: () => T): Promise<T> {
    return new Promise((resolve, reject) => {
      this.after(CALL_MS, false, () => reject(new RecordsError('unavailable', 'no answer')));
      this.after(this.random.below(STEP_MS * 2), true, () => {
        const answer = read();
        this.after(this.random.below(STEP_MS * 2), true, () => resolve(answer));
      });
    });
  }

  change(): void {
    const key = this.random.pick(KEYS);
    this.latest.set(key, this.latest.get(key)! + 1);
    if (!this.isLost) this.after(0, true, () => this.replication.refresh(key));
  }

  /** Runs the due events in random order. `login` comes before, between and after them. */
  async step(login: () => void): Promise<void> {
    this.nowMs += STEP_MS;
    if (this.condition === 'paused') return;
    if (this.nowMs >= this.tickMs) {
      this.tickMs = this.nowMs + TICK_MS;
      this.after(0, false, () => this.replication.tick());
    }
    const due = this.events.filter(
      one => one.dueMs <= this.nowMs && !(one.isRemote && this.condition === 'cut'),
    );
    this.events = this.events.filter(one => !due.includes(one));
    login();
    while (due.length > 0) {
      due.splice(this.random.below(due.length), 1)[0]!.run();
      for (let turn = 0; turn < 12; turn++) await Promise.resolve();
      login();
    }
  }

  /** Lets time pass in a condition. `observe` gets the outcome of each login that does not have to wait any longer. */
  async run(
    condition: Condition,
    ms: number,
    observe: (listener: string, passage: string) => void,
    changeRate = 0,
  ) {
    this.condition = condition;
    const handshakes = ['strict', 'lenient'].map(listener => ({
      passGate: () =>
        observe(listener, this.gate.decide(handshakes[listener === 'strict' ? 0 : 1]!, listener)),
    }));
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
      if (this.random.chance(changeRate)) this.change();
      await this.step(() => {
        for (const handshake of handshakes) handshake.passGate();
      });
    }
    for (const handshake of handshakes) this.gate.forget(handshake);
  }

  /** Lets time pass, and returns the outcomes of a listener's logins without repetitions. */
  async passages(condition: Condition, ms: number, wanted: string): Promise<string[]> {
    const seen: string[] = [];
    await this.run(condition, ms, (listener, passage) => {
      if (listener === wanted && seen.at(-1) !== passage) seen.push(passage);
    });
    return seen;
  }

  lacks(owed: ReadonlyMap<string, number>): boolean {
    return KEYS.some(key => Number(this.records.stored.get(key)?.text ?? 0) < owed.get(key)!);
  }
}

describe('a node', () => {
  it('admits nobody by records that were changed while it was away, and recovers', async () => {
    const random = randomFor('lease');
    for (let round = 0; round < cases(40); round++) {
      const world = new World(random);
      let owed = new Map(world.latest);
      const story: string[] = [];
      const observe = (listener: string, passage: string) => {
        if (listener === 'strict' && passage === 'admit' && world.lacks(owed))
          expect.fail(`admitted at ${world.nowMs} ms after ${story.join(', ')}`);
      };
      for (let phase = 0; phase < 8; phase++) {
        const condition = random.pick<Condition>(['paused', 'cut']);
        const ms = STEP_MS * random.below(120);
        const noticedMs = condition === 'paused' ? STALL_MS : LEASE_MS;
        const wellMs = STEP_MS * random.below(40);
        story.push(`${condition} for ${ms}`, `well for ${wellMs}`);
        world.isLost = ms >= noticedMs;
        await world.run(condition, Math.min(ms, noticedMs), observe, 0.1);
        if (world.isLost) {
          owed = new Map(world.latest);
          await world.run(condition, ms - noticedMs, observe, 0.1);
          owed = new Map(world.latest);
        }
        world.isLost = false;
        await world.run('well', wellMs, observe, 0.3);
      }
      await world.run('well', 2 * CALL_MS, observe, 0.3);
      await world.run('well', 2_000, observe);
      expect([world.replication.status.state, world.lacks(world.latest)]).toEqual(['current', false]);
    }
  });

  async function started(): Promise<World> {
    const world = new World(randomFor('start'));
    expect(await world.passages('well', 3_000, 'lenient')).toEqual(['wait', 'admit']);
    return world;
  }

  it('delays nobody while the map elects a leader', async () => {
    const world = await started();
    expect(await world.passages('cut', 2_500, 'strict')).toEqual(['admit']);
    expect(await world.passages('well', LEASE_MS, 'strict')).toEqual(['admit']);
  });

  it.each([
    ['strict', ['refuse'], ['refuse', 'wait', 'admit']],
    ['lenient', ['admit'], ['admit', 'wait', 'admit']],
  ])('without a majority answers at once on a %s listener', async (listener, without, afterwards) => {
    const world = await started();
    await world.passages('well', 10_000, listener);
    await world.passages('cut', LEASE_MS + TICK_MS, listener);
    expect(await world.passages('cut', 30_000, listener)).toEqual(without);
    expect(await world.passages('well', 2 * CALL_MS, listener)).toEqual(afterwards);
  });

  it('that starts or wakes without a majority waits only for a while', async () => {
    const world = new World(randomFor('alone'));
    expect(await world.passages('cut', 11_000, 'lenient')).toEqual(['wait', 'admit']);
    await world.passages('paused', STALL_MS, 'lenient');
    expect(await world.passages('cut', WAIT_MS + 1_000, 'lenient')).toEqual(['wait', 'admit']);
    world.replication.onNodeJoined();
    expect(await world.passages('cut', WAIT_MS + 1_000, 'strict')).toEqual(['wait', 'refuse']);
  });
});

it('a lost announcement causes a listing within two ticks of the gossip, and a late one causes none', () => {
  const random = randomFor('announcements');
  for (let round = 0; round < cases(200); round++) {
    const lossRate = random.pick([0, 0.2]);
    const announcements = new Announcements();
    let sent = random.below(3);
    let late: number[] = [];
    let isLacking = false;
    announcements.onJoined(1, sent);
    for (let tick = 0; tick < 20; tick++) {
      const wasLacking = isLacking;
      for (const number of late) announcements.onHeard(1, number);
      late = Array.from({ length: random.below(3) }, () => ++sent);
      if (late.length > 0 && random.chance(lossRate)) {
        late.splice(random.below(late.length), 1);
        isLacking = true;
      }
      announcements.onPublished(1, sent);
      expect(announcements.takeMissed()).toBe(wasLacking);
      if (wasLacking) isLacking = false;
    }
  }
});
