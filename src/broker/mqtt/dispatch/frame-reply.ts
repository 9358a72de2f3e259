import { STATUS, type Status } from '../../../common/contract/contract.js';
import { writeTarget } from '../../../common/contract/inbox-messages.js';
import { type FrameStatuses, writeUntaken } from '../../../common/contract/remote.js';
import type { Publication, RemoteReply } from '../message/publication.js';
import type { Caller } from '../peers/caller.js';

/** The reply to one frame of messages. The frame's messages finish in order, so it is sent when the last has finished. */
export class FrameReply implements RemoteReply {
  /** Collects the statuses of the messages before the last. Null if the reply has a single status. */
  statuses: FrameStatuses | null = null;
  /** The frame's last message or batch, once that has been submitted. */
  last: Publication | null = null;
  private finished = 0;
  /** The indexes of the messages that no session has taken. */
  private untaken: number[] | null = null;
  private readonly caller: Caller;
  private readonly peer: number;
  private readonly incarnation: number;
  private readonly callId: number;

  constructor(caller: Caller, peer: number, callId: number) {
    this.caller = caller;
    this.peer = peer;
    this.incarnation = caller.incarnationOf(peer);
    this.callId = callId;
  }

  onFinished(publication: Publication): void {
    const { statuses } = this;
    const { count, partFailures } = publication;
    const isLast = publication === this.last;
    const listed = isLast ? count - 1 : count;
    if (statuses !== null && listed > 0) {
      if (partFailures === null) statuses.add(statusAt(publication, 0), listed);
      else for (let index = 0; index < listed; index++) statuses.add(statusAt(publication, index));
    }
    // A shared group refuses a message that no member takes.
    if (publication.passIsV5 && publication.group === null && !publication.isWhollyTaken)
      for (let index = 0; index < count; index++)
        if (!publication.isTaken(index)) (this.untaken ??= []).push(this.finished + index);
    this.finished += count;
    if (isLast) this.send(publication, statusAt(publication, listed));
  }

  private send({ group }: Publication, status: Status): void {
    const { caller, peer } = this;
    if (caller.incarnationOf(peer) !== this.incarnation) return;
    const writer = caller.beginReply(this.callId, status);
    if (this.untaken !== null) writeUntaken(writer, this.untaken);
    if (status === STATUS.NAMED) writeTarget(writer, group!.member!);
    else this.statuses?.write(writer);
    caller.send(peer);
  }
}

function statusAt({ partFailures, status }: Publication, index: number): Status {
  return partFailures?.get(index)?.status ?? status;
}
