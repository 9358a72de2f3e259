import { keyOf } from '../../../../../src/admin/ops/storage/ranges.js';
import type { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { VarintReader } from '../../../../../src/common/base/varint.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { ROLE } from '../../../../../src/storage/kv/replicated/descriptor.js';
import { ITEM, readFrameHead } from '../../../../../src/storage/kv/replicated/frames.js';
import { RANGE_VERSION_MIN } from '../../../../../src/storage/kv/replicated/records.js';
import type { Replica } from '../../../../../src/storage/kv/replicated/replica.js';
import { serveOldFormats } from '../kv/old-formats.js';
import { StoreCluster } from '../kv/store-cluster.js';
import { message, type StoreHarness, TENANT, TICK_MS } from '../kv/store-harness.js';
import { attachRequest, insertRequest, pull, readAttachReply, subscribeRequest, to } from './inbox-calls.js';

/** The index of the store that starts without a replica. */
export const GATEWAY = 3;

/** Returns true if a frame between stores holds a gateway message of this kind. */
export function holds(frame: Uint8Array, kind: number): boolean {
  const reader = new VarintReader(frame);
  readFrameHead(reader);
  while (reader.remaining > 0) {
    const [item, range] = [reader.byte(), reader.number(), reader.blob()];
    if (item === ITEM.GATEWAY && range === kind) return true;
  }
  return false;
}

/** Three stores that hold the sessions, and further ones that hold nothing. */
export class GatewayCluster extends StoreCluster {
  private lastOrder = 0;

  constructor(others = 1, version?: number) {
    super(3, version);
    for (let left = others; left > 0; left--) {
      const { ranges } = this.add();
      if (version !== undefined && version < RANGE_VERSION_MIN) serveOldFormats(ranges, version);
    }
    this.gossip();
  }

  get gateway(): StoreHarness {
    return this.stores[GATEWAY]!;
  }

  replicaOf(index: number, clientId: string): Replica | undefined {
    return this.stores[index]!.ranges.inbox.proposer.directory.replicaAt(keyOfClient(clientId));
  }

  /** Returns the index of the store that leads a client's range, or -1. */
  leaderOf(clientId: string): number {
    return this.stores.findIndex((_, at) => !this.cutOff.has(at) && this.replicaOf(at, clientId)?.isLeader);
  }

  /** Proposes to split the sessions in front of a client. */
  split(clientId: string): void {
    const leader = this.leaderOf(clientId);
    const { id, epoch } = this.replicaOf(leader, clientId)!.descriptor!;
    this.stores[leader]!.ranges.raft.split(id, epoch, 77, ++this.lastOrder, keyOfClient(clientId));
    this.settle();
  }

  /** Moves a client's range to the given stores, without telling the others. */
  move(clientId: string, indexes: readonly number[]): void {
    this.until(() => this.leaderOf(clientId) >= 0);
    const leader = this.leaderOf(clientId);
    const voters = indexes.map(at => ({ store: this.stores[at]!.ranges.raft.id, role: ROLE.VOTER }));
    this.stores[leader]!.ranges.raft.configure(
      this.replicaOf(leader, clientId)!.rangeId,
      77,
      ++this.lastOrder,
      voters,
    );
    const isPlaced = (at: number) => (this.replicaOf(at, clientId) !== undefined) === indexes.includes(at);
    this.until(() => [...this.stores.keys()].every(isPlaced) && this.leaderOf(clientId) >= 0);
  }

  /** Sends a request to the gateway, and lets time pass until it is answered. */
  call(op: number, write: (writer: ByteWriter) => void): ByteReader {
    return this.reply(this.gateway.ask(1, op, write));
  }

  reply(callId: number): ByteReader {
    this.settle();
    for (let waitedMs = 0; waitedMs < 30_000; waitedMs += TICK_MS) {
      const reply = this.gateway.reply(callId);
      if (reply !== undefined) return reply;
      this.pass(TICK_MS);
    }
    throw new Error('the gateway does not reply');
  }

  /** Connects a client to the gateway and subscribes it to `filter`. Returns its attachment. */
  connect(clientId: string, filter: string, credit = 1000): number {
    const { gateway } = this;
    const { attachment } = readAttachReply(
      this.call(OP.INBOX_ATTACH, attachRequest({ clientId, nowMs: gateway.nowMs })),
    );
    this.call(OP.INBOX_SUBSCRIBE, subscribeRequest(attachment, to(filter)));
    pull(gateway, attachment, 1, credit);
    this.settle();
    return attachment;
  }

  /** Hands a message to the gateway without running a turn, and returns the id of the call. */
  publish(topic: string, payload: string): number {
    return this.gateway.ask(1, OP.INBOX_INSERT, insertRequest(message(topic, payload)));
  }
}

export function keyOfClient(clientId: string): Uint8Array {
  return keyOf(SERVICE.SESSIONS, `${TENANT}/${clientId}`);
}
