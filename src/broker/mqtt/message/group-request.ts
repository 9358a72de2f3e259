import type { InsertTarget } from '../../../common/contract/inbox-messages.js';
import { decodeTake } from '../../../common/contract/remote.js';

/** Addresses a message to one shared group. */
export class GroupRequest {
  readonly key: string;
  /** The TAKE that the source insists on: it keeps the message if no such member exists. Null lets this thread choose. */
  readonly take: number | null;
  /** True if a persistent member is only named, so that the source can store the message itself. */
  readonly requestsName: boolean;
  /** For an offer of another node, the key that identifies the publisher there. */
  readonly sourceKey: number;
  /** The member that was named. Such a request belongs to a single message. */
  member: InsertTarget | null = null;

  constructor(key: string, take: number | null, requestsName = false, sourceKey = 0) {
    this.key = key;
    this.take = take;
    this.requestsName = requestsName;
    this.sourceKey = sourceKey;
  }

  /** Returns the request in an offer of another thread or node. */
  static ofOffer(key: string, encodedTake: number, sourceKey: number): GroupRequest {
    const { take, requestsName } = decodeTake(encodedTake);
    return new GroupRequest(key, take, requestsName, sourceKey);
  }
}
