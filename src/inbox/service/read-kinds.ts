/** The kinds of READ requests (kv/propose/range-reads.ts) that a session range answers. */
export const READ = {
  /** Chooses a member of a shared group. Layout: tenant, text group, u32 draw, u8 QoS, u8 retain [optional Target]. */
  MEMBER: 20,
  /** Cuts a topic's subscribers into chunks. Layout: tenant, topic, u32 chunk size [any number of client ids]. */
  BOUNDS: 21,
  /** Checks a QoS 2 note. Layout: tenant, client id, u53 instance, u16 packet id, u53 number [u8 isNeeded]. */
  NOTE: 22,
} as const;
