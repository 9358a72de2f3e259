import { BoundedWait } from '../../base/bounded-wait.js';
import { ByteReader } from '../../base/bytes.js';
import { TIMINGS } from '../../base/timings.js';
import { STATUS } from '../../contract/contract.js';
import { SERVICE } from '../../kv/keys.js';
import { onlyKey, wholeService } from '../../kv/kv.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import { type CommandEncoder, type RangeProposer, RangeRequest } from '../../kv/propose/range-proposer.js';
import { INBOX_COMMAND, OWNER_BYTES } from '../state/commands.js';
import { InboxKeys } from '../state/keys.js';
import { ATTACH } from '../state/lifecycle.js';

const ALL = wholeService(SERVICE.SESSIONS);
/** One NUMBERS command reserves this many attachment numbers. */
const BLOCK = 2 ** 24;
const REFUSED = Uint8Array.of(ATTACH.DONE, STATUS.NO_QUORUM);

/**
 * Sends ATTACH commands to their ranges. With several ranges, each gets an attachment number that the first range has
 * reserved for this gateway. The gateway fetches the next block long before it needs it, so that connections do not
 * depend on the first range.
 */
export class AttachmentNumbers {
  private readonly proposer: RangeProposer;
  private readonly monotonicMs: () => number;
  private readonly blocks: { next: number; readonly last: number }[] = [];
  private isFetching = false;
  private readonly waiting: BoundedWait<{ readonly request: RangeRequest; readonly dueMs: number }>;
  private readonly keys = new InboxKeys();

  constructor(proposer: RangeProposer, monotonicMs: () => number) {
    this.proposer = proposer;
    this.monotonicMs = monotonicMs;
    this.waiting = new BoundedWait(({ request }) => proposer.finish(request, REFUSED));
  }

  route(request: RangeRequest): void {
    const { proposer, blocks } = this;
    const [block] = blocks;
    if (proposer.countIn(ALL) === 1) return proposer.forward(request, ALL.start);
    if (block === undefined) {
      this.waiting.push({ request, dueMs: this.monotonicMs() + TIMINGS.refuseAfterMs });
      return this.fetch();
    }
    const attachment = block.next++;
    if (attachment === block.last) blocks.shift();
    const names = new ByteReader(request.command, 1 + OWNER_BYTES);
    const key = onlyKey(this.keys.client(names.text(), names.text()));
    const write: CommandEncoder = writer =>
      writer.u8(INBOX_COMMAND.ATTACH_AS).u53(attachment).raw(request.command, 1);
    proposer.scatter(request, key, write, ([output]) => proposer.finish(request, output));
  }

  private fetch(): void {
    if (this.isFetching) return;
    this.isFetching = true;
    const write: CommandEncoder = writer => writer.u8(INBOX_COMMAND.NUMBERS).u32(BLOCK);
    const request = new RangeRequest(NO_CALLER, 0, Uint8Array.of(INBOX_COMMAND.NUMBERS));
    this.proposer.scatter(request, onlyKey(ALL.start), write, ([output]) => {
      this.isFetching = false;
      const last = output && new ByteReader(output).u53();
      if (last !== undefined) this.blocks.push({ next: last - BLOCK + 1, last });
      for (const { request } of this.waiting.take()) this.route(request);
    });
  }

  peerLost(peer: number): void {
    this.waiting.take(({ request }) => request.caller === peer);
  }

  /** Fetches a block when half of the last one is used. Call it several times a second. */
  tick(): void {
    const left = this.blocks.reduce((sum, { next, last }) => sum + last - next + 1, 0);
    if (left < BLOCK / 2 && this.proposer.countIn(ALL) > 1) this.fetch();
    this.waiting.refuseOverdue(this.monotonicMs());
  }
}
