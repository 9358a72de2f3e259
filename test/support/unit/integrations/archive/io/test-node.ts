/** Runs the archive of one node in the test's own thread, on a real directory, and with clocks that only the test moves. */

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { cpSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { MessageChannel, type MessagePort } from 'node:worker_threads';
import { onTestFinished, vi } from 'vitest';
import { KIND } from '../../../../../../src/broker/mqtt/message/kind.js';
import type {
  ArchivedMessage,
  ArchiveSettings,
  Gap,
  TenantPlan,
} from '../../../../../../src/integrations/archive/archive.js';
import type { GuardState } from '../../../../../../src/integrations/archive/file-guard.js';
import { clusterGaps, gapsOf } from '../../../../../../src/integrations/archive/gaps.js';
import { folderNameOf } from '../../../../../../src/integrations/archive/io/file-names.js';
import { NodeArchive } from '../../../../../../src/integrations/archive/io/node-archive.js';
import { Search } from '../../../../../../src/integrations/archive/io/search.js';
import { Recorder } from '../../../../../../src/integrations/archive/recorder.js';
import { messagesIn, type PageQuery } from '../../../../../../src/integrations/archive/slices.js';
import { randomFor } from '../../../../seed.js';
import { type Entry, faultsOf, textOf } from '../ledger.js';

export const [SECOND_MS, HOUR_MS, DAY_MS] = [1000, 3_600_000, 86_400_000];
export const MIB = 2 ** 20;
export const TENANT = 'acme';
export const SETTINGS: ArchiveSettings = { filters: ['#'], keepDays: 7, bytesMax: 1024 * MIB };
const END_MS = 2 ** 48 - 1;

export function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-archive-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/** Returns all pages of a query, and its gaps from the date `sinceMs` on. */
export async function readArchive(
  archive: NodeArchive,
  wanted: Partial<PageQuery> & { readonly tenant: string },
  { sinceMs, nowMs, aheadMs = 0 }: { sinceMs: number; nowMs: number; aheadMs?: number },
): Promise<{ messages: ArchivedMessage[]; texts: string[]; gaps: Gap[] }> {
  const query = {
    fromMs: 0,
    toMs: END_MS,
    order: 'oldest',
    limit: 1000,
    payloadBytesMax: 64,
    ...wanted,
  } as const;
  const folder = archive.folderOf(query.tenant);
  const [messages, damaged, search] = [[] as ArchivedMessage[], [] as Gap[], new Search()];
  for (let cursor: string | undefined; folder !== undefined;) {
    const slice = await search.page(folder.files, { ...query, cursor }, damaged);
    messages.push(...messagesIn(slice.entries));
    cursor = slice.reached;
    if (cursor === undefined) break;
  }
  const coverage = folder ? archive.coverageOf(folder) : { periods: [], gaps: [], deletedUntilMs: 0 };
  const periods = coverage.periods.map(one => ({ ...one, fromMs: one.fromMs + aheadMs }));
  const own = [...gapsOf({ ...coverage, periods }, query.filter), ...damaged];
  const answers = new Map([['a', { sinceMs: periods[0]?.fromMs, gaps: own, peers: [] }]]);
  const gaps = clusterGaps(answers, [], { fromMs: sinceMs, toMs: nowMs });
  return { messages, texts: messages.map(textOf), gaps };
}

/** An mqtt thread's side of the archive. */
export class TestThread {
  readonly recorder: Recorder;
  private port!: MessagePort;
  private farEnd!: MessagePort;
  private unconfirmed = 0;

  constructor(recorder: Recorder) {
    this.recorder = recorder;
  }

  connect(archive: NodeArchive, unconfirmedBytesMax: number): void {
    ({ port1: this.port, port2: this.farEnd } = new MessageChannel());
    this.unconfirmed = 0;
    this.port.on('message', receipt => {
      this.unconfirmed--;
      this.recorder.confirm(receipt);
    });
    this.recorder.connect(batch => {
      this.unconfirmed++;
      this.port.postMessage(batch, batch.buffer ? [batch.buffer] : []);
    }, unconfirmedBytesMax);
    archive.attach(this.farEnd);
  }

  /** Resolves when the archive has received all that the thread has recorded. */
  async handOver(): Promise<void> {
    while (this.unconfirmed > 0) await once(this.port, 'message');
    this.recorder.tick();
    while (this.unconfirmed > 0) await once(this.port, 'message');
  }

  /** Sends a batch, whose receipt is lost together with the connection. The archive gets the batch only if `arrives`. */
  async loseReceipt(arrives: boolean): Promise<void> {
    this.port.removeAllListeners('message');
    if (!arrives) this.farEnd.removeAllListeners('message');
    this.recorder.tick();
    await once(this.farEnd, 'message');
    await this.cut();
  }

  /** Ends the connection without a last batch. */
  async cut(): Promise<void> {
    const closed = once(this.farEnd, 'close');
    this.recorder.disconnect();
    this.port.close();
    await closed;
  }
}

export interface TestNodeOptions {
  readonly dir?: string;
  /** True if the stores use the same disk. */
  readonly isShared?: boolean;
  readonly threads?: number;
  readonly guard?: GuardState;
  readonly unconfirmedBytesMax?: number;
}

export class TestNode {
  dir: string;
  archive!: NodeArchive;
  /** Cluster time. */
  nowMs = Date.UTC(2030, 0, 1);
  /** A step of the wall clock changes this. */
  aheadMs = 0;
  plans: readonly TenantPlan[];
  threads: TestThread[] = [];
  readonly warnings: string[] = [];
  readonly beganMs = this.nowMs;
  private readonly options: TestNodeOptions;
  private readonly random = randomFor('archive threads');
  private readonly ledgers = new Map<string, Entry[]>();
  private published = 0;
  private isRunning = false;

  constructor(
    plans: readonly TenantPlan[] = [{ tenant: TENANT, settings: SETTINGS }],
    options: TestNodeOptions = {},
  ) {
    this.plans = plans;
    this.options = options;
    this.dir = options.dir ?? join(temporaryFolder(), 'archive');
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => this.nowMs - this.beganMs);
    onTestFinished(async () => {
      if (this.isRunning) await this.stop();
      clock.mockRestore();
    });
    this.start();
  }

  get dateMs(): number {
    return this.nowMs + this.aheadMs;
  }

  start(previousRunAtMs = 0, recorders: readonly Recorder[] = []): void {
    const { isShared = false, threads = 1, unconfirmedBytesMax = 32 * MIB } = this.options;
    this.archive = new NodeArchive({
      dir: this.dir,
      storeDir: isShared ? this.dir : undefined,
      logAgeMs: HOUR_MS,
      previousRunAtMs,
      guard: this.options.guard,
      nowMs: () => this.nowMs,
      dateMs: () => this.dateMs,
      warn: (_, message) => this.warnings.push(message),
    });
    this.isRunning = true;
    this.threads = Array.from(
      { length: threads },
      (_, at) => new TestThread(recorders[at] ?? new Recorder(() => this.dateMs, this.random)),
    );
    for (const thread of this.threads) thread.connect(this.archive, unconfirmedBytesMax);
    this.configure(this.plans);
  }

  /** Gives the plans to the mqtt threads, and then to the archive. */
  configure(plans: readonly TenantPlan[], meanwhile = (): void => undefined): void {
    const atMs = this.nowMs;
    this.plans = plans;
    const filters = new Map(
      plans.flatMap(({ tenant, settings }) => (settings ? [[tenant, settings.filters]] : [])),
    );
    for (const { recorder } of this.threads) recorder.filters = filters;
    meanwhile();
    this.archive.configure(plans, atMs);
  }

  /** Orders the deletion of the messages of `TENANT` before a date. */
  deleteBefore(beforeMs: number): void {
    const deletion = { beforeMs, atMs: this.nowMs };
    this.plans = this.plans.map(plan => (plan.tenant === TENANT ? { ...plan, deletion } : plan));
    if (this.isRunning) this.configure(this.plans);
  }

  /** Publishes a message with this many further random bytes, and returns its text. It takes a millisecond. */
  publish({ tenant = TENANT, topic = 'a/b', clientId = 'device', bytes = 0, thread = 0 } = {}): string {
    const text = `message-${++this.published}`;
    const buffer = Buffer.concat([Buffer.from(`${text} `), randomBytes(bytes)]);
    const topicBytes = Buffer.from(topic);
    const publication = {
      topic: { tenant: { name: tenant }, topicBytes, isReserved: false },
      topicBytes,
      buffer,
      payloadStart: 0,
      payloadEnd: buffer.length,
      propertiesStart: 0,
      propertiesEnd: 0,
      qos: 1,
      retain: false,
      kind: KIND.CLIENT,
      expirySeconds: -1,
      deduplicationId: 0,
      origin: null,
      count: 1,
    };
    this.threads[thread]!.recorder.record(publication as never, { origin: { clientId, user: '' } } as never);
    this.ledgerOf(tenant).push({ text, fromMs: this.dateMs, toMs: this.dateMs + 1 });
    this.nowMs++;
    return text;
  }

  /** Lets the time pass, and then does all work that is due. */
  async pass(ms = SECOND_MS): Promise<void> {
    this.nowMs += ms;
    for (const thread of this.threads) await thread.handOver();
    this.archive.tick([]);
    await this.finishWork();
  }

  async finishWork(): Promise<void> {
    const { flushing, converting } = this.archive as unknown as Record<string, Promise<void> | undefined>;
    await Promise.all([flushing, converting]);
  }

  /** Publishes a message, and waits until it is in a Parquet file. */
  async addFile(message?: Parameters<TestNode['publish']>[0]): Promise<string> {
    const text = this.publish(message);
    await this.pass();
    await this.pass(HOUR_MS);
    return text;
  }

  async stop(): Promise<void> {
    this.isRunning = false;
    for (const { recorder } of this.threads) recorder.close();
    await this.archive.close();
  }

  async restart(): Promise<void> {
    await this.stop();
    this.nowMs += 5 * SECOND_MS;
    this.start();
  }

  /** Leaves the files as they are at the moment of the call. The node has a copy of them from then on. */
  async kill(): Promise<void> {
    const copy = join(temporaryFolder(), 'archive');
    cpSync(this.dir, copy, { recursive: true });
    await this.stop();
    this.dir = copy;
    this.nowMs += 5 * SECOND_MS;
  }

  /** Ends only the archive thread abruptly, calls `meanwhile`, and starts another one on a copy of the files. */
  async killThread(meanwhile: () => void, keepsRecorders: boolean): Promise<void> {
    const { archive, threads, options } = this;
    const shared = Buffer.from(options.guard!.current);
    const [noted, copy] = [Buffer.from(shared), join(temporaryFolder(), 'archive')];
    cpSync(this.dir, copy, { recursive: true });
    for (const thread of threads) await thread.cut();
    await archive.close();
    noted.copy(shared);
    this.dir = copy;
    meanwhile();
    this.nowMs += SECOND_MS;
    this.start(this.nowMs, keepsRecorders ? threads.map(({ recorder }) => recorder) : []);
  }

  ledgerOf(tenant = TENANT): Entry[] {
    if (!this.ledgers.has(tenant)) this.ledgers.set(tenant, []);
    return this.ledgers.get(tenant)!;
  }

  read(query: Partial<PageQuery> = {}) {
    const { beganMs, nowMs, aheadMs } = this;
    const times = { sinceMs: beganMs + Math.min(0, aheadMs), nowMs: nowMs + Math.max(0, aheadMs), aheadMs };
    return readArchive(this.archive, { tenant: TENANT, ...query }, times);
  }

  /** Returns how the archive differs from the ledger, and the reasons of its gaps. */
  async check(tenant = TENANT): Promise<{ faults: string[]; reasons: string[] }> {
    const answer = await this.read({ tenant });
    const reasons = [...new Set(answer.gaps.map(({ reason }) => reason))].sort();
    return { faults: faultsOf(this.ledgerOf(tenant), answer), reasons };
  }

  folderOf(tenant = TENANT): string {
    return join(this.dir, folderNameOf(tenant));
  }

  /** Returns the paths of a tenant's files with this ending, the oldest first. */
  files(ending: string, tenant = TENANT): string[] {
    const names = readdirSync(this.folderOf(tenant)).filter(name => name.endsWith(ending));
    return names.sort().map(name => join(this.folderOf(tenant), name));
  }
}
