import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { hashText } from '../../../common/base/hash.js';
import { TIMINGS } from '../../../common/base/timings.js';
import {
  type InsertTarget,
  insertTarget,
  readTarget,
  writeTarget,
} from '../../../common/contract/inbox-messages.js';
import type { Span } from '../../../common/contract/spans.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { compareKeys } from '../../kv/keys.js';
import type { Boundary } from '../../kv/kv.js';
import type { RangeDirectory } from '../../kv/propose/range-directory.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import { READ } from '../format/read-kinds.js';
import { drawYounger } from '../state/group-draw.js';
import type { Sessions } from '../state/sessions.js';
import { clientsIn } from '../state/subscriber-chunks.js';

/** A range has this long to name a member before the next one is asked. */
const RESPONSE_MS = 1000;

/** A message for one stored member of a shared group. */
export interface Draw extends Pick<InsertTarget, 'group' | 'draw' | 'qos' | 'retain'> {
  readonly tenant: string;
}

export interface DrawContext {
  readonly reads: RangeReads;
  readonly directory: RangeDirectory;
  readonly monotonicMs: () => number;
}

/**
 * Chooses a stored member of a shared group whose tenant spans several ranges. It draws one of the group's spans by
 * weight, and READs a member from that span's range. If the range has no member or does not answer, the next span is
 * asked, and ranges without a leader are asked last. Equal draws choose the same member, which ordered groups need.
 *
 * `done` receives the member, null if the group has none, or undefined if a range that may have one has not answered
 * in time.
 */
export function drawMember(
  { reads, directory, monotonicMs }: DrawContext,
  { tenant, group, draw, qos, retain }: Draw,
  spans: readonly Span[],
  done: (member: InsertTarget | null | undefined) => void,
): void {
  const body = new ByteWriter(64).text(tenant).text(group).u32(draw).u8(qos).u8(Number(retain)).view();
  const dueMs = monotonicMs() + TIMINGS.refuseAfterMs;
  const hasLeader = ({ start }: Boundary) => (directory.find(start)?.leader ?? 0) !== 0;
  const drawn = inDrawnOrder(spans, hashText(group, draw) >>> 0);
  const left: Boundary[] = [...drawn.filter(hasLeader), ...drawn.filter(span => !hasLeader(span))];
  const requestNext = () => {
    const span = left.shift();
    if (span === undefined) return done(null);
    if (monotonicMs() >= dueMs) return done(undefined);
    reads.request({ kind: READ.MEMBER, span, body, timeoutMs: RESPONSE_MS }, response => {
      if (response === undefined) left.push(span);
      else if (response.body.length > 0) return done({ ...readTarget(new ByteReader(response.body)), group });
      else if (compareKeys(response.span.end, span.end) < 0)
        left.unshift({ start: response.span.end, end: span.end });
      requestNext();
    });
  };
  requestNext();
}

/** Rotates the spans so that each comes first for a share of the u32 values `hash` that is in line with its weight. */
function inDrawnOrder(spans: readonly Span[], hash: number): Span[] {
  let rest = (hash / 2 ** 32) * spans.reduce((sum, { weight }) => sum + weight, 0);
  const first = spans.findIndex(({ weight }) => (rest -= weight) < 0);
  return [...spans.slice(first), ...spans.slice(0, first)];
}

/** Answers READ.MEMBER with a Target among the clients of the asked span, or with nothing. */
export function serveMember(
  { span, body, respond }: ServedRead,
  sessions: Sessions,
  engine: KvReader,
  nowMs: number,
): void {
  const reader = new ByteReader(body);
  const tenant = reader.text();
  const isInSpan = clientsIn(tenant, span);
  const [group, draw, qos, retain] = [reader.text(), reader.u32(), reader.u8(), reader.u8() === 1];
  const member = drawYounger(sessions, engine, tenant, nowMs, isMeant =>
    sessions
      .subscribersOf(tenant)
      ?.pick(group, draw, qos, retain, true, id => isInSpan(id) && isMeant?.(id) !== false),
  );
  const writer = new ByteWriter(64);
  if (member !== undefined) writeTarget(writer, insertTarget(member));
  respond(writer.view());
}
