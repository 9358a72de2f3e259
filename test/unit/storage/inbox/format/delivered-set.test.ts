/** Tests messages that are submitted again after reaching some receivers: wills, and QoS 2 in several log entries. */

import { describe, expect, it } from 'vitest';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { ANSWER } from '../../../../../src/common/contract/inbox.js';
import { writeRetain } from '../../../../../src/common/contract/retain.js';
import { WILL_ID_MIN } from '../../../../../src/common/contract/will.js';
import { INBOX_COMMAND } from '../../../../../src/storage/inbox/format/commands.js';
import { bytesOf } from '../../../../../src/storage/inbox/format/delivered-set.js';
import {
  answerOfMark,
  foldNotes,
  markBytes,
  readProgress,
} from '../../../../../src/storage/inbox/format/progress.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { entriesIn } from '../../../../../src/storage/kv/kv.js';
import { localSpan } from '../../../../../src/storage/kv/replicated/spans.js';
import {
  attach,
  detach,
  insert,
  insertRequest,
  payloads,
  pull,
  released,
  subscribe,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreCluster } from '../../../../support/unit/storage/kv/store-cluster.js';
import { message, StoreHarness, TENANT } from '../../../../support/unit/storage/kv/store-harness.js';
import { page, set } from '../../../../support/unit/storage/retain/retain-calls.js';

const { SESSIONS, RETAINED } = SERVICE;
const WILL = WILL_ID_MIN + 1;
/** A range remembers a will for ten minutes. */
const WILL_KNOWN_MS = 600_000;
/** The last client ids sort differently by UTF-16 code units than by UTF-8 bytes. */
const CLIENTS = [...'adgknquz\u{1f41f}\u{1f420}\uff21\uff22'].flatMap(first => [`${first}1`, `${first}2`]);

const once = (text: string, more = {}) => message('a/b', text, { qos: 2, ...more });

function reshape(store, service, places) {
  while (store.starts(service).length > 1) {
    store.merge(service);
    store.pass(1000);
  }
  for (const place of places) {
    store.split(service, `${TENANT}/${place}`);
    store.pass(200);
  }
}

function waiting(store, clientId) {
  pull(store, attach(store, { clientId }).attachment, 1, 100);
  return payloads(store);
}

const LAYOUTS = [
  ['', ''],
  ['', 'em'],
  ['m', ''],
  ['m', 'eo'],
];

describe.each(LAYOUTS)('in ranges split at "%s", then at "%s"', (before, after) => {
  it.each(['QoS 2', 'a will'])(
    '%s in chunks arrives once, whenever its node dies',
    { tags: 'long' },
    what => {
      const from = store =>
        what === 'a will'
          ? { will: WILL }
          : { source: attach(store, { clientId: 'bob' }).attachment, packetId: 7 };
      const counts = new Set<number>();
      for (let turns = 0; !counts.has(CLIENTS.length); turns++) {
        const first = new StoreHarness({ chunkSessions: 3 });
        reshape(first, SESSIONS, before);
        for (const clientId of CLIENTS)
          subscribe(first, attach(first, { clientId }).attachment, to('a/b', 2));
        first.ask(1, OP.INBOX_INSERT, insertRequest(once('x'), from(first)));
        for (let i = 0; i < turns; i++) first.turn();
        const store = first.restarted();
        reshape(store, SESSIONS, after);
        counts.add(store.ranges.inbox.memory.messages);
        if (attach(store, { clientId: 'bob' }).received.length === 0) insert(store, once('x'), from(store));
        const next = what === 'a will' ? { will: WILL + 1 } : from(store);
        if (what === 'QoS 2') released(store, next.source, 7);
        insert(store, once('y'), next);
        expect(CLIENTS.map(one => waiting(store, one))).toEqual(CLIENTS.map(() => ['1:x', '2:y']));
      }
      expect(counts.size).toBeGreaterThan(4);
    },
  );

  it('a repeated will does not replace a message that its client has retained since', () => {
    const store = new StoreHarness();
    const will = () =>
      store
        .call(1, OP.RETAIN_SET, writer => writeRetain(writer, TENANT, message('state', 'offline'), WILL))
        .u8();
    const state = () => `${page(store, 'state').messages[0].payload}`;
    reshape(store, RETAINED, before);
    expect([will(), state()]).toEqual([STATUS.OK, 'offline']);
    set(store, 'state', 'online');
    reshape(store, RETAINED, after);
    expect([will(), state()]).toEqual([STATUS.OK, 'online']);
  });
});

it.each(['m', '', 'eo'])(
  'a retransmission serves only the shared group that lacks the message, after a split at "%s"',
  after => {
    const first = new StoreHarness();
    reshape(first, SESSIONS, 'm');
    const [one, other] = ['$share/g/a/b', '$share/h/a/b'];
    const members = ['ann', 'yan', 'zoe'];
    for (const clientId of members) attach(first, { clientId });
    const request = (store, member) => ({
      source: attach(store, { clientId: 'bob' }).attachment,
      packetId: 7,
      targets: [
        { clientId: member, group: one },
        { clientId: 'zoe', group: other },
      ],
    });
    first.ask(1, OP.INBOX_INSERT, insertRequest(once('x'), request(first, 'ann')));
    first.turn();
    first.ranges.inbox.proposer.ranges[1].proposeInOrder = () => undefined;
    first.settle();
    expect(first.ranges.inbox.memory.messages).toBe(1);
    const store = first.restarted();
    reshape(store, SESSIONS, after);
    insert(store, once('x'), request(store, 'yan'));
    expect(members.map(member => waiting(store, member))).toEqual([['1:x'], [], ['1:x']]);
  },
);

describe('a range', () => {
  it('forgets old wills as new ones come', () => {
    const store = new StoreHarness();
    const notes = () =>
      entriesIn(store.engine, localSpan(SESSIONS, store.ranges.inbox.proposer.ranges[0].rangeId));
    for (let at = 0; at < 100; at++) insert(store, once('x', { publishedAtMs: 0 }), { will: WILL + at });
    const atFirst = notes().length;
    for (let at = 100; at < 150; at++)
      insert(store, once('x', { publishedAtMs: WILL_KNOWN_MS + 1 }), { will: WILL + at });
    expect([atFirst, notes().length]).toEqual([200, 100]);
  });

  it('keeps a will when a previous leader reports an earlier will of the session as published', () => {
    const store = new StoreHarness();
    const will = { delaySeconds: 0, message: once('gone', { publishedAtMs: WILL }) };
    detach(store, attach(store, { clientId: 'c', will }).attachment);
    const { inbox } = store.ranges;
    const { instance } = inbox.memory.load(TENANT, 'c', store.engine);
    const leftAfter = (number: number) => {
      inbox.requests.submit(command =>
        command.u8(INBOX_COMMAND.WILL_DONE).text(TENANT).text('c').u53(instance).u53(number),
      );
      store.settle();
      return inbox.memory.firedWills.size;
    };
    expect([leftAfter(WILL - 1), leftAfter(WILL)]).toEqual([1, 0]);
  });

  it('ignores the number in the entries of a range below version 6', () => {
    const [store] = new StoreCluster(1, 5).stores;
    subscribe(store, attach(store, { clientId: 'ann' }).attachment, to('a/b', 2));
    for (const _ of [1, 2]) insert(store, once('x'), { will: WILL });
    expect(waiting(store, 'ann')).toEqual(['1:x', '2:x']);
  });
});

it.each([ANSWER.UNTAKEN, ANSWER.REFUSED])(
  'a complete mark keeps the answer %i when its tenant moves',
  answer => {
    const exported = foldNotes(readProgress(markBytes(answer)), [])!;
    expect(answerOfMark(readProgress(bytesOf(exported)))).toBe(answer);
  },
);
