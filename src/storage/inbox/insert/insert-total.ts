import { type ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { STATUS } from '../../../common/contract/contract.js';
import { ANSWER, type Answer, INSERT_RESULT, type InsertResult } from '../../../common/contract/inbox.js';
import {
  answerOf,
  hasInserted,
  type Inserted,
  readInserted,
  writeInserted,
} from '../../../common/contract/inbox-messages.js';

const REPLY = new ByteWriter(256);

class Sum implements Inserted {
  receivers = 0;
  dropped = 0;
  readonly named: Inserted['named'][number][] = [];
}

/** Sums the results of the parts or chunks of one request, for each of its messages. */
export class InsertTotal {
  private readonly sums = [new Sum()];

  /** Adds the output of a successful command, which `output` holds from behind its status. It begins at message `first`. */
  add(output: ByteReader, first = 0): void {
    for (let at = first; hasInserted(output); at++) {
      const { receivers, dropped, named } = readInserted(output);
      const sum = (this.sums[at] ??= new Sum());
      sum.receivers += receivers;
      sum.dropped += dropped;
      sum.named.push(...named);
    }
  }

  /** Counts a target that does not get the request's only message. */
  addDropped(clientId: string, result: InsertResult): void {
    const sum = this.sums[0]!;
    sum.dropped++;
    sum.named.push({ clientId, result });
  }

  /** Counts the answer of the sessions that an earlier attempt has served. */
  addEarlier(answer: Answer | undefined): void {
    if (answer === ANSWER.TAKEN) this.sums[0]!.receivers++;
    else if (answer === ANSWER.REFUSED) this.addDropped('', INSERT_RESULT.REFUSED_BEFORE);
  }

  /** The answer to the request's only message. */
  get answer(): Answer {
    return answerOf(this.sums[0]!);
  }

  /** Returns the reply to INBOX_INSERT, which is valid until the next call. */
  reply(): Uint8Array {
    REPLY.reset().u8(STATUS.OK);
    for (const sum of this.sums) writeInserted(REPLY, sum);
    return REPLY.view();
  }
}
