import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { assert } from '../../base/assert.js';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import type { Env } from '../../base/env.js';
import { ShoalError } from '../../base/errors.js';
import { Scope } from '../../base/scope.js';
import { isClustered } from '../../config/cluster.js';
import type { Config } from '../../config/config.js';
import { OP, STATUS } from '../../contract/contract.js';
import { readAttached, WILL, writeAttach, writeAttachment, writeDetach } from '../../contract/inbox.js';
import { addressee, readInserted, writeAddressees, writeInsert } from '../../contract/inbox-messages.js';
import type { Message } from '../../contract/message.js';
import { writeRetain } from '../../contract/retain.js';
import { type Subscription, writeSubscriptions } from '../../contract/subscription.js';
import { DataDir } from '../../kv/io/data-dir.js';
import { LmdbEngine } from '../../kv/io/lmdb-engine.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { StoreRanges } from '../../store/store.js';
import { hashKeys } from '../../topic/hash.js';
import { RANGES } from '../threads/open-engine.js';

/** A message queued for one session, with the QoS and RETAIN flag of its delivery. */
export interface QueuedMessage {
  readonly message: Message;
  readonly qos: number;
  readonly retain: boolean;
}

/** The mesh index under which requests are sent, as if by an mqtt thread. */
const CALLER_PEER = 1;
const MATCH_PEER = 2;

/**
 * Changes the sessions and retained messages of a stopped standalone node. It uses the same requests as the node's mqtt
 * threads.
 */
export class OfflineStore {
  private readonly scope = new Scope();
  private readonly ranges: StoreRanges;
  private readonly wallMs: () => number;
  private lastCall = 0;
  private reply: ByteReader | undefined;
  private readonly frame = new ByteWriter(1024);

  /** Throws the errors of `DataDir` and `LmdbEngine`, for example if a node is running on the directory. */
  constructor(config: Pick<Config, 'node' | 'limits' | 'cluster'>, log: Env['log']) {
    const { scope } = this;
    const { node, limits } = config;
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
    scope.own(new DataDir(node.dataDir));
    try {
      const engine = scope.own(new LmdbEngine({ path: join(node.dataDir, RANGES), durability: 'flush' }));
      const retain = { messagesMax: limits.retainedMessagesMax, bytesMax: limits.retainedBytesMax };
      this.ranges = new StoreRanges({
        engine,
        env,
        nowMs: clock.wallMs,
        hashKeys: hashKeys(0),
        isLone: true,
        limits: { inbox: limits, retain },
        mqttPeers: [CALLER_PEER],
        matchPeer: MATCH_PEER,
        send: this.onFrame,
        congested: () => false,
        rings: { polls: 0, more: false, pollsMax: 0 },
        sendFrame: () => undefined,
        writeBarrierWire: { peers: () => [], ask: () => undefined, answer: () => undefined },
        flush: () => undefined,
        isGone: () => false,
      });
      for (let turns = 0; turns < TURNS_MAX && !this.ranges.isStored; turns++) this.ranges.turn();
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

  /** Stores a retained message. Returns false if a limit forbids it. */
  retain(tenant: string, message: Message): boolean {
    return this.call(OP.RETAIN_SET, writer => writeRetain(writer, tenant, message)).u8() === STATUS.OK;
  }

  /** Creates or replaces a session. Returns the number of messages that did not fit its queue. */
  addSession(
    tenant: string,
    clientId: string,
    expirySeconds: number,
    subscriptions: readonly Subscription[],
    queue: readonly QueuedMessage[],
  ): number {
    const nowMs = this.wallMs();
    const attached = this.call(OP.INBOX_ATTACH, writer =>
      writeAttach(writer, { tenant, clientId, cleanStart: true, expirySeconds, nowMs, hasWill: false }),
    );
    assert(attached.u8() === STATUS.OK, 'a session can be made');
    const { attachment } = readAttached(attached);
    this.call(OP.INBOX_SUBSCRIBE, writer =>
      writeSubscriptions(writeAttachment(writer, attachment), subscriptions),
    );
    let dropped = 0;
    for (const waiting of queue) if (!this.insert(tenant, clientId, waiting)) dropped++;
    const detached = { attachment, expirySeconds, nowMs, will: WILL.DISCARD, sentSeq: 0 };
    this.call(OP.INBOX_DETACH, writer => writeDetach(writer, detached));
    return dropped;
  }

  private insert(tenant: string, clientId: string, { message, qos, retain }: QueuedMessage): boolean {
    const answer = this.call(OP.INBOX_INSERT, writer => {
      writeInsert(writer, tenant, 0, 0, '', false, message);
      writeAddressees(writer, [addressee({ clientId, qos, retain })]);
    });
    return answer.u8() === STATUS.OK && readInserted(answer).dropped === 0;
  }

  /** Sends a request and returns its reply, which arrives once the change is durable. */
  private call(op: number, write: (writer: ByteWriter) => void): ByteReader {
    const { frame, ranges } = this;
    this.lastCall += 1;
    this.reply = undefined;
    frame.reset().u8(op).u32(this.lastCall);
    write(frame);
    ranges.handle(CALLER_PEER, frame.bytes, 0, frame.length);
    for (let turns = 0; this.reply === undefined && turns < TURNS_MAX; turns++) ranges.turn();
    const reply = this.reply as ByteReader | undefined;
    if (reply !== undefined && reply.bytes[reply.position] !== STATUS.UNAVAILABLE) return reply;
    throw new ShoalError('SHOAL_STORAGE_FULL', 'not enough disk space for the import', {
      remedy: 'Free disk space, move what is in node.dataDir away, and import again.',
    });
  }

  private readonly onFrame = (_peer: number, bytes: Uint8Array, start: number, end: number): boolean => {
    const reader = new ByteReader(bytes.slice(start, end));
    const isAnswer = reader.u8() === OP.REPLY && reader.u32() === this.lastCall;
    if (isAnswer) this.reply = reader;
    return true;
  };

  close(): Promise<void> {
    return this.scope.close();
  }
}

/** A safety bound. A request is normally answered in the first or second turn. */
const TURNS_MAX = 100;
