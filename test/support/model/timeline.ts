/** The states through which the model takes one client's session, and the states that a racing message may have met. */
import type { Change, History, Received, Sent } from './history.js';
import type { ClientName } from './program.js';
import { answer, apply, endsSession, NO_SESSION, type Profile, type Session } from './server.js';

/** State 0 is the state before the first change, and change `n` leads from state `n` to state `n + 1`. */
export class Timeline {
  readonly client: ClientName;
  readonly changes: readonly Change[];
  readonly states: Session[] = [NO_SESSION];

  constructor(history: History, client: ClientName, profile: Profile) {
    this.client = client;
    this.changes = history.changes.filter(change => change.client === client);
    for (const { request } of this.changes) this.states.push(apply(this.states.at(-1)!, request, profile));
  }

  /** Returns the state at the end of a round. */
  stateAfter(round: number): number {
    return this.changes.findLastIndex(change => change.round <= round) + 1;
  }

  /** Returns the states in which the server may have handled a message: the one that was certain when it was sent, and all later ones of its round. */
  statesDuring({ sentAt, round }: Sent): number[] {
    const first = this.changes.findLastIndex(({ answeredAt }) => answeredAt < sentAt) + 1;
    return Array.from({ length: this.stateAfter(round) - first + 1 }, (_, at) => first + at);
  }

  /**
   * Returns whether a copy of QoS `qos` that the session was given in `state` may be lost. A copy of QoS 0 is lost with the
   * connection, and any copy with the session. The danger ends with the first round, from `round` on, that the client ends online.
   */
  mayLose(state: number, round: number, qos: number, queuesQos0 = false): boolean {
    if (qos === 0 && !queuesQos0 && !this.states[state]!.isOnline) return true;
    for (let at = state; at < this.changes.length; at++) {
      const { request, round: next } = this.changes[at]!;
      const hasRoundEnded = next > Math.max(round, this.changes[at - 1]?.round ?? 0);
      if (hasRoundEnded && this.states[at]!.isOnline) return false;
      if (endsSession(this.states[at]!, request) || (qos === 0 && request.kind === 'close')) return true;
    }
    return !this.states.at(-1)!.isOnline;
  }

  /** Returns whether the connection ends in the round in which the session reached `state`, and after that. */
  closesAfter(state: number): boolean {
    const end = this.stateAfter(this.changes[state - 1]!.round);
    return this.changes.slice(state, end).some(({ request }) => request.kind === 'close');
  }

  /** Numbers the spans within which copies are ordered: the connection at QoS 0, and the session otherwise. */
  epochOf({ qos, at }: Received): number {
    return this.changes.filter(
      ({ request, answeredAt }, state) =>
        request.kind === 'open' &&
        answeredAt < at &&
        (qos === 0 || answer(this.states[state]!, request) === 0),
    ).length;
  }

  /** Returns whether the client unsubscribes from `key` between `state` and the first round, from `round` on, that it ends online. */
  unsubscribes(key: string, state: number, round: number): boolean {
    let last = round;
    while (this.stateAfter(last) < this.changes.length && !this.states[this.stateAfter(last)]!.isOnline)
      last++;
    return this.changes
      .slice(state, this.stateAfter(last))
      .some(({ request }) => request.kind === 'unsubscribe' && request.key === key);
  }

  /** Like {@link unsubscribes}, but only on a later connection than that of `state`. */
  unsubscribesAfterClose(key: string, state: number, round: number): boolean {
    const closedAt = this.changes.findIndex(({ request }, at) => at >= state && request.kind === 'close');
    return closedAt >= 0 && this.unsubscribes(key, closedAt, round);
  }
}
