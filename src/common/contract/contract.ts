/**
 * Component `contract` defines the frames that the services exchange.
 *
 * A frame is `u8 op, u32 callId, body`. A request with callId 0 wants no reply. A reply repeats the request's callId
 * under the op REPLY. A push is a request in the opposite direction. Frames between two threads arrive in the order in
 * which they were sent, and every ordering guarantee below relies on that. No sequence numbers are needed: a
 * change of routes that is sent before a reply is seen before it, and a mark that is sent after an insertion is durable
 * only if the insertion is.
 *
 * Either a request is answered once, or its sender is told that the peer died (`Call.onLost`). The sender then cannot
 * know whether the request was carried out, and retries only idempotent requests. No request has a time-out of its own,
 * because a peer is either alive or replaced.
 *
 * All integers are little-endian, and a text is UTF-8 prefixed with its u32 length (base/bytes.ts). This component
 * holds only layouts. routes/, inbox/, retain/, session-dict/ and mqtt/ implement their meaning.
 *
 * | op | from → to | request | reply |
 * | --- | --- | --- | --- |
 * | ROUTES_MATCH | mqtt → match | tenant, topic | u8 STATUS, u32 c, c × u32 class, u32 n, n × Route, u32 h, h × HostRoute |
 * | ROUTES_ADD | mqtt → match | tenant, u32 n, n × Route | u8 STATUS, u32 n, n × u8 result; sent once every shard of every node has the filters in its table |
 * | ROUTES_REMOVE | mqtt → match | tenant, u32 n, n × Route (only its key counts) | u8 STATUS, u32 n, n × u8 result |
 * | ROUTES_LOAD | mqtt → match | | u8 STATUS, the next part of the table (contract/route-table.ts) |
 * | ROUTES_CHANGED | match → each mqtt that has sent ROUTES_LOAD | changes of the table | u8 STATUS |
 * | ROUTES_SYNCED | mqtt → match | | |
 * | ROUTES_STORED | inbox → match | key space (routes.ts) | |
 * | ROUTES_RANGE | inbox ↔ match | see contract/range-sets.ts | |
 * | ROUTES_CONFIRM | mqtt → match | | u8 STATUS |
 * | INBOX_ATTACH … | mqtt → inbox | see contract/inbox.ts | |
 * | RETAIN_SET … | mqtt → retain | see contract/retain.ts | |
 * | DICT_CLAIM, DICT_RELEASE | mqtt → main | see contract/session-dict.ts | |
 * | SHARD_PUBLISH … | mqtt, main → mqtt | see contract/shard.ts | |
 * | QUEUE | mqtt → mqtt | see contract/queues.ts | |
 * | KV_OPEN … | main ↔ stores | see contract/kv-relay.ts | |
 * | STORE_FRAME … | store ↔ store of another node | see contract/stores.ts | |
 * | PROXY_OPEN … | store of a node without a module ↔ store that serves it | see contract/store-proxy.ts | |
 * | BACKEND_LOST | store → mqtt | u8 module (MODULE in contract/hosts.ts) | u8 STATUS |
 */
export const OP = {
  REPLY: 1,

  ROUTES_MATCH: 10,
  ROUTES_ADD: 11,
  ROUTES_REMOVE: 12,
  ROUTES_CHANGED: 13,
  /** An mqtt thread tells the match thread that it has sent all its routes. There is no reply. */
  ROUTES_SYNCED: 14,
  /**
   * An mqtt thread asks the match thread whether its table is still current. The reply comes as soon as it is.
   */
  ROUTES_CONFIRM: 15,
  /** A store tells a match thread which key space its sessions belong to. There is no reply. */
  ROUTES_STORED: 16,
  ROUTES_LOAD: 17,

  /** An mqtt thread gives a stored session another owner. */
  INBOX_PASS: 19,
  INBOX_ATTACH: 20,
  INBOX_DETACH: 21,
  INBOX_SUBSCRIBE: 22,
  INBOX_UNSUBSCRIBE: 23,
  INBOX_INSERT: 24,
  INBOX_PULL: 25,
  INBOX_ACKED: 26,
  INBOX_RECEIVED: 27,
  INBOX_RELEASED: 28,
  INBOX_DELAYED_DELETE: 29,
  /** The inbox tells a connection that it has lost its session. */
  INBOX_MESSAGES: 30,
  /** The inbox asks any mqtt thread to publish a will. The reply comes once the will has been published. */
  INBOX_WILL: 31,
  /** The inbox asks any mqtt thread to give messages to a shared group, or whether the group has a connected member. */
  INBOX_RETURNED: 32,
  INBOX_HAS_MEMBER: 33,
  /** The inbox asks any mqtt thread to publish delayed messages (contract/delayed.ts). */
  INBOX_DELAYED_DUE: 34,
  /** The inbox pushes queued messages, within the granted credits, to the connections of one mqtt thread. */
  INBOX_BATCH: 35,
  /** An mqtt thread asks for the content of messages that were pushed. */
  INBOX_READ: 36,
  /** One of a node's several stores tells an mqtt thread which keys it serves. The body is Spans (contract/spans.ts). */
  INBOX_SERVED: 37,
  /** An mqtt thread asks whose session a client id has. */
  INBOX_OWNER: 38,
  /** An mqtt thread asks whether a queue that makes publishers wait can take messages again. */
  INBOX_HAS_CAPACITY: 39,

  RETAIN_SET: 40,
  RETAIN_LOOKUP: 42,
  RETAIN_WILL: 43,
  RETAIN_BATCH: 44,

  DICT_CLAIM: 50,
  DICT_RELEASE: 51,
  /**
   * Main tells an mqtt thread that another connection has claimed a client id. The reply comes once the session is
   * released.
   */
  DICT_KICK: 52,
  /** An mqtt thread asks main whether a will is superseded, and main asks the thread that has the client's connection. */
  DICT_CHECK: 53,
  DICT_PROBE: 54,
  /** On a standalone node, an mqtt thread asks another to release a client id (contract/session-dict.ts). */
  SHARD_EVICT: 55,
  /** An mqtt thread tells main when a clean session's retained will has become due. */
  DICT_WILL_DUE: 56,

  /** Carries a message to the subscribers of another mqtt thread. The optional reply is OK or FULL. */
  SHARD_PUBLISH: 60,
  /** Offers another mqtt thread a message for one member of a shared group. The reply says whether a member took it. */
  SHARD_SHARED: 61,
  /** A variant of SHARD_SHARED for a batch. The reply has a status for each message, as that of HOST_PUBLISH does. */
  SHARD_SHARED_PACKETS: 66,
  /**
   * Main asks an mqtt thread to publish a message in the broker's name. The body is tenant, Message. There is no reply.
   */
  SHARD_ANNOUNCE: 62,
  /** A variant of SHARD_PUBLISH for one or more packets that can be sent on in the bytes in which they arrived. */
  SHARD_PACKETS: 64,
  /** Asks an mqtt thread of any node to reply once earlier messages have arrived (FLUSH in contract/shard.ts). */
  SHARD_FLUSH: 65,
  /** Carries a message to the subscribers on another node, between mqtt threads (contract/remote.ts). */
  HOST_PUBLISH: 63,
  /** A variant of HOST_PUBLISH for a batch, from frame version 5 on. */
  HOST_BATCH: 67,
  /** Passes between the runner of a queue and its members, on any mqtt threads (contract/queues.ts). */
  QUEUE: 68,

  /** The INTEREST frames pass between the match threads of different nodes (contract/interest.ts). */
  INTEREST_HELLO: 90,
  INTEREST_SET: 91,
  INTEREST_CHANGE: 92,
  INTEREST_SEEN: 93,
  INTEREST_BEAT: 94,
  INTEREST_BEAT_ACK: 95,
  /** These frames carry the filters of a range from its leader to all match threads (contract/range-sets.ts). */
  INTEREST_RANGE: 96,
  INTEREST_REQUEST: 97,
  ROUTES_RANGE: 98,

  /** The STORE frames pass between the store threads of different nodes (contract/stores.ts). */
  STORE_FRAME: 100,
  STORE_BARRIER: 101,
  STORE_BARRIER_DONE: 102,

  /**
   * The PROXY frames pass between a node that lacks a module and the store that serves it (contract/store-proxy.ts).
   */
  PROXY_OPEN: 110,
  PROXY_CLOSE: 111,
  PROXY_LOST: 112,
  PROXY_FRAME: 113,
  PROXY_ACK: 114,
  PROXY_STATE: 115,
  /**
   * The store thread tells the other threads of its node that the remote store which served them is gone, and that
   * their pending requests are lost. An mqtt thread's frames are discarded until it has replied.
   */
  BACKEND_LOST: 116,

  KV_OPEN: 70,
  KV_CLUSTER_VIEW: 71,
  KV_MAP_CHANGED: 72,
  KV_PUBLISH: 73,
  KV_FRAME: 74,
  KV_CALL: 75,
  KV_CALL_EVENT: 76,
  KV_RESPONSES: 77,
  KV_CALLER: 78,
  KV_STEER: 79,
  KV_STATE: 80,
} as const;
export type Op = (typeof OP)[keyof typeof OP];

/** Returns true for the requests of an mqtt thread to the inbox. */
export function isInboxRequest(op: Op): boolean {
  return (
    (op >= OP.INBOX_PASS && op <= OP.INBOX_DELAYED_DELETE) ||
    op === OP.INBOX_READ ||
    op === OP.INBOX_OWNER ||
    op === OP.INBOX_HAS_CAPACITY
  );
}

/** The first byte of every reply body. */
export const STATUS = {
  OK: 0,
  /** The session or other object that the request names does not exist, or no longer exists. */
  GONE: 1,
  /** A configured limit forbids the request. */
  LIMIT: 2,
  /**
   * The store could not make the change durable, for example because of a full disk or an I/O error. Nothing was
   * changed.
   */
  UNAVAILABLE: 3,
  /** The queue of a persistent session among the receivers is full. The other receivers have the message. */
  FULL: 4,
  /** No majority of the replicas has answered for ten seconds, so the outcome is unknown. */
  NO_QUORUM: 5,
  /**
   * Answers an offer to a shared group: the sender must store the message for the member named next
   * (contract/remote.ts).
   */
  NAMED: 6,
  /** The session belongs to another user, whose text Owner follows (contract/owner.ts). Nothing was changed. */
  OWNED: 7,
  /** The client id is held for another user whose connection is just opening or closing. Nothing was changed. */
  CONTESTED: 8,
} as const;
export type Status = (typeof STATUS)[keyof typeof STATUS];

/** This byte may follow STATUS.UNAVAILABLE. It means that the disk is full, so an early retry is useless. */
export const DISK_FULL = 1;
