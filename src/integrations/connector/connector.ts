/**
 * The parts that bridges, sinks and queues share. Each of these is a connector: a client inside the broker that consumes a
 * persistent session of its own, and passes the messages on.
 *
 * | file | contents |
 * | --- | --- |
 * | io/own-session.ts | a session of the broker's own, whose messages arrive as objects |
 * | io/local-stream.ts, io/batch.ts | the connection to the thread's own shard, which needs no socket |
 * | client.ts, keep-alive.ts, packets.ts, packet-splitter.ts | one MQTT connection, as a client |
 * | io/dead-letters.ts, letter-writer.ts, io/letter-publisher.ts | keep or publish the messages that a connector gives up |
 * | sink-record.ts | a message as a record with an id, for the targets of sinks and for dead letters |
 * | backoff.ts, reporter.ts | the waits between attempts, the state and the log, for a target of any kind |
 * | io/secrets.ts | the files with passwords and keys |
 *
 * Invariants
 * - The session is the connector's queue. A message stays in it until the connector acknowledges it, so a reconnect, a
 *   restart and a move to another node are one case.
 * - The client id begins with `BRIDGE_ID_PREFIX`, which no client may use. No login and no access rule applies to it.
 * - The client id is unique in the cluster and the session needs a majority, so at most one node gets its messages at a time.
 */

/** The direction of a message: into this broker, or out of it. */
export type Direction = 'in' | 'out';

export const SEE_BRIDGES = '"shoalmq bridges" shows the state of the bridge.';

/** Unless the target calls a message bad, it is given up only after failing this long while the target stores other topics. */
export const GIVE_UP_MS = 15 * 60_000;

export const SKIP_REASON = 'an operator has skipped the message';

/** The `seq` of a message that is in no queue, so that only memory has it. */
export const NOT_STORED = 0;
