import { REASON } from '../../../../src/broker/codec/codec.js';
import { limitsInForce } from '../../../../src/broker/config/limits.js';
import { configSchema } from '../../../../src/broker/config/schema.js';
import { Shard } from '../../../../src/broker/mqtt/shard.js';
import { SessionDict } from '../../../../src/broker/session-dict/session-dict.js';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import type { ClusterEnv, Env } from '../../../../src/common/base/env.js';
import { CounterBlock } from '../../../../src/common/base/metrics.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { Message, readMessage } from '../../../../src/common/contract/message.js';
import { readPageCount, readPageEnd, writeLookup } from '../../../../src/common/contract/retain.js';
import { acceptAll, permitAll } from '../../../../src/common/plugin/plugin.js';
import { hashKeys } from '../../../../src/common/topic/hash.js';
import { FakeSocket } from '../../unit/broker/mqtt/fake-socket.js';
import { weakKeys } from '../../unit/common/topic/weak-keys.js';
import { fail } from '../underlay/checkers.js';
import type { Link, Packet } from './link.js';
import { MatchThread } from './match.js';
import { encodeBatch, fromMqtt, toMqtt } from './mqtt.js';
import type { StoreNode } from './node.js';

/** The tenant of anonymous clients. Other clients give their tenant as the user name. */
export const TENANT = 'default';
/**
 * The peer numbers of the threads. Lookups of retained messages come from their own peer, since MQTT does not signal
 * their end.
 */
export const PEER = { MAIN: 0, MQTT: 1, MATCH: 2, STORE: 3, LOOKS: 4 } as const;
const PAGE = { messagesMax: 50, bytesMax: 1 << 20 };
const { features, limits: configured } = configSchema.parse({});
const limits = limitsInForce(configured);

type Look = Extract<Packet, { kind: 'look' }>;

/**
 * The product's mqtt thread and match thread of one node, with simulated links as sockets. Client ids are known only
 * within the node.
 */
export class Front {
  readonly match: MatchThread;
  readonly #at: StoreNode;
  readonly #toStore: (from: number, frame: Buffer) => void;
  readonly #shard: Shard;
  readonly #dict: SessionDict;
  readonly #sockets = new Map<Link, FakeSocket>();
  readonly #looks = new Map<number, (status: number, body: ByteReader) => void>();
  #lastLook = 0;
  #later: (() => void)[] = [];
  #isDue = false;

  constructor(at: StoreNode, env: Env & ClusterEnv, toStore: (from: number, frame: Buffer) => void) {
    this.#at = at;
    this.#toStore = toStore;
    // On one node in four, many filters have equal fingerprints.
    const seed = env.random.u32();
    const keys = (seed % 4 === 0 ? weakKeys : hashKeys)(seed);
    this.match = new MatchThread(at, env, keys, (peer, frame) =>
      peer === PEER.STORE ? toStore(PEER.MATCH, frame) : this.#answer(PEER.MATCH, frame),
    );
    this.#dict = new SessionDict((_, bytes, start, end) =>
      this.#answer(PEER.MAIN, Buffer.from(bytes.subarray(start, end))),
    );
    const send = (peer: number, bytes: Uint8Array, start: number, end: number) => {
      const frame = Buffer.from(bytes.subarray(start, end));
      if (peer === PEER.STORE) toStore(PEER.MQTT, frame);
      else if (peer === PEER.MAIN) this.#dict.onFrame(PEER.MQTT, frame, 0, frame.length);
      else this.match.frame(PEER.MQTT, frame);
      return true;
    };
    this.#shard = new Shard({
      env: { ...env, log: { ...env.log, error: (_, message) => fail(message) } },
      limits,
      features,
      counters: new CounterBlock(),
      keys,
      links: {
        node: at.node.label,
        shard: 0,
        shards: [PEER.MQTT],
        main: PEER.MAIN,
        routesPeer: PEER.MATCH,
        store: PEER.STORE,
        places: new Map(),
      },
      wire: { send, publish: () => undefined, congested: false },
      authenticator: {
        ...acceptAll,
        authenticate: ({ userName }) => ({ kind: 'accept', tenant: userName || TENANT, user: '' }),
      },
      authorizer: permitAll,
      observer: null,
      takeConnect: () => true,
      schedule: () => {
        this.#isDue = true;
      },
    });
    this.#shard.router.cacheLease.watch(env.clock.monotonicMs);
    this.#shard.router.cacheLease.check(env.clock.monotonicMs());
  }

  died(): void {
    this.match.died();
    for (const link of this.#sockets.keys()) link.break();
  }

  tick(): void {
    this.match.tick();
    this.#shard.tick();
  }

  /** Runs turns until the thread would sleep. */
  turn(): void {
    while (this.#isDue || this.#later.length > 0 || this.match.isDue) {
      this.match.turn();
      this.#isDue = false;
      for (const call of this.#later.splice(0)) call();
      this.#shard.flushTurn();
      for (const [link, socket] of this.#sockets) this.#pass(link, socket);
    }
  }

  // -- Other threads -------------------------------------------------------------------------------------------

  #answer(from: number, frame: Buffer): void {
    this.#later.push(() => {
      this.#shard.turns.beginTurn();
      this.#shard.onFrame(from, frame, 0, frame.length);
    });
  }

  /** Receives a frame from the store thread. */
  frame(to: number, frame: Buffer): void {
    if (to === PEER.MATCH) return this.match.frame(PEER.STORE, frame);
    if (to === PEER.MQTT) return this.#answer(PEER.STORE, frame);
    const reader = new ByteReader(frame, 1);
    const callId = reader.u32();
    this.#looks.get(callId)!(reader.u8(), reader);
    this.#looks.delete(callId);
  }

  // -- Clients -------------------------------------------------------------------------------------------------

  packet(link: Link, packet: Packet): void {
    if (packet.kind === 'connect') {
      const socket = new FakeSocket(call => this.#later.push(call));
      socket.handler = this.#shard.accept(socket);
      this.#sockets.set(link, socket);
    }
    const socket = this.#sockets.get(link);
    if (socket === undefined) return;
    this.#isDue = true;
    if (packet.kind === 'closed') socket.cut();
    else if (packet.kind === 'look') this.#look(link, packet, new Uint8Array(), new Map());
    else if (packet.kind === 'batch') socket.send(encodeBatch(packet.messages));
    else socket.sendPacket(toMqtt(link.client.id, packet));
  }

  /** Nodes do not share client ids here, so an abandoned CONNECT that still waits at another node may take a session. */
  #mustKeep(link: Link): boolean {
    const { client } = link;
    const isContested = [...client.abandoned].some(({ at }) => at !== link.at);
    return this.#at.world.settings.keepsClients && client.link === link && !link.isBroken && !isContested;
  }

  #pass(link: Link, socket: FakeSocket): void {
    socket.writes.length = 0;
    for (const packet of socket.packets.splice(0)) {
      if (packet.cmd === 'disconnect' && this.#mustKeep(link))
        fail(
          `${link.client.id} is disconnected although its node is well: ${packet.properties?.reasonString}`,
        );
      if (packet.cmd !== 'disconnect') link.down(fromMqtt(packet));
      else if (packet.reasonCode === REASON.serverBusy) link.isSentAway();
      else if (![REASON.sessionTakenOver, REASON.implementationSpecificError].includes(packet.reasonCode))
        fail(`${link.client.id} is thrown out: ${packet.properties?.reasonString}`);
    }
    if (!socket.ended) return;
    this.#sockets.delete(link);
    link.break();
  }

  #look(link: Link, look: Look, cursor: Uint8Array, texts: Map<string, string>): void {
    this.#looks.set(++this.#lastLook, (status, body) => {
      if (status !== STATUS.OK) return link.break();
      const message = new Message();
      if (readPageCount(body) !== 1 || body.u8() !== STATUS.OK) fail('one filter has one page');
      for (let left = readPageCount(body); left > 0; left--) {
        readMessage(body, message);
        texts.set(Buffer.from(message.topic).toString(), Buffer.from(message.payload).toString());
      }
      const next = readPageEnd(body);
      if (next !== undefined) this.#look(link, look, next, texts);
      else link.down({ kind: 'found', id: look.id, texts });
    });
    const request = { tenant: TENANT, nowMs: this.#at.node.clock.wallMs(), ...PAGE, cursor };
    const writer = new ByteWriter(256).u8(OP.RETAIN_LOOKUP).u32(this.#lastLook);
    writeLookup(writer, request, [look.filter]);
    this.#toStore(PEER.LOOKS, writer.copy());
  }
}
