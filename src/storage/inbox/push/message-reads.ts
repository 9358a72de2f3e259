import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { STATUS } from '../../../common/contract/contract.js';
import { readSeq, readSeqCount } from '../../../common/contract/inbox-messages.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { onlyKey } from '../../kv/kv.js';
import type { RangeReads } from '../../kv/propose/range-reads.js';
import { READ } from '../format/read-kinds.js';
import { messageOf } from '../state/bodies.js';
import type { Sessions } from '../state/sessions.js';
import type { Attachments } from './attachments.js';

export interface MessageReadsContext {
  readonly engine: KvReader;
  readonly reads: RangeReads;
  readonly attachments: Attachments;
  sessions(): Sessions;
  reply(peer: number, callId: number, body: Uint8Array): void;
}

/**
 * Answers INBOX_READ. A queued message never changes, so a local replica that has it answers at once. Only a current
 * replica can say that a message is gone, so all other requests take a READ of the range.
 */
export class MessageReads {
  private readonly context: MessageReadsContext;
  private readonly response = new ByteWriter(4096);

  constructor(context: MessageReadsContext) {
    this.context = context;
    context.reads.serve(READ.MESSAGES, ({ body, respond }) => {
      this.read(body);
      respond(this.response.view());
      this.response.reset();
    });
  }

  handle(peer: number, callId: number, request: Uint8Array): void {
    const { attachments, reads, reply, sessions } = this.context;
    const attachment = new ByteReader(request).u53();
    const client = attachments.get(attachment);
    if (client === undefined) return reply(peer, callId, Uint8Array.of(STATUS.GONE));
    if (attachments.isServedLocally(attachment) && this.read(request))
      reply(peer, callId, this.response.view());
    else {
      const span = onlyKey(sessions().keys.client(client.tenant, client.clientId));
      reads.request({ kind: READ.MESSAGES, span, body: copyOf(request) }, response =>
        reply(peer, callId, response?.body ?? Uint8Array.of(STATUS.NO_QUORUM)),
      );
    }
    this.response.reset();
  }

  /** Writes the reply from the local replicas to `response`, and returns true if it has all messages. */
  private read(request: Uint8Array): boolean {
    const { engine } = this.context;
    const { attached, journal } = this.context.sessions();
    const reader = new ByteReader(request);
    const session = attached.get(reader.u53());
    this.response.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return false;
    let isComplete = true;
    for (let left = readSeqCount(reader); left > 0; left--) {
      const entry = journal.get(session, readSeq(reader), engine);
      this.response.blob(entry === undefined ? NO_BYTES : messageOf(entry, engine));
      isComplete &&= entry !== undefined;
    }
    return isComplete;
  }
}
