import { NOBODY } from './configuration.js';
import { type Core, ROLE } from './core.js';
import {
  onPreVote,
  onPreVoteResponse,
  onTimeoutNow,
  onVote,
  onVoteResponse,
  standsByLeader,
} from './election.js';
import { onPropose, onRefuse } from './forwarding.js';
import { MESSAGE, type Message } from './message.js';
import { isNoNews, wake } from './quiescence.js';
import { onRead, onReadResponse } from './reads.js';
import { onAppend, onAppendResponse, onHeartbeat, onHeartbeatResponse } from './replication.js';
import { onLogEnd } from './restore.js';

function isCampaign(message: Message): boolean {
  return message.kind === MESSAGE.PRE_VOTE || (message.kind === MESSAGE.VOTE && !message.force);
}

/** Applies the rules for terms (paper, 5.1), and then handles the message. */
export function receive(core: Core, message: Message): void {
  if (message.to !== core.id || message.from === core.id || message.from === NOBODY) return;
  if (core.isQuiescent && !isNoNews(core, message)) {
    wake(core);
    // The leader is woken by the same campaign and sends heartbeats. If it is dead, the next campaign succeeds.
    if (isCampaign(message) && !core.isLeader) return;
  }
  if (followTerm(core, message)) dispatch(core, message);
}

/** Adopts the message's term if it is newer. It returns false if the message needs no further handling. */
function followTerm(core: Core, message: Message): boolean {
  const { kind, term, from } = message;
  if (kind === MESSAGE.PRE_VOTE) return true;
  if (kind === MESSAGE.VOTE && !message.force && standsByLeader(core)) return false;
  const isLeaders = kind === MESSAGE.APPEND || kind === MESSAGE.HEARTBEAT;
  if (term > core.term) {
    if (kind === MESSAGE.PRE_VOTE_RESPONSE && message.granted) return true;
    core.becomeFollower(term, isLeaders ? from : NOBODY);
  } else if (term < core.term) {
    return respondToOld(core, message);
  }
  if (isLeaders) {
    if (core.isLeader) return false;
    if (core.leader !== from || core.role !== ROLE.FOLLOWER) core.becomeFollower(term, from);
    core.heardLeader();
  }
  return true;
}

/** Tells a stale sender the current term. It returns true for messages that are valid in any term. */
function respondToOld(core: Core, { kind, from: to }: Message): boolean {
  const { id: from, term } = core;
  if (kind === MESSAGE.APPEND || kind === MESSAGE.HEARTBEAT) {
    core.send({ kind: MESSAGE.HEARTBEAT_RESPONSE, from, to, term, round: 0 });
  } else if (kind === MESSAGE.VOTE) {
    core.send({ kind: MESSAGE.VOTE_RESPONSE, from, to, term, granted: false });
  }
  return (
    kind === MESSAGE.PROPOSE ||
    kind === MESSAGE.READ ||
    kind === MESSAGE.READ_RESPONSE ||
    kind === MESSAGE.REFUSE
  );
}

function dispatch(core: Core, message: Message): void {
  switch (message.kind) {
    case MESSAGE.APPEND:
      return onAppend(core, message);
    case MESSAGE.APPEND_RESPONSE:
      return onAppendResponse(core, message);
    case MESSAGE.HEARTBEAT:
      return onHeartbeat(core, message);
    case MESSAGE.HEARTBEAT_RESPONSE:
      return onHeartbeatResponse(core, message);
    case MESSAGE.LOG_END:
      return onLogEnd(core, message);
    case MESSAGE.PROPOSE:
      return onPropose(core, message);
    case MESSAGE.PRE_VOTE:
      return onPreVote(core, message);
    case MESSAGE.PRE_VOTE_RESPONSE:
      return onPreVoteResponse(core, message);
    case MESSAGE.VOTE:
      return onVote(core, message);
    case MESSAGE.VOTE_RESPONSE:
      return onVoteResponse(core, message);
    case MESSAGE.TIMEOUT_NOW:
      return onTimeoutNow(core, message);
    case MESSAGE.READ:
      return onRead(core, message);
    case MESSAGE.READ_RESPONSE:
      return onReadResponse(core, message);
    case MESSAGE.REFUSE:
      return onRefuse(core, message);
  }
}
