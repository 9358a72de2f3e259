/** The kinds of READ requests that ranges of sessions answer (kv/propose/range-reads.ts). */
export const READ = {
  /** Asks whether clients have anything stored. Layout: n × (tenant, client id) [u53 newest, n × u8]. */
  CLIENTS: 1,
  /** Is answered once no will of the client is being published. Body: that of INBOX_ATTACH. */
  WILL_PUBLISHED: 2,
  /**
   * Asks for the sessions of a store's earlier incarnations (restart.ts). Body: u53 incarnation [u8 any, u8 isAlone, and
   * some of their u53 attachments].
   */
  EARLIER: 3,
  /** Reads queued messages (message-reads.ts). Layout: that of INBOX_READ [its reply]. */
  MESSAGES: 4,
  /** Asks whose session a client id has, from storage format 15 on. Layout: that of INBOX_OWNER [its reply]. */
  OWNER: 5,
  /** Waits until all nodes have filters of the range. Layout: tenant and filters, or nothing for all filters. */
  ANNOUNCE: 10,
  /** Asks the range's leader who it is [RangeSetId]. */
  LEADER: 11,
  /** Chooses a member of a shared group. Layout: tenant, text group, u32 draw, u8 QoS, u8 retain [optional Target]. */
  MEMBER: 20,
  /** Cuts a topic's subscribers into chunks. Layout: tenant, topic, u32 chunk size [any number of client ids]. */
  BOUNDS: 21,
  /** Checks a QoS 2 note. Layout: tenant, client id, u53 instance, u16 packet id, u53 number [optional u53]. */
  NOTE: 22,
  /** Asks whether a full queue has capacity again (backlogs.ts). Layout: that of INBOX_HAS_CAPACITY [its reply]. */
  HAS_CAPACITY: 30,
  /** Reports on an import or a move (store/transfer/survey.ts). Layout: u53 source, tenant [RangeStatus]. */
  STATUS: 40,
  /** Lists changed placements. Layout: u53 since [u53 last change, any number of Placements]. */
  PLACEMENTS: 41,
  /** Lists the first tenants in the span [any number of tenants]. */
  TENANTS: 42,
  /** Lists QoS 2 notes. Layout: tenant, first name [blob next name, any number of (blob name, blob value)]. */
  NOTES: 43,
} as const;
