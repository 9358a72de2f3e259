/**
 * What the services say to each other, as frames.
 *
 * A frame is `u8 op, u32 callId, body`. A request with callId 0 wants no answer; an answer repeats the
 * request's callId under op REPLY. Pushes are requests in the other direction. The frames of one pair of
 * threads arrive in the order in which they were sent; every promise below about order stands on that.
 * Order is what keeps promises cheap: an invalidation sent before a reply is seen before it, a mark sent after an
 * insertion is durable only if the insertion is, and nobody numbers frames for it.
 *
 * A request is answered once, or its sender is told that the peer died (`Call.onLost`); it then does not know whether
 * the request was carried out, and asks again only what is safe to do twice. Nothing here has a time-out of its own:
 * a peer is alive or replaced.
 *
 * All integers are little-endian, texts are UTF-8 with a u32 length before them (`base/bytes`).
 * The module holds layouts only; what they mean is implemented in routes/, inbox/, retain/, session-dict/ and mqtt/.
 *
 * | op | from → to | request | reply |
 * | --- | --- | --- | --- |
 * | ROUTES_MATCH | mqtt → dist | tenant, topic | u8 STATUS, u32 n, n × Route, u32 h, h × HostRoute |
 * | ROUTES_ADD | mqtt → dist | tenant, u32 n, n × Route | u8 STATUS, u32 n, n × u8 result; sent once every shard of every node has dropped the cached topics that the filters match |
 * | ROUTES_REMOVE | mqtt → dist | tenant, u32 n, n × Route (its key counts) | u8 STATUS, u32 n, n × u8 result |
 * | ROUTES_INVALIDATE | dist → each mqtt | tenant, u32 n, n × filter | u8 STATUS |
 * | ROUTES_SYNCED | mqtt → dist | | |
 * | ROUTES_STORED | inbox → dist | u8 STORED_PART, Changes | |
 * | ROUTES_CONFIRM | mqtt → dist | | u8 STATUS |
 * | INBOX_ATTACH … | mqtt → inbox | see contract/inbox.ts | |
 * | RETAIN_SET, RETAIN_LOOK | mqtt → retain | see contract/retain.ts | |
 * | DICT_CLAIM, DICT_RELEASE | mqtt → main, or itself (node/threads/own-clients.ts) | see contract/session-dict.ts | |
 * | SHARD_PUBLISH … | mqtt, main → mqtt | see contract/shard.ts | |
 * | KV_OPEN … | main ↔ stores | see contract/kv-relay.ts | |
 * | STORE_FRAME … | store ↔ store of another node | see contract/stores.ts | |
 * | PROXY_OPEN … | store of a node without a module ↔ store that serves it | see store-proxy.ts | |
 * | BACKEND_LOST | store → mqtt, dist | u8 module (MODULE in contract/hosts.ts) | mqtt: u8 STATUS |
 */
export const OP = {
  REPLY: 1,

  ROUTES_MATCH: 10,
  ROUTES_ADD: 11,
  ROUTES_REMOVE: 12,
  ROUTES_INVALIDATE: 13,
  /** mqtt → dist: all routes of this thread have been said. No reply. */
  ROUTES_SYNCED: 14,
  /** mqtt → dist: is what I know of topics still in force? Replied to as soon as it is. */
  ROUTES_CONFIRM: 15,
  /** inbox → dist: what stored sessions subscribe to, see STORED_PART in routes.ts. No reply. */
  ROUTES_STORED: 16,

  INBOX_ATTACH: 20,
  INBOX_DETACH: 21,
  INBOX_SUBSCRIBE: 22,
  INBOX_UNSUBSCRIBE: 23,
  INBOX_INSERT: 24,
  INBOX_PULL: 25,
  INBOX_ACKED: 26,
  INBOX_RECEIVED: 27,
  INBOX_RELEASED: 28,
  /** inbox → owner shard: messages within the granted credit. */
  INBOX_MESSAGES: 30,
  /** inbox → any mqtt shard: a will is due. Replied to when it has been published. */
  INBOX_WILL: 31,

  RETAIN_SET: 40,
  RETAIN_LOOKUP: 42,

  DICT_CLAIM: 50,
  DICT_RELEASE: 51,
  /** main → owner shard: another connection has claimed this client id. Replied to when the session is let go. */
  DICT_KICK: 52,

  /** mqtt → mqtt: a message for the subscribers of the receiving shard. Its reply, if wanted: OK or FULL. */
  SHARD_PUBLISH: 60,
  /** mqtt → mqtt: a message for one member of a shared group. Replied to with whether a member took it. */
  SHARD_SHARED: 61,
  /** main → mqtt: publish this as the broker itself: tenant, Message. No reply. */
  SHARD_ANNOUNCE: 62,
  /** mqtt → mqtt: as SHARD_PUBLISH, for QoS 0 that can go out in the bytes in which it came. */
  SHARD_PACKETS: 64,
  /** mqtt → mqtt of another node: a message for the subscribers there, see contract/remote.ts. */
  HOST_PUBLISH: 63,

  /** match → match of another node, see contract/interest.ts. */
  INTEREST_HELLO: 90,
  INTEREST_SET: 91,
  INTEREST_CHANGE: 92,
  INTEREST_SEEN: 93,
  INTEREST_BEAT: 94,
  INTEREST_BEAT_ACK: 95,

  /** store → store of another node, see contract/stores.ts. */
  STORE_FRAME: 100,
  STORE_FENCE: 101,
  STORE_FENCED: 102,

  /** See store-proxy.ts. */
  PROXY_OPEN: 110,
  PROXY_CLOSE: 111,
  PROXY_LOST: 112,
  PROXY_FRAME: 113,
  PROXY_ACK: 114,
  PROXY_STATE: 115,
  /**
   * store → the other threads of its node: the store of another node, which served them, does so no more. What they asked
   * of it is lost. What an mqtt thread has sent before its reply is thrown away.
   */
  BACKEND_LOST: 116,

  KV_OPEN: 70,
  KV_CLUSTER_VIEW: 71,
  KV_MAP_CHANGED: 72,
  KV_PUBLISH: 73,
  KV_FRAME: 74,
  KV_CALL: 75,
  KV_CALL_EVENT: 76,
  KV_ANSWERS: 77,
  KV_CALLER: 78,
  KV_STEER: 79,
  KV_STATE: 80,
} as const;

/** First byte of every reply body. */
export const STATUS = {
  OK: 0,
  /** The named thing (inbox, instance) does not exist (any more). */
  GONE: 1,
  /** A configured limit forbids it. */
  LIMIT: 2,
  /** The store could not make it durable (disk full, I/O error): nothing was done. */
  UNAVAILABLE: 3,
  /** A persistent session among the receivers has no room in its queue; the others have the message. */
  FULL: 4,
  /** No majority of those who keep it has answered for ten seconds: it is not known to be done. */
  NO_QUORUM: 5,
  /** Of an offer to a shared group: whoever asked is to store it for the member that follows (contract/remote.ts). */
  NAMED: 6,
} as const;

/** Behind UNAVAILABLE: the disk is full, so it is no use to ask again soon. */
export const DISK_FULL = 1;
