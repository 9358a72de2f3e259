import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { onlyKey } from '../../kv/kv.js';
import type { DueStep } from '../../kv/propose/due-work.js';
import type { RangeProposer } from '../../kv/propose/range-proposer.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import { InboxKeys } from '../format/keys.js';
import { forgetCommand, releaseCommand } from '../format/message-commands.js';
import { readProgress } from '../format/progress.js';
import { READ } from '../format/read-kinds.js';
import type { InboxCoprocessor } from '../inbox.js';
import { SWEPT_MAX } from '../state/publisher-dedup.js';
import type { Sessions } from '../state/sessions.js';

/** A READ that times out is repeated when a later sweep reaches the same note. */
const RESPONSE_MS = 1000;
const KEYS = new InboxKeys();

export interface SweepContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly reads: RangeReads;
  readonly engine: KvReader;
  readonly nowMs: () => number;
}

/**
 * Checks the next few publisher entries of a range, and proposes to delete the obsolete ones. A note is left over if
 * its gateway died before the release, or if a later attempt did not reach its range. It is obsolete once a READ has
 * shown that no partial mark has its number, because message numbers are never reused.
 *
 * An earlier connection may still have a part of the message under way, which only the note would stop. So the note is
 * released under the stamp of the publisher's latest connection.
 *
 * Returns true if most entries have expired, so that the sweep goes on at once.
 */
export function sweepPublishers(
  context: SweepContext,
  { publishers, meta }: InboxCoprocessor,
  step: DueStep,
): boolean {
  const { proposer, reads, engine, nowMs } = context;
  const { expired, notes } = publishers.sweep(engine, nowMs());
  const key = meta.boundary.start;
  step.left -= expired.length + notes.length;
  if (expired.length > 0) step.propose(proposer, onlyKey(key), forgetCommand(expired));
  for (const note of notes) {
    const { tenant, clientId, instance, packetId, number } = note;
    const body = new ByteWriter(64).text(tenant).text(clientId).u53(instance).u16(packetId).u53(number);
    const span = onlyKey(KEYS.client(tenant, clientId));
    reads.request({ kind: READ.NOTE, span, body: body.view(), timeoutMs: RESPONSE_MS }, response => {
      if (response === undefined || response.body.length === 0) return;
      const stamp = { ...note, lastAttachment: new ByteReader(response.body).u53(), nowMs: nowMs() };
      proposer.submitTo(key, number === 0 ? forgetCommand([note]) : releaseCommand(stamp, packetId, number));
    });
  }
  return expired.length > SWEPT_MAX / 2;
}

/**
 * Answers READ.NOTE with nothing if the note is still needed, and otherwise with a number that exceeds the
 * `lastAttachment` of all the publisher's earlier connections. A note without a number lasts as long as its session.
 */
export function serveNote(
  { body, replica, respond }: ServedRead,
  sessions: Sessions,
  engine: KvReader,
): void {
  const reader = new ByteReader(body);
  const session = sessions.load(reader.text(), reader.text(), engine);
  const [instance, packetId, number] = [reader.u53(), reader.u16(), reader.u53()];
  const isNeeded =
    session?.instance === instance &&
    (number === 0 || readProgress(engine.get(KEYS.received(session, packetId))).number === number);
  if (isNeeded) return respond();
  const { meta } = replica.state!.coprocessor as InboxCoprocessor;
  respond(new ByteWriter(8).u53(session?.lastAttachment ?? meta.newest + 1).view());
}
