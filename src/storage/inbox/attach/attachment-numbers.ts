import { ByteReader } from '../../../common/base/bytes.js';
import type { Random } from '../../../common/base/env.js';
import { readAttach } from '../../../common/contract/inbox.js';
import { SERVICE } from '../../kv/keys.js';
import { onlyKey, wholeService } from '../../kv/kv.js';
import type { CommandEncoder, RangeProposer, RangeRequest } from '../../kv/propose/range-proposer.js';
import { randomU53 } from '../../kv/replicated/identity.js';
import { InboxKeys } from '../format/keys.js';
import { readClaim, writeAttachAs } from '../format/session-commands.js';
import type { AttachLines } from './attach-lines.js';

const ALL = wholeService(SERVICE.SESSIONS);
/** The counters of ranges stay below this number, also after a recovery. */
const FIRST = 2 ** 52;
/** A gateway starts this far below the highest safe integer, at least. */
const HEADROOM = 2 ** 44;

/**
 * Sends ATTACH commands to their ranges, each with an attachment number that no other connection has.
 *
 * A stored counter could not promise that. It goes back when its range is recovered or put back to an older copy, while
 * connections and other ranges still use the lost numbers. So each start of a gateway counts up from a random one of 2^52
 * numbers. Two gateways that attach ten million times each meet with a probability of 5 in a billion, and even then no
 * message reaches the wrong client (`recipientOf` in contract/inbox-messages.ts).
 *
 * The only store of a lone node uses the counter of its only range, because its connections end when its data goes back.
 */
export class AttachmentNumbers {
  private readonly proposer: RangeProposer;
  private readonly lines: AttachLines;
  private readonly isOnlyStore: boolean;
  private last: number;
  private readonly keys = new InboxKeys();

  constructor(proposer: RangeProposer, lines: AttachLines, random: Random, isOnlyStore: boolean) {
    this.lines = lines;
    this.proposer = proposer;
    this.isOnlyStore = isOnlyStore;
    this.last = FIRST + (randomU53(random) % (FIRST - HEADROOM));
  }

  route(request: RangeRequest): void {
    const { proposer } = this;
    if (proposer.countIn(ALL) === 1 && this.isOnlyStore) return proposer.forward(request, ALL.start);
    const attachment = ++this.last;
    const command = new ByteReader(request.command, 1);
    readClaim(command);
    const { tenant, clientId } = readAttach(command);
    const key = onlyKey(this.keys.client(tenant, clientId));
    const write: CommandEncoder = writer => writeAttachAs(writer, attachment, request.command);
    this.lines.add(proposer.directory.find(key.start)?.range ?? 0, request, () =>
      proposer.scatter(request, key, write, ([output]) => proposer.finish(request, output)),
    );
  }
}
