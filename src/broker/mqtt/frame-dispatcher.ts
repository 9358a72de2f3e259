import { ByteReader } from '../../common/base/bytes.js';
import { OP, STATUS } from '../../common/contract/contract.js';
import { isNewer } from '../../common/contract/fence.js';
import { MODULE } from '../../common/contract/hosts.js';
import { Message, readMessage } from '../../common/contract/message.js';
import { KICK } from '../../common/contract/session-dict.js';
import { readPublishTenant } from '../../common/contract/shard.js';
import { isOf } from '../../common/contract/store-proxy.js';
import { publishDue } from './auth/due-messages.js';
import { publishStoredWill } from './auth/stored-will.js';
import { Publication } from './message/publication.js';
import type { Caller } from './peers/caller.js';
import { STORE_LOSS } from './peers/store-loss.js';
import type { BrokerPublisher } from './publish/broker-publisher.js';
import { Forwarded } from './publish/forwarded.js';
import { respondHasMember } from './publish/group-probes.js';
import { publishReturned } from './publish/returned-messages.js';
import type { Router } from './routing/router.js';
import type { Server } from './server/server.js';
import { endAfterWill } from './server/session-end.js';
import type { ShardSessions } from './session/sessions.js';
import type { StandaloneIds } from './session/standalone-ids.js';

/** Decodes the frames that a shard receives from other threads and nodes, and calls the handler of each op. */
export class FrameDispatcher {
  /** Null until the node has a queue of jobs. */
  onQueueFrame: ((peer: number, reader: ByteReader) => void) | null = null;
  private readonly server: Server;
  private readonly sessions: ShardSessions;
  private readonly broker: BrokerPublisher;
  private readonly standaloneIds: StandaloneIds | undefined;
  private readonly caller: Caller;
  private readonly router: Router;
  private readonly forwarded: Forwarded;
  private readonly reader = new ByteReader();
  private readonly message = new Message();

  constructor(server: Server, broker: BrokerPublisher, standaloneIds: StandaloneIds | undefined) {
    const { router, dispatcher, io } = server.sessions;
    this.server = server;
    this.sessions = server.sessions;
    this.broker = broker;
    this.standaloneIds = standaloneIds;
    this.caller = router.caller;
    this.router = router;
    this.forwarded = new Forwarded(dispatcher, io.outbox.received);
  }

  /** Handles one frame. The bytes are valid during the call only. */
  onFrame(peer: number, bytes: Buffer, start: number, end: number): void {
    const op = bytes[start]!;
    if (op === OP.REPLY) {
      this.caller.onReply(peer, bytes, start + 1, end);
      return;
    }
    const reader = this.reader.over(bytes, start + 1, end);
    const callId = reader.u32();
    switch (op) {
      case OP.SHARD_PUBLISH:
        return this.forwarded.onMessage(peer, callId, reader);
      case OP.SHARD_PACKETS:
        return this.forwarded.onPackets(peer, callId, reader);
      case OP.HOST_PUBLISH:
      case OP.HOST_BATCH:
        if (this.sessions.cluster?.ingress.onPublish(peer, callId, bytes, start, end) === true)
          return this.sessions.turns.endTurn();
        break;
      case OP.SHARD_FLUSH:
        if (reader.remaining === 0) break;
        this.sessions.flusher.onRequest(peer, callId, reader.u8());
        return this.sessions.turns.endTurn();
      case OP.INBOX_BATCH:
        return this.sessions.inboxQueues.onBatch(peer, reader);
      case OP.INBOX_MESSAGES:
        return this.sessions.inboxQueues.onLost(peer, reader);
      case OP.INBOX_SERVED:
        return this.router.stores.onReport(peer, reader);
      case OP.ROUTES_CHANGED:
        this.router.cache.onChanged(callId, reader);
        return this.sessions.dispatcher.unknownGroups.advance();
      case OP.SHARD_SHARED:
        return this.sessions.dispatcher.shared.onOffer(peer, callId, reader, false);
      case OP.SHARD_SHARED_PACKETS:
        return this.sessions.dispatcher.shared.onOffer(peer, callId, reader, true);
      case OP.SHARD_EVICT:
        return this.standaloneIds!.onEvict(peer, callId, reader);
      case OP.DICT_KICK:
        return this.onKick(peer, callId, reader);
      case OP.DICT_PROBE:
        return this.onProbe(peer, callId, reader);
      case OP.INBOX_WILL:
        return publishStoredWill(this.sessions, peer, callId, reader);
      case OP.INBOX_RETURNED:
        return publishReturned(this.sessions.dispatcher, peer, callId, reader);
      case OP.INBOX_HAS_MEMBER:
        return respondHasMember(this.router, peer, callId, reader);
      case OP.INBOX_DELAYED_DUE:
        return publishDue(this.sessions, peer, callId, reader);
      case OP.QUEUE:
        return this.onQueueFrame?.(peer, reader);
      case OP.BACKEND_LOST:
        return this.backendLost(peer, callId, reader.u8());
      case OP.SHARD_ANNOUNCE:
        return this.broker.publish(
          this.router.tenant(readPublishTenant(reader)),
          Publication.of(readMessage(reader, this.message)),
        );
    }
    this.sessions.io.log.error({ op, peer }, 'dropped a malformed or unknown frame');
  }

  /** Tells the session directory whether a connection here is newer than the one that it asks about. */
  private onProbe(peer: number, callId: number, reader: ByteReader): void {
    const connectedMs = this.server.connections.get(reader.u32())?.session?.stamp?.connectedMs ?? 0;
    this.caller.beginReply(callId, isNewer(connectedMs, reader.u53()) ? STATUS.GONE : STATUS.OK);
    this.caller.send(peer);
  }

  private onKick(peer: number, callId: number, reader: ByteReader): void {
    const id = reader.u32();
    const reason = reader.u8();
    const incarnation = this.caller.incarnationOf(peer);
    const done = () => this.caller.reply(peer, incarnation, callId, STATUS.OK);
    const connection = this.server.connections.get(id);
    const { closing } = this.sessions;
    if (connection !== undefined) closing.begin(id);
    closing.whenGone(id, done);
    if (reason === KICK.HELD_FOR_DEAD) closing.onWillPublishedElsewhere(id);
    closing.hurry(id);
    if (connection === undefined) return;
    if (reason === KICK.TAKEN_OVER) connection.yieldClientId();
    else if (reason === KICK.HELD_FOR_DEAD && connection.session !== null) endAfterWill(connection.session);
    else connection.declaredDead(reason === KICK.HELD_FOR_DEAD ? 'drop-will' : 'keep-will');
  }

  /**
   * Fails the pending calls to a module whose backend on another node is lost. Calls made after the reply go to the
   * next backend.
   */
  private backendLost(peer: number, callId: number, module: number): void {
    this.caller.beginReply(callId, STATUS.OK);
    this.caller.send(peer);
    this.caller.giveUp(peer, op => isOf(module, op), STORE_LOSS.BACKEND);
    if (module === MODULE.INBOX)
      this.sessions.inboxQueues.disconnectWhere(({ store }) => store === peer, STORE_LOSS.BACKEND);
    this.sessions.turns.endTurn();
  }
}
