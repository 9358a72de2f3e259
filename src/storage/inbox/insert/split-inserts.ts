import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import {
  hasInserted,
  type Inserted,
  InsertReader,
  readInserted,
  writeInserted,
  writeRefusal,
} from '../../../common/contract/inbox-messages.js';
import { copyOf } from '../../kv/keys.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import type { Attachments } from '../push/attachments.js';

/** The peer number under which the parts of a split request are handled. */
export const PART_PEER = Number.MAX_SAFE_INTEGER;

const UNMATCHED: Inserted = { receivers: 0, dropped: 0, named: [] };
const REPLY = new ByteWriter(1024);

interface Whole {
  peer: number;
  readonly callId: number;
  readonly parts: Part[];
  open: number;
}

interface Part {
  readonly whole: Whole;
  readonly count: number;
  reply: Uint8Array | undefined;
}

/**
 * Splits an INBOX_INSERT with SEVERAL_SOURCES into the requests that its publishers would have made alone, and joins their
 * replies. Only a single range that holds all sessions of the tenant can check several sources in one command.
 */
export class SplitInserts {
  private readonly attachments: Pick<Attachments, 'get'>;
  private readonly reply: (peer: number, callId: number, body: Uint8Array) => void;
  /** The unanswered parts, by their call ids. */
  private readonly parts = new Map<number, Part>();
  private lastId = 0;

  constructor(attachments: SplitInserts['attachments'], reply: SplitInserts['reply']) {
    this.attachments = attachments;
    this.reply = reply;
  }

  /** Passes the parts of the request in `body` to `handle`, in order. Each must be answered by `onReply`. */
  split(
    peer: number,
    callId: number,
    { bytes, position, end }: ByteReader,
    handle: (callId: number, body: Uint8Array) => void,
  ): void {
    const insert = new InsertReader().over(new ByteReader(bytes, position, end));
    const requests = insert.splitBySource(source => this.attachments.get(source)?.clientId ?? '');
    const whole: Whole = { peer, callId, parts: [], open: requests.length };
    for (const { count, body } of requests) {
      const part = { whole, count, reply: undefined };
      whole.parts.push(part);
      this.parts.set(++this.lastId, part);
      handle(this.lastId, body);
    }
  }

  onReply(callId: number, bytes: Uint8Array, start: number, end: number): void {
    const part = this.parts.get(callId);
    if (part === undefined) return;
    const { whole } = part;
    this.parts.delete(callId);
    part.reply = copyOf(bytes, start, end);
    if (--whole.open > 0 || whole.peer === NO_CALLER) return;
    const [failure] = part.reply;
    if (failure !== STATUS.OK && whole.parts.every(({ reply }) => reply![0] === failure))
      return this.reply(whole.peer, whole.callId, part.reply);
    REPLY.reset().u8(STATUS.OK);
    for (const { count, reply } of whole.parts) {
      const results = new ByteReader(reply);
      const status = results.u8() as Status;
      for (let left = count; left > 0; left--)
        if (status !== STATUS.OK) writeRefusal(REPLY, status);
        else writeInserted(REPLY, hasInserted(results) ? readInserted(results) : UNMATCHED);
    }
    this.reply(whole.peer, whole.callId, REPLY.view());
  }

  /** Drops the replies for a thread that has died. */
  peerLost(peer: number): void {
    for (const { whole } of this.parts.values()) if (whole.peer === peer) whole.peer = NO_CALLER;
  }
}
