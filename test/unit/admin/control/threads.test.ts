import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { Threads, type WorkerThread } from '../../../../src/admin/control/threads.js';
import { type Envelope, MainThread, threadMessage } from '../../../../src/admin/control/worker.js';
import { AssertionError } from '../../../../src/common/base/assert.js';
import { ShoalError } from '../../../../src/common/base/errors.js';
import { CounterBlock } from '../../../../src/common/base/metrics.js';
import { NO_LOG } from '../../../support/unit/storage/kv/store-harness.js';

const DOUBLE = threadMessage<number, number>('double');
const BANS = threadMessage<string[]>('bans');
const LIMIT = threadMessage<number>('limit');

/** A worker whose port is an array. Its side of the port is the product's `MainThread`. */
class Worker implements WorkerThread {
  readonly role: WorkerThread['role'];
  readonly index = 0;
  readonly name: string;
  readonly peer = 1;
  readonly block = new CounterBlock();
  readonly hasWork: boolean;
  readonly main: MainThread;
  readonly inbox: Envelope[] = [];
  readonly failures: unknown[] = [];
  input: object | undefined;
  ended: Promise<unknown> = Promise.resolve();
  die: () => void = () => undefined;

  constructor(threads: Threads, role: WorkerThread['role'], hasWork = true) {
    this.role = role;
    this.name = `${role}-0`;
    this.hasWork = hasWork;
    const port = { postMessage: (message: Envelope) => threads.receive(this, structuredClone(message)) };
    this.main = new MainThread(port, NO_LOG, error => this.failures.push(error));
    (threads.all as WorkerThread[]).push(this);
  }

  async start(input: object): Promise<void> {
    this.input = input;
    this.ended = new Promise((_, reject) => (this.die = () => reject(new Error('died'))));
  }

  send(envelope: Envelope): void {
    this.inbox.push(structuredClone(envelope));
  }

  async work(): Promise<void> {
    for (const envelope of this.inbox.splice(0)) await this.main.receive(envelope);
  }
}

async function started(handle = (value: number) => 2 * value) {
  const threads = new Threads([], () => undefined);
  const worker = new Worker(threads, 'mqtt');
  worker.main.on(DOUBLE, handle);
  await threads.start(worker, {});
  return { threads, worker };
}

afterEach(() => void vi.useRealTimers());

describe('a question to a thread', () => {
  it('gets its own answer, in whatever order the thread answers', async () => {
    const { threads, worker } = await started();
    const answers = Promise.all([1, 2, 3].map(value => threads.request(worker, DOUBLE, value)));
    worker.inbox.reverse();
    await worker.work();
    expect(await answers).toEqual([2, 4, 6]);
  });

  it("fails with the code and words of the thread's error, and the thread goes on", async () => {
    const { threads, worker } = await started(value => {
      throw value === 1 ? new ShoalError('SHOAL_CONFIG_INVALID', 'no such file') : new TypeError('a bug');
    });
    const errors = Promise.all(
      [1, 2].map(value => threads.request(worker, DOUBLE, value).catch(error => error)),
    );
    await worker.work();
    const [coded, other] = await errors;
    expect(coded).toMatchObject({ code: 'SHOAL_CONFIG_INVALID', message: 'no such file' });
    expect(other).not.toBeInstanceOf(ShoalError);
    expect(other).toMatchObject({ message: 'TypeError: a bug' });
    expect(worker.failures).toEqual([]);
  });

  it('ends the thread if it violates an invariant, and then fails', async () => {
    const { threads, worker } = await started(() => {
      throw new AssertionError('broken');
    });
    const answer = threads.request(worker, DOUBLE, 1);
    await worker.work();
    expect(worker.failures).toEqual([expect.any(AssertionError)]);
    worker.die();
    await expect(answer).rejects.toThrow('thread mqtt-0 ended before it answered');
  });

  it('fails at once while the thread is down, and is answered after its restart', async () => {
    const { threads, worker } = await started();
    worker.die();
    await worker.ended.catch(() => undefined);
    await expect(threads.request(worker, DOUBLE, 1)).rejects.toThrow('is down');
    expect(worker.inbox).toEqual([]);
    await threads.start(worker, {});
    const answer = threads.request(worker, DOUBLE, 4);
    await worker.work();
    expect(await answer).toBe(8);
  });

  it('is not failed by the late end of an earlier incarnation', async () => {
    const { threads, worker } = await started();
    const endFirst = worker.die;
    const first = threads.request(worker, DOUBLE, 1);
    worker.inbox.length = 0;
    await threads.start(worker, {});
    const before = threads.request(worker, DOUBLE, 2);
    endFirst();
    await expect(first).rejects.toThrow('ended before');
    const after = threads.request(worker, DOUBLE, 3);
    await worker.work();
    expect([await before, await after]).toEqual([4, 6]);
  });

  it('fails after its timeout, and its late answer goes to no other question', async () => {
    vi.useFakeTimers();
    const { threads, worker } = await started();
    const late = threads.request(worker, DOUBLE, 1, 100);
    const waiting = threads.request(worker, DOUBLE, 2, 101);
    vi.advanceTimersByTime(100);
    await expect(late).rejects.toThrow('did not answer in time');
    await worker.work();
    expect(await waiting).toBe(4);
    expect(vi.getTimerCount()).toBe(0);
  });

  it('is refused while 4,096 others wait', async () => {
    const { threads, worker } = await started();
    const waiting = Array.from({ length: 4_096 }, (_, at) => threads.request(worker, DOUBLE, at));
    await expect(threads.request(worker, DOUBLE, 0)).rejects.toThrow('overloaded');
    await worker.work();
    waiting.push(threads.request(worker, DOUBLE, 5));
    await worker.work();
    expect((await Promise.all(waiting)).slice(-2)).toEqual([8_190, 10]);
  });
});

describe('published state', () => {
  it('goes to mqtt threads as changes, and to a restarted one whole, in the order of first publication', async () => {
    const { threads, worker } = await started();
    const store = new Worker(threads, 'apply');
    threads.publish(BANS, ['a']);
    threads.publish(LIMIT, 7);
    threads.publish(BANS, ['b'], () => ['a', 'b']);
    expect(worker.inbox.map(({ value }) => value)).toEqual([['a'], 7, ['b']]);
    await threads.start(worker, { port: 1 });
    await threads.start(store, { port: 2 });
    const state = [
      { kind: 'message', name: BANS, value: ['a', 'b'] },
      { kind: 'message', name: LIMIT, value: 7 },
    ];
    expect(worker.input).toEqual({ port: 1, state });
    expect([store.input, store.inbox]).toEqual([{ port: 2, state: [] }, []]);
  });

  it('ends a thread that cannot apply it', async () => {
    const { threads, worker } = await started();
    worker.main.on(LIMIT, () => Promise.reject('out of memory'));
    threads.publish(LIMIT, 7);
    await worker.work();
    expect(worker.failures).toEqual(['out of memory']);
  });
});

describe('the threads of a node', () => {
  it('report to the listener of each name, which learns the sender', async () => {
    const { threads, worker } = await started();
    const store = new Worker(threads, 'apply');
    const heard: string[] = [];
    threads.onReport(LIMIT, (value, { name }) => heard.push(`${name} ${value}`));
    worker.main.report(LIMIT, 1);
    worker.main.report(BANS, ['nobody listens']);
    store.main.report(LIMIT, 2);
    expect(heard).toEqual(['mqtt-0 1', 'apply-0 2']);
  });

  it('count no surplus thread as a store', async () => {
    const { threads } = await started();
    const store = new Worker(threads, 'apply');
    new Worker(threads, 'apply', false);
    expect(threads.stores).toEqual([store]);
  });
});

describe('questions that travel with others', () => {
  it('share one message, and none waits for a slower one', async () => {
    const { threads, worker } = await started();
    worker.main.on(DOUBLE, value => (value === 1 ? new Promise(() => undefined) : 2 * value));
    const [slow, ...quick] = [1, 2, 3].map(value => threads.requestWithOthers(worker, DOUBLE, value));
    await nextTurn();
    expect(worker.inbox).toHaveLength(1);
    await worker.work();
    expect(await Promise.all(quick)).toEqual([4, 6]);
    worker.die();
    await expect(slow).rejects.toThrow('ended before it answered');
  });

  it('keep their order among costly questions, which take turns of their own', async () => {
    const { threads, worker } = await started();
    const order: number[] = [];
    worker.main.on(DOUBLE, async value => {
      await (value % 2 === 0 ? worker.main.ownTurn() : worker.main.sharedTurn());
      return order.push(value);
    });
    const values = [1, 3, 4, 5, 6, 8, 9];
    const answers = values.map(value =>
      threads[value % 2 === 0 ? 'request' : 'requestWithOthers'](worker, DOUBLE, value),
    );
    await nextTurn();
    for (const envelope of worker.inbox) void worker.main.receive(envelope);
    await Promise.all(answers);
    expect(order).toEqual(values);
  });
});
