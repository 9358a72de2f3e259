/**
 * `npm run perf -- queues` measures what a queued QoS 1 message costs one store: the CPU time of its thread, and the bytes
 * that it passes to write(). The store runs in this process on LMDB, without sockets. Each row pays for a whole checkpoint.
 * CPU time is far steadier than wall-clock time on a busy machine.
 */

import { randomInt } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { Command } from 'commander';
import { ByteReader, ByteWriter } from '../src/common/base/bytes.js';
import { OP } from '../src/common/contract/contract.js';
import { readAttached, WILL, writeAttach, writeDetach } from '../src/common/contract/inbox.js';
import { writeInsert, writeSeqs, writeTargets } from '../src/common/contract/inbox-messages.js';
import { BatchReader, writePull } from '../src/common/contract/inbox-push.js';
import { Message } from '../src/common/contract/message.js';
import { writeSubscriptions } from '../src/common/contract/subscription.js';
import { hashKeys } from '../src/common/topic/hash.js';
import { LmdbEngine } from '../src/storage/kv/io/lmdb-engine.js';
import { NO_RINGS } from '../src/storage/kv/propose/write-barrier.js';
import { StoreRanges } from '../src/storage/store/store.js';
import { describeMachine, machineLine } from './machine.js';
import { alignedTable, formatNumber } from './report.js';

interface Load {
  readonly sessions: number;
  /** The number of sessions that get each message. */
  readonly fanOut: number;
  readonly isOnline: boolean;
}

const LOADS: Readonly<Record<string, Load>> = {
  online: { sessions: 20_000, fanOut: 1, isOnline: true },
  offline: { sessions: 20_000, fanOut: 1, isOnline: false },
  'fan-out-online': { sessions: 20_000, fanOut: 1000, isOnline: true },
  'fan-out-offline': { sessions: 20_000, fanOut: 1000, isOnline: false },
  'one-online': { sessions: 1, fanOut: 1, isOnline: true },
  'one-offline': { sessions: 1, fanOut: 1, isOnline: false },
};

const DELIVERIES_A_COMMIT = 128;
const WARM_UP_DELIVERIES = 20_000;
const PAYLOAD_BYTES = 64;
const TENANT = 'default';
const PEER = 1;

/** A store under one load, and the clients that acknowledge its pushes in the next turn. */
class LoadedStore {
  private readonly ranges: StoreRanges;
  private readonly load: Load;
  private readonly inserts: Buffer[] = [];
  private readonly frame = new ByteWriter();
  private readonly reader = new ByteReader();
  private readonly batch = new BatchReader();
  private readonly acks = new ByteWriter();
  private readonly seqs: number[] = [];
  private attachments: number[] | undefined;
  private draws = 1;
  private pushed = 0;

  constructor(engine: LmdbEngine, load: Load, hasJournal: boolean) {
    const clock = { wallMs: () => Date.now(), monotonicMs: () => performance.now() };
    const log = { debug() {}, info() {}, warn() {}, error() {} };
    const inbox = { queueMessagesMax: 1e7, queueBytesMax: 2 ** 40, queueDropPolicy: 'newest' } as const;
    this.load = load;
    this.ranges = new StoreRanges({
      engine,
      env: { clock, log, random: { u32: () => randomInt(2 ** 32) } },
      nowMs: clock.wallMs,
      hashKeys: hashKeys(1),
      isLone: true,
      limits: { inbox, retain: { messagesMax: 1, bytesMax: 1 } },
      mqttPeers: [PEER],
      matchPeer: undefined,
      send: (_, bytes, start, end) => this.receive(this.reader.over(bytes, start, end)),
      congested: () => false,
      rings: NO_RINGS,
      sendFrame: () => undefined,
      writeBarrierWire: { peers: () => [], request: () => undefined, respond: () => undefined },
      flush: () => undefined,
      isGone: () => false,
      tuning: hasJournal ? {} : { journalLimits: { recordsBytes: 0 } },
    });
    while (!this.ranges.isStored) this.ranges.turn();
    for (let first = 0; first < load.sessions; first += 1000)
      this.connect(first, Math.min(first + 1000, load.sessions));
  }

  private connect(first: number, end: number): void {
    const { fanOut, isOnline } = this.load;
    const attachments: number[] = (this.attachments = []);
    const request = {
      tenant: TENANT,
      cleanStart: false,
      expirySeconds: 1e6,
      nowMs: Date.now(),
      hasWill: false,
    };
    for (let at = first; at < end; at++)
      this.ask(OP.INBOX_ATTACH, frame => writeAttach(frame, { ...request, clientId: `device-${at}` }));
    this.settle();
    this.attachments = undefined;
    const message = Object.assign(new Message(), { qos: 1, payload: Buffer.alloc(PAYLOAD_BYTES) });
    for (const [at, attachment] of attachments.entries()) {
      const filter = `command/${Math.floor((first + at) / fanOut)}`;
      const subscription = { filter, options: 1, subscriptionId: 0 };
      this.ask(OP.INBOX_SUBSCRIBE, frame => writeSubscriptions(frame.u53(attachment), [subscription]));
      if (isOnline) this.ask(OP.INBOX_PULL, frame => writePull(frame, attachment, 1, 1e9));
      else
        this.ask(OP.INBOX_DETACH, frame =>
          writeDetach(frame, { ...request, attachment, will: WILL.KEEP, sentSeq: 0 }),
        );
      message.topic = Buffer.from(filter);
      writeInsert(this.frame.reset().u8(OP.INBOX_INSERT).u32(1), TENANT, 0, 0, 'publisher', true, message);
      writeTargets(this.frame, []);
      this.inserts.push(this.frame.copy());
    }
    this.settle();
  }

  private ask(op: number, write: (frame: ByteWriter) => void): void {
    write(this.frame.reset().u8(op).u32(1));
    this.ranges.handle(PEER, this.frame.bytes, 0, this.frame.length);
  }

  private receive(frame: ByteReader): boolean {
    const op = frame.u8();
    frame.u32();
    if (op === OP.REPLY && frame.u8() === 0) this.attachments?.push(readAttached(frame).attachment);
    if (op !== OP.INBOX_BATCH) return true;
    const { batch, seqs } = this;
    batch.over(frame);
    while (batch.nextConnection()) {
      seqs.length = 0;
      while (batch.nextDelivery()) seqs.push(batch.seq);
      this.pushed += seqs.length;
      writeSeqs(this.frame.reset().u8(OP.INBOX_ACKED).u32(0), batch.attachment, seqs);
      this.acks.blob(this.frame.bytes, 0, this.frame.length);
    }
    return true;
  }

  private settle(): void {
    do this.ranges.turn();
    while (this.ranges.pending);
  }

  /** Makes at least `deliveries` deliveries, and returns their number. */
  run(deliveries: number): number {
    const { ranges, inserts, load, acks } = this;
    const queued = () => (load.isOnline ? this.pushed : ranges.inbox.memory.messages);
    const before = queued();
    let count = 0;
    while (count < deliveries) {
      for (const reader = new ByteReader(acks.bytes, 0, acks.length); reader.remaining > 0;) {
        const start = reader.skip(reader.u32());
        ranges.handle(PEER, acks.bytes, start, reader.position);
      }
      acks.reset();
      for (const end = count + DELIVERIES_A_COMMIT; count < end; count += load.fanOut) {
        this.draws = (Math.imul(this.draws, 1_664_525) + 1_013_904_223) >>> 0;
        const insert = inserts[(this.draws >>> 8) % inserts.length]!;
        ranges.handle(PEER, insert, 0, insert.length);
      }
      this.settle();
    }
    if (queued() - before !== count) throw new Error(`${queued() - before} of ${count} deliveries were made`);
    return count;
  }

  stop(): void {
    this.ranges.journal.stop();
    this.settle();
  }
}

const threadCpuSeconds = () =>
  Number(readFileSync('/proc/thread-self/schedstat', 'utf8').split(' ')[0]) / 1e9;
const writtenBytes = () => Number(/^wchar: (\d+)/m.exec(readFileSync('/proc/self/io', 'utf8'))![1]);

async function measure(load: Load, deliveries: number, hasJournal: boolean): Promise<number[]> {
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-queues-'));
  const engine = new LmdbEngine({ path: directory, durability: 'flush' });
  try {
    const store = new LoadedStore(engine, load, hasJournal);
    store.run(WARM_UP_DELIVERIES);
    const [secondsBefore, bytesBefore] = [threadCpuSeconds(), writtenBytes()];
    const count = store.run(deliveries);
    store.stop();
    return [count / (threadCpuSeconds() - secondsBefore), (writtenBytes() - bytesBefore) / count];
  } finally {
    await engine.close();
    rmSync(directory, { recursive: true });
  }
}

export async function measureQueues(args: readonly string[]): Promise<void> {
  const { only, deliveries, journal } = new Command('perf queues')
    .option('--only <names>', `of ${Object.keys(LOADS).join(',')}`, text => text.split(','))
    .option('--deliveries <n>', 'measured in each row', Number, 400_000)
    .option('--no-journal', 'write through, as a store does on a nearly full disk')
    .parse(args, { from: 'user' })
    .opts<{ only?: string[]; deliveries: number; journal: boolean }>();
  const rows: string[][] = [];
  for (const [name, load] of Object.entries(LOADS)) {
    if (only?.includes(name) === false) continue;
    const figures = await measure(load, deliveries, journal);
    rows.push([name, ...[load.sessions, load.fanOut, ...figures].map(formatNumber)]);
  }
  const head = ['load', 'sessions', 'receivers', 'deliveries a CPU second', 'bytes written for each'];
  process.stdout.write(`${machineLine(describeMachine())}\n\n${alignedTable(head, [0], rows)}\n`);
}
