/** Describes the clients and messages of a history for the report of a failure. */
import type { Connection, History, Message } from './history.js';
import { describeFields, type Profile } from './plan.js';

export function timeOf(at: number | undefined): string | undefined {
  return at === undefined ? undefined : new Date(at).toISOString().slice(14, 23);
}

export function nameOf({ tenant, id, ...rest }: Profile): string {
  return `${tenant}/${id} [${describeFields(rest)}]`;
}

export function placeOf({ node, readyAt, endedAt, end }: Connection): string {
  const until = end === undefined ? '' : ` to ${timeOf(endedAt)}, ended by ${end}`;
  return `on node ${node} from ${timeOf(readyAt) ?? 'a CONNECT without success'}${until}`;
}

export function describe(message: Message): string {
  const { payload, topic, from, connection, sentAt, acceptedAt, seenAt, isResent, isRefused } = message;
  const fate = describeFields({
    sent: timeOf(sentAt),
    accepted: timeOf(acceptedAt),
    seen: timeOf(seenAt),
    isResent,
    isRefused,
  });
  return `"${payload}" (${topic}, ${fate}, by ${nameOf(from)} ${placeOf(connection)})`;
}

/** Lists all messages, and the connections and the recent arrivals of each receiver. */
export function* describeHistory({ messages, receivers }: History): Iterable<string> {
  yield* messages.map(describe);
  for (const { profile, connections, earlierArrivals = [], arrivals } of receivers) {
    for (const connection of connections) yield `${nameOf(profile)} was ${placeOf(connection)}`;
    for (const { topic, payload, at, qos, isRetained, isDup } of [...earlierArrivals, ...arrivals])
      yield `${profile.id} got "${payload}" (${topic}, ${describeFields({ at: timeOf(at), qos, isRetained, isDup })})`;
  }
}
