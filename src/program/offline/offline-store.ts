import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { isClustered } from '../../broker/config/cluster.js';
import type { Config } from '../../broker/config/config.js';
import { limitsInForce } from '../../broker/config/limits.js';
import { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import type { Env } from '../../common/base/env.js';
import { ShoalError } from '../../common/base/errors.js';
import { Scope } from '../../common/base/scope.js';
import { OP, STATUS } from '../../common/contract/contract.js';
import { writeAttach } from '../../common/contract/inbox.js';
import type { Message } from '../../common/contract/message.js';
import { writeRetain } from '../../common/contract/retain.js';
import type { NodeStop } from '../../common/contract/stop.js';
import { DEFAULT_TENANT } from '../../common/plugin/plugin.js';
import { hashKeys } from '../../common/topic/hash.js';
import { INBOX_COMMAND } from '../../storage/inbox/format/commands.js';
import type { QueuedEntry, SessionExport } from '../../storage/inbox/format/import-commands.js';
import { writeQueueExport, writeSessionExport } from '../../storage/inbox/format/import-commands.js';
import { writeStep } from '../../storage/kv/coprocessor/import-progress.js';
import { DataDir } from '../../storage/kv/io/data-dir.js';
import { LmdbEngine } from '../../storage/kv/io/lmdb-engine.js';
import { isPresent } from '../../storage/kv/io/optional-files.js';
import { NO_RINGS } from '../../storage/kv/propose/write-barrier.js';
import { StoreRanges } from '../../storage/store/store.js';
import { readStopRecord } from '../node/stop/stop-file.js';
import { extraStoresIn } from '../node/store-folders.js';
import { CREATED_MARKER, RANGES } from '../node/threads/open-engine.js';

type StoreConfig = Pick<Config, 'node' | 'limits' | 'cluster'>;

/** The mesh index under which requests are sent, as if by an mqtt thread. */
const CALLER_PEER = 1;
const MATCH_PEER = 2;

/** The size above which a session's queue continues in another command. */
const QUEUE_PART_BYTES = 256 * 1024;

/**
 * Changes the sessions and retained messages of a stopped standalone node. Each method takes a batch, which shares its
 * flushes. All changes are durable after `close`.
 */
export class OfflineStore {
  /** Receives the size of each command or request that the store is given. */
  onWritten: ((bytes: number) => void) | undefined;
  private readonly scope = new Scope();
  private readonly ranges: StoreRanges;
  private readonly wallMs: () => number;
  private lastCall = 0;
  /** The status of each reply to the current batch, by call id. */
  private readonly replies = new Map<number, number>();
  /** The source id and the last step of this import (kv/coprocessor/import-progress.ts). */
  private readonly source = randomBytes(6).readUIntLE(0, 6) + 1;
  private step = 0;
  /** True if the store had sessions before the import, which imported ones may have to replace. */
  private readonly hadSessions: boolean;
  private readonly frame = new ByteWriter(1024);

  /** Throws the errors of `DataDir` and `LmdbEngine`, for example if a node is running on the directory. */
  static async open(config: StoreConfig, log: Env['log']): Promise<OfflineStore> {
    // The record stays for the next start, which publishes its wills or reports its damage.
    const record = await readStopRecord(config.node.dataDir).catch(() => undefined);
    return new OfflineStore(config, log, record?.stop);
  }

  /** Without `previousStop`, the sessions that a stop has left attached would end as after a crash. */
  private constructor(config: StoreConfig, log: Env['log'], previousStop?: NodeStop) {
    const { scope } = this;
    const { node } = config;
    const limits = limitsInForce(config.limits);
    const clock = { wallMs: () => Date.now(), monotonicMs: () => performance.now() };
    const env: Env = { clock, log, random: { u32: () => randomBytes(4).readUInt32LE(0) } };
    this.wallMs = clock.wallMs;
    if (isClustered(config as Config))
      throw new ShoalError(
        'SHOAL_CONFIG_INVALID',
        'a node of a cluster cannot be changed while it does not run',
        {
          remedy:
            'Import into a node without cluster settings, and start that one as the first of the cluster.',
        },
      );
    if (extraStoresIn(node.dataDir).length > 0)
      throw new ShoalError('SHOAL_DATA_DIR_UNUSABLE', `${node.dataDir} has its sessions in several stores`, {
        remedy: 'Import into a new directory, and then that directory into the running node.',
      });
    scope.own(new DataDir(node.dataDir));
    try {
      const mustExist = isPresent(join(node.dataDir, CREATED_MARKER));
      const engine = scope.own(
        new LmdbEngine({ path: join(node.dataDir, RANGES), durability: 'flush', mustExist }),
      );
      const retain = { messagesMax: limits.retainedMessagesMax, bytesMax: limits.retainedBytesMax };
      this.ranges = new StoreRanges({
        engine,
        env,
        nowMs: clock.wallMs,
        hashKeys: hashKeys(0),
        isLone: true,
        previousStop,
        limits: { inbox: limits, retain },
        mqttPeers: [CALLER_PEER],
        matchPeer: MATCH_PEER,
        send: this.onFrame,
        congested: () => false,
        rings: NO_RINGS,
        sendFrame: () => undefined,
        writeBarrierWire: { peers: () => [], request: () => undefined, respond: () => undefined },
        flush: () => undefined,
        isGone: () => false,
      });
      for (let turns = 0; turns < TURNS_MAX && !this.ranges.isStored; turns++) {
        this.ranges.convert();
        this.ranges.turn();
      }
      this.hadSessions = this.ranges.inbox.storedCount > 0;
      if (this.ranges.inbox.placements?.isMovedOut(DEFAULT_TENANT))
        throw new ShoalError(
          'SHOAL_DATA_DIR_UNUSABLE',
          `${node.dataDir} has the tenant ${DEFAULT_TENANT} in a group of stores`,
          {
            remedy: 'Import into a new directory, and then that directory into the running node.',
          },
        );
    } catch (error) {
      void scope.close();
      throw error;
    }
  }

  /** Stores retained messages, and returns those that a limit forbids. */
  retain(tenant: string, messages: readonly Message[]): Message[] {
    const statuses = this.callAll(OP.RETAIN_SET, messages, (writer, message) =>
      writeRetain(writer, tenant, message),
    );
    return messages.filter((_, at) => statuses[at] !== STATUS.OK);
  }

  /** Creates or replaces sessions. A queue is kept whole, even if it is above the limits. */
  addSessions(sessions: readonly SessionExport[]): void {
    const nowMs = this.wallMs();
    // A clean start without an expiry ends the stored session and creates none.
    if (this.hadSessions)
      this.callAll(OP.INBOX_ATTACH, sessions, (writer, { tenant, clientId }) =>
        writeAttach(writer, { tenant, clientId, cleanStart: true, expirySeconds: 0, nowMs, hasWill: false }),
      );
    for (const session of sessions) {
      this.submit(INBOX_COMMAND.ADD, command => writeSessionExport(command, { ...session, queue: [] }));
      for (const part of partsOf(session.queue))
        this.submit(INBOX_COMMAND.ADD_QUEUED, command => writeQueueExport(command, session, part));
    }
    this.turnUntil(() => this.ranges.inbox.importedSteps(this.source) === this.step);
  }

  private submit(kind: number, write: (command: ByteWriter) => void): void {
    this.turnUntil(() => !this.ranges.hasBacklog);
    this.ranges.inbox.requests.submit(command => {
      const start = command.length;
      write(writeStep(command.u8(kind), this.source, ++this.step));
      this.onWritten?.(command.length - start);
    });
  }

  /** Sends a request for each item, and returns the statuses of the replies. */
  private callAll<T>(
    op: number,
    items: readonly T[],
    write: (writer: ByteWriter, item: T) => void,
  ): number[] {
    const { frame, ranges, replies } = this;
    replies.clear();
    const calls = items.map(item => {
      this.turnUntil(() => !ranges.hasBacklog);
      write(
        frame
          .reset()
          .u8(op)
          .u32(++this.lastCall),
        item,
      );
      ranges.handle(CALLER_PEER, frame.bytes, 0, frame.length);
      this.onWritten?.(frame.length);
      return this.lastCall;
    });
    this.turnUntil(() => replies.size === calls.length);
    const statuses = calls.map(call => replies.get(call)!);
    if (statuses.includes(STATUS.UNAVAILABLE)) throw fullError();
    return statuses;
  }

  private turnUntil(isDone: () => boolean): void {
    for (let turns = 0; !isDone(); turns++) {
      if (turns === TURNS_MAX) throw fullError();
      this.ranges.turn();
    }
  }

  private readonly onFrame = (_peer: number, bytes: Uint8Array, start: number, end: number): boolean => {
    const reader = new ByteReader(bytes.subarray(start, end));
    if (reader.u8() === OP.REPLY) this.replies.set(reader.u32(), reader.u8());
    return true;
  };

  close(): Promise<void> {
    return this.scope.close();
  }
}

/** A safety bound. A request is normally answered in the first or second turn. */
const TURNS_MAX = 100;

function* partsOf(queue: readonly QueuedEntry[]): Generator<QueuedEntry[]> {
  for (let from = 0, to = 0; from < queue.length; from = to) {
    for (let bytes = 0; to < queue.length && bytes < QUEUE_PART_BYTES; to++) bytes += queue[to]!.value.length;
    yield queue.slice(from, to);
  }
}

function fullError(): ShoalError {
  return new ShoalError('SHOAL_STORAGE_FULL', 'not enough disk space for the import', {
    remedy: 'Free disk space, move what is in node.dataDir away, and import again.',
  });
}
