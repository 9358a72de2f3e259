/** The sentences of a timeline, which the command and the dashboard share. This file also runs in a browser. */
import { duration } from '../../common/base/duration.js';
import { localText } from '../../common/base/io/date-text.js';
import { counted } from '../../common/clients/words.js';
import { UNDELIVERED_TEXTS } from '../../common/contract/deliveries.js';
import {
  COMMAND_STATES,
  type Command,
  type Disconnected,
  ENDING_MS,
  type Sent,
  type Timeline,
} from './timeline.js';
import type { Silence } from './timeline-summary.js';
import { gapLine } from './words.js';

export const SENT_LABELS: Readonly<Record<Sent['kind'], string>> = {
  sent: 'sent',
  will: 'last will',
  delayed: 'delayed message',
  'sent-or-will': 'sent, or last will',
};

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

function silenceText(silence: Silence, timeline: Timeline): string {
  const { fromMs, toMs, gaps, doubtAtMs } = silence;
  const length = duration(toMs - fromMs);
  return [
    toMs === timeline.toMs
      ? `At the end of this timeline, the device has been silent for ${length}, since ${localText(fromMs)}.`
      : `The longest silence lasted ${length}, from ${localText(fromMs)} to ${localText(toMs)}.`,
    causeText(silence),
    gaps[0] && `A part of it is unknown, because of the gap ${gapLine(gaps[0], localText)}.`,
    doubtAtMs !== undefined &&
      `An earlier release has not recorded whether the message at ${localText(doubtAtMs)} is a will. If it is none, the silence was shorter.`,
  ]
    .filter(Boolean)
    .join(' ');
}

/** Only a keep-alive explains the part of a silence before the end of the connection. */
function causeText({ fromMs, end, gaps }: Silence): string | undefined {
  if (end === undefined)
    return gaps.length > 0 ? undefined : 'The device was connected, and sent nothing on the recorded topics.';
  const cause = `connection ended at ${localText(end.atMs)}, because ${end.detail}.`;
  return end.reason === 'keepalive_timeout' || end.atMs - fromMs <= ENDING_MS
    ? `The ${cause}`
    : `For the first ${duration(end.atMs - fromMs)}, the device was connected, and sent nothing on the recorded topics. Then the ${cause}`;
}

/** Returns the sentences that answer an operator's question, the most important first. */
export function summaryOf(timeline: Timeline, silences: readonly Silence[]): string[] {
  if (timeline.entries.every(({ kind }) => kind === 'gap'))
    return ['Nothing is recorded of this client id in this time.'];
  return [...silences.map(silence => silenceText(silence, timeline)), ...commandsText(timeline)];
}

function commandsText({ entries }: Timeline): string[] {
  const states = entries.flatMap(entry => (entry.kind === 'command' ? entry.state : []));
  const counts = COMMAND_STATES.toReversed().flatMap(state => {
    const { length } = states.filter(one => one === state);
    return length === 0 ? [] : `${length} ${state}`;
  });
  return states.length === 0 ? [] : [`${counted(states.length, 'command')}: ${counts.join(', ')}.`];
}

/** Says what a timeline leaves out. `filters` are those that the tenant records besides its events. */
export function omissionsOf(timeline: Timeline, filters: readonly string[]): string[] {
  const { fromMs, messagesFromMs, deliveryTopics } = timeline;
  const firstMs = timeline.entries.find(({ kind }) => kind !== 'gap')?.atMs ?? timeline.toMs;
  const unrecorded = filters.length === 0 ? [] : timeline.unrecorded.filter(({ toMs }) => toMs > firstMs);
  return [
    deliveryTopics.length === 0
      ? 'Commands are not shown until events.deliveryTopics in the configuration names their topics.'
      : `Commands are the messages at QoS 1 or 2 on ${deliveryTopics.join(', ')}.`,
    filters.length === 0
      ? "The device's messages are not shown until the archive records their topics."
      : `The device's messages are recorded on ${filters.join(', ')}.`,
    ...unrecorded.map(
      range =>
        `None were recorded from ${localText(Math.max(range.fromMs, firstMs))} to ${localText(range.toMs)}.`,
    ),
    ...(messagesFromMs > fromMs ? [`Its messages before ${localText(messagesFromMs)} are left out.`] : []),
  ];
}
