/** The sentences of a timeline, which the command and the dashboard share. This file also runs in a browser. */
import { duration } from '../base/duration.js';
import { localText } from '../base/io/date-text.js';
import { counted } from '../clients/words.js';
import { UNDELIVERED_TEXTS } from '../contract/deliveries.js';
import { COMMAND_STATES, type Command, type Disconnected, type Timeline } from './timeline.js';
import type { Silence } from './timeline-summary.js';
import { gapLine } from './words.js';

export function disconnectText({ atMs, connectedAtMs, detail }: Disconnected): string {
  return `after ${duration(atMs - connectedAtMs)}, because ${detail}`;
}

/** Continues the name of a command's state. */
export function outcomeText({ state, publishedAtMs, endedAtMs = 0, reason, gaps = [] }: Command): string {
  if (state === 'waiting') return 'for the device to acknowledge it';
  if (state === 'unknown') return `because of the gap ${gaps.map(gap => gapLine(gap, localText)).join('; ')}`;
  const time = `at ${localText(endedAtMs)}, ${duration(endedAtMs - publishedAtMs)} after its publication`;
  return state === 'delivered' ? time : `${time}, because ${UNDELIVERED_TEXTS[reason!] ?? reason}`;
}

export function silenceText({ fromMs, toMs, end, gaps }: Silence, timeline: Timeline): string {
  const until = toMs === timeline.toMs ? 'the end of this timeline' : localText(toMs);
  const time = `The longest silence lasted ${duration(toMs - fromMs)}, from ${localText(fromMs)} to ${until}.`;
  const cause = end && `The connection ended at ${localText(end.atMs)}, because ${end.detail}.`;
  const doubt = gaps[0] && `A part of it is unknown, because of the gap ${gapLine(gaps[0], localText)}.`;
  return [time, cause, doubt, !cause && !doubt && 'The device was connected.'].filter(Boolean).join(' ');
}

/** Returns undefined if the timeline has no command. */
export function commandsText({ entries }: Timeline): string | undefined {
  const states = entries.flatMap(entry => (entry.kind === 'command' ? entry.state : []));
  const counts = COMMAND_STATES.toReversed().flatMap(state => {
    const { length } = states.filter(one => one === state);
    return length === 0 ? [] : `${length} ${state}`;
  });
  return states.length === 0 ? undefined : `${counted(states.length, 'command')}: ${counts.join(', ')}.`;
}

/** Says what a timeline leaves out. `filters` are those that the tenant records besides its events. */
export function omissionsOf(timeline: Timeline, filters: readonly string[]): string[] {
  const { fromMs, messagesFromMs, deliveryTopics } = timeline;
  return [
    deliveryTopics.length === 0
      ? 'Commands are not shown until events.deliveryTopics in the configuration names their topics.'
      : `Commands are the messages at QoS 1 or 2 on ${deliveryTopics.join(', ')}.`,
    filters.length === 0
      ? "The device's messages are not shown until the archive records their topics."
      : `The device's messages are recorded on ${filters.join(', ')}.`,
    ...(messagesFromMs > fromMs ? [`Its messages before ${localText(messagesFromMs)} are left out.`] : []),
  ];
}
