import { ByteWriter } from '../../../common/base/bytes.js';
import { OP } from '../../../common/contract/contract.js';
import { type Span, writeSpans } from '../../../common/contract/spans.js';
import type { FrameSender } from '../../kv/coprocessor/frame-batch.js';
import { compareKeys } from '../../kv/keys.js';
import type { RangeDirectory } from '../../kv/propose/range-directory.js';

/**
 * Tells the mqtt threads of a node with several stores which keys this store serves from its own replicas, so that their
 * requests need not pass through another store (mqtt/routing/serving-stores.ts).
 */
export class ServedReports {
  private readonly peers: readonly number[];
  private readonly send: FrameSender;
  private seenChanges = -1;
  private lastFrame: Uint8Array | undefined;

  constructor(peers: readonly number[], send: FrameSender) {
    this.peers = peers;
    this.send = send;
  }

  /** Makes the next `flush` report even if nothing has changed, because a thread has restarted. */
  repeat(): void {
    this.seenChanges = -1;
    this.lastFrame = undefined;
  }

  /** Call it after each turn. `store` is the id of this store. */
  flush(directory: RangeDirectory, store: number): void {
    if (this.seenChanges === directory.changes) return;
    this.seenChanges = directory.changes;
    const writer = new ByteWriter(256).u8(OP.INBOX_SERVED).u32(0);
    // A report gives the weights no meaning.
    const frame = writeSpans(writer, servedSpans(directory, store)).view();
    if (this.lastFrame !== undefined && Buffer.compare(frame, this.lastFrame) === 0) return;
    this.lastFrame = frame;
    for (const peer of this.peers) this.send(peer, frame, 0, frame.length);
  }
}

/** Returns the keys that `store` serves. Adjacent ranges form one span. */
function servedSpans(directory: RangeDirectory, store: number): Span[] {
  const spans: Span[] = [];
  for (const location of directory.ranges) {
    if (directory.serverOf(location) !== store) continue;
    const { start, end } = location.boundary;
    const isAdjacent = spans.length > 0 && compareKeys(spans.at(-1)!.end, start) === 0;
    spans.push({ start: isAdjacent ? spans.pop()!.start : start, end, weight: 1 });
  }
  return spans;
}
