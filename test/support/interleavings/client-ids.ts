/**
 * Clients connect to two threads and leave, with two ids that share a bucket of `ClientPresence`. The threads decide
 * the ids with `StandaloneIds`. No id may have two owners at once, every claim must be decided, and the newest claim of an id
 * must be granted.
 */
import { ok } from 'node:assert';
import { Caller } from '../../../src/broker/mqtt/peers/caller.js';
import { StandaloneIds } from '../../../src/broker/mqtt/session/standalone-ids.js';
import { ByteReader } from '../../../src/common/base/bytes.js';
import { ClientPresence, clientPresenceMemory } from '../../../src/common/contract/client-presence.js';
import { OP } from '../../../src/common/contract/contract.js';
import type { Ownership } from '../../../src/common/contract/session-dict.js';
import { hashKeys } from '../../../src/common/topic/hash.js';
import { type Protocol, pairs, type Thread } from './protocol.js';

const KEYS = hashKeys(7);
const IDS = ['a', 'b'];
const FRAMES_MAX = 32;

/** `leave` closes the thread's oldest connection that has its id. `turn` handles the other thread's frames. */
type Op = 'connect a' | 'connect b' | 'leave' | 'turn';

interface Case {
  readonly programs: Op[][];
  /** The numbers of the threads. The bits of threads 0 and 8 are in different bytes. */
  readonly shards: readonly number[];
}

interface Note {
  readonly id: string;
  readonly ticket: number;
  readonly outcome: 'claimed' | 'granted' | 'refused';
}

/** Carries frames to one thread. It stands in for the rings, which would multiply the schedules, and have their own test. */
class Mailbox {
  /** Each word is 0, or 1 more than the index of a frame in `frames`. */
  private readonly words = new Int32Array(new SharedArrayBuffer(4 * FRAMES_MAX));
  private readonly frames: string[] = [];

  put(count: number, frame: Uint8Array): void {
    const text = Buffer.from(frame).toString('hex');
    if (!this.frames.includes(text)) this.frames.push(text);
    Atomics.store(this.words, count, 1 + this.frames.indexOf(text));
  }

  get(count: number, waits: boolean): Buffer | undefined {
    if (waits) Atomics.wait(this.words, count, 0);
    const index = Atomics.load(this.words, count) - 1;
    return index < 0 ? undefined : Buffer.from(this.frames[index]!, 'hex');
  }
}

interface Shared {
  readonly presence: SharedArrayBuffer;
  readonly mailboxes: readonly Mailbox[];
  /** The number of owners of each id. */
  readonly owners: Int32Array;
}

function run(
  thread: Thread,
  { presence, mailboxes, owners }: Shared,
  { programs, shards }: Case,
  self: number,
): void {
  let [sent, received, ticket] = [0, 0, 0];
  const send = (_: number, bytes: Uint8Array, start: number, end: number) => {
    mailboxes[1 - self]!.put(sent++, bytes.subarray(start, end));
    return true;
  };
  const caller = new Caller({ send, publish: () => undefined, congested: false }, 1);
  const open: Ownership[] = [];
  const closing: number[] = [];
  const close = (connection: number | undefined) => {
    const at = open.findIndex(each => each.connection === connection);
    if (at < 0) return;
    const [ownership] = open.splice(at, 1);
    Atomics.sub(owners, IDS.indexOf(ownership!.clientId), 1);
    ids.release(ownership!);
  };
  const ids = new StandaloneIds({
    presence: new (class extends ClientPresence {
      override takeTicket = () => (ticket = super.takeTicket());
    })(presence, shards[self]!),
    caller,
    links: { shard: shards[self]!, shards: Array.from({ length: shards[1]! + 1 }, (_, peer) => peer) },
    keys: KEYS,
    takeOver: connection => void closing.push(connection),
    schedule: () => undefined,
  });
  const connect = (id: string, connection: number) => {
    const ownership = { tenant: 't', clientId: id, connection };
    let own: number | undefined;
    const note = (outcome: Note['outcome']) => thread.notes.push({ id, ticket: (own ??= ticket), outcome });
    const onClaimed = (isGranted: boolean) => {
      note(isGranted ? 'granted' : 'refused');
      if (!isGranted) return ids.release(ownership);
      ok(Atomics.add(owners, IDS.indexOf(id), 1) === 0, `the id ${id} has two owners`);
      open.push(ownership);
    };
    ids.claim(ownership, { onClaimed });
    note('claimed');
  };
  const endTurn = () => {
    for (ids.turn(); closing.length > 0; ids.turn()) close(closing.shift());
  };
  const turn = (waits: boolean) => {
    for (endTurn(); ; endTurn()) {
      const frame = mailboxes[self]!.get(received, waits);
      if (frame === undefined) return;
      received++;
      const peer = shards[1 - self]!;
      if (frame[0] === OP.REPLY) caller.onReply(peer, frame, 1, frame.length);
      else ids.onEvict(peer, frame.readUInt32LE(1), new ByteReader().over(frame, 5, frame.length));
    }
  };
  for (const [at, op] of programs[self]!.entries())
    if (op === 'leave') close(open[0]?.connection);
    else if (op === 'turn') turn(false);
    else connect(op.at(-1)!, at + 1);
  turn(true);
}

function opsAfter(before: readonly Op[]): Op[] {
  const connects: Op[] = ['connect a', 'connect b'];
  if (before.length === 0) return connects;
  return before.at(-1) === 'turn' ? [...connects, 'leave'] : [...connects, 'leave', 'turn'];
}

export const PROTOCOL: Protocol<Case> = {
  allowsRaces: false,
  cases: size =>
    pairs(size, opsAfter)
      .filter(
        programs => programs[0]![0] === 'connect a' && programs.every(program => program.at(-1) !== 'turn'),
      )
      .flatMap(programs => [1, 8].map(second => ({ programs, shards: [0, second] }))),
  scenarioOf(each) {
    const shared = {
      presence: clientPresenceMemory(each.shards[1]! + 1),
      mailboxes: [new Mailbox(), new Mailbox()],
      owners: new Int32Array(new SharedArrayBuffer(4 * IDS.length)),
    };
    return {
      threads: [0, 1].map(self => thread => run(thread, shared, each, self)),
      judge(both) {
        const notes = both.flat() as Note[];
        const claims = notes.filter(({ outcome }) => outcome === 'claimed');
        for (const { id, ticket } of claims) {
          const outcomes = notes.filter(note => note.ticket === ticket && note.outcome !== 'claimed');
          ok(outcomes.length === 1, `the claim with the ticket ${ticket} has ${outcomes.length} outcomes`);
          const isNewest = !claims.some(other => other.id === id && other.ticket > ticket);
          ok(!isNewest || outcomes[0]!.outcome === 'granted', `the newest claim of ${id} is refused`);
        }
      },
    };
  },
};
