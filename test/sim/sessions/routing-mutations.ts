import { edit, type Mutation } from '../mutation.js';

const DELIVERY = 'src/inbox/service/delivery';
const FANOUT = 'src/inbox/service/chunked-fanout';
const LINES = 'src/inbox/service/publisher-lines';
const MEMBERS = 'src/inbox/service/group-members';
const ROUTER = 'src/inbox/service/range-router';
const SWEEP = 'src/inbox/service/note-sweep';
const DEDUP = 'src/inbox/state/publisher-dedup';
const INSERTION = 'src/inbox/state/insertion';
const PROGRESS = 'src/inbox/state/progress';

const RULES: readonly Omit<Mutation, 'scenario'>[] = [
  {
    name: 'notes-by-packet-id',
    about: 'a note counts for every message with its packet id',
    edits: [edit(PROGRESS, 'note.number === 0 || note.number === number', 'true')],
  },
  {
    name: 'repeat-renumbered',
    about: 'a repeated BEGIN gives the message a new number',
    edits: [edit(INSERTION, 'mark.number || meta.nextNumber()', 'meta.nextNumber()')],
  },
  {
    name: 'one-entry-ignores-number',
    about: 'a repeat that takes one entry ignores the number in the partial mark',
    edits: [edit(INSERTION, 'packetId, writer), mark.number)', 'packetId, writer), -1)')],
  },
  {
    name: 'one-entry-leaves-range',
    about: 'a message in one entry also serves the sessions of other ranges in the same store',
    edits: [edit(INSERTION, 'this.meta.partOf(state.span)', 'undefined')],
  },
  {
    name: 'stamp-ignored',
    about: 'a range accepts a part from an earlier connection of the publisher',
    edits: [edit(DEDUP, '> lastAttachment) return false;', '< 0) return false;')],
  },
  {
    name: 'lost-connection-unfenced',
    about: 'the halves of a split do not know the connections that were replaced before it',
    edits: [edit('src/inbox/state/lifecycle', 'this.publishers.fence(session, nowMs, writer);', '')],
  },
  {
    name: 'release-before-mark',
    about: 'the notes are released before the mark is complete',
    edits: [
      edit(
        DELIVERY,
        'this.step(this.publisherKey, write, () => { this.release();',
        'this.release(); this.step(this.publisherKey, write, () => {',
      ),
    ],
  },
  {
    name: 'release-ignores-number',
    about: 'a late release removes the note of the next message',
    edits: [edit(DEDUP, '.number <= input.u53()', '.number >= 0')],
  },
  {
    name: 'note-swept-early',
    about: 'the sweep removes a note whose mark is still partial',
    edits: [edit(SWEEP, 'if (isNeeded) return answer();', 'if (isNeeded && number === 0) return answer();')],
  },
  {
    name: 'note-never-swept',
    about: 'a note that its release has missed stays for ever',
    edits: [edit(SWEEP, 'if (isNeeded) return answer();', 'if (number > 0) return answer();')],
  },
  {
    name: 'swept-note-unfenced',
    about: 'a range accepts a late part after its note was swept',
    edits: [edit(SWEEP, 'new ByteReader(answer.body).u53()', '0')],
  },
  {
    name: 'old-notes-not-folded',
    about: 'a split leaves notes without a number in ranges that no PUBREL reaches',
    edits: [edit(DEDUP, 'isInTenant && this.meta.hasNumberedVersion', 'false')],
  },
  {
    name: 'old-notes-dropped',
    about: 'a split deletes notes without a number instead of moving them into the marks',
    edits: [edit(DEDUP, 'foldNotes(mark, [note])!', 'mark.delivered')],
  },
  {
    name: 'unnumbered-part-accepted',
    about: 'a range of version 7 accepts a QoS 2 part without a number',
    edits: [edit(INSERTION, 'number === 0 && meta.hasNumberedVersion', 'false')],
  },
  {
    name: 'member-chosen-again',
    about: 'a repeat goes to another member of a shared group',
    edits: [edit(DELIVERY, 'progress.members.find(({ group }) => group === one.group) ?? one', 'one')],
  },
  {
    name: 'will-members-not-stored',
    about: 'each attempt to publish a will chooses its own members',
    edits: [edit(DELIVERY, '(will === 0 || addressees.length === 0)', 'true')],
  },
  {
    name: 'weights-ignored',
    about: 'all spans of a group are drawn equally often',
    edits: [
      edit(MEMBERS, '(sum, { weight }) => sum + weight', 'sum => sum + 1'),
      edit(MEMBERS, 'rest -= weight', '--rest'),
    ],
  },
  {
    name: 'next-span-not-asked',
    about: 'a message is dropped if the drawn range has no member',
    edits: [edit(MEMBERS, 'left.unshift({ start: answer.span.end, end: span.end });', 'left.length = 0;')],
  },
  {
    name: 'line-overtaken',
    about: 'a message goes to its ranges while an earlier one waits for its number or member',
    edits: [edit(ROUTER, ': name);', ': name + request.callId);')],
  },
  {
    name: 'one-entry-overtakes',
    about: 'a message takes one entry while an earlier one waits',
    edits: [edit(DELIVERY, 'this.ahead?.isWhole !== false &&', '')],
  },
  {
    name: 'subscribe-overtakes',
    about: 'a SUBSCRIBE does not wait for the messages before it',
    edits: [edit(ROUTER, 'IN_ORDER.has(kind!)', 'kind === INBOX_COMMAND.DETACH')],
  },
  {
    name: 'detach-overtakes',
    about: 'a DETACH does not wait for the last MARK',
    edits: [edit(LINES, 'command.isLast && this.running > 0', 'false')],
  },
  {
    name: 'merge-empties-line',
    about: 'after a merge into one range, new commands pass the lines',
    edits: [edit(ROUTER, 'return !this.lines.isEmpty;', 'return false;')],
  },
  {
    name: 'line-outlives-time-out',
    about: 'the messages behind one that has timed out are still sent',
    edits: [edit(LINES, 'later => later.followTimeOut()', '() => undefined')],
  },
  {
    name: 'failed-connection-heard',
    about: 'a connection may go on publishing after a QoS 2 message has failed',
    edits: [edit(DELIVERY, 'this.context.close(this.source);', ';')],
  },
  {
    name: 'marked-before-all-chunks',
    about: 'the last range marks a wide message while other ranges still wait for chunks',
    edits: [edit(FANOUT, 'section.job.open > 1', 'false')],
  },
  {
    name: 'new-line-overtakes',
    about: 'after a split, a wide message does not wait for the line of the former range',
    edits: [edit(FANOUT, '|| lines.find(other => chunksOverlap(other, line)) !== line', '')],
  },
];

/** Mutants of the routing of messages to the ranges of a split tenant. */
export const ROUTING_MUTATIONS: readonly Mutation[] = RULES.map(rule => ({
  ...rule,
  scenario: 'session-routing',
}));
