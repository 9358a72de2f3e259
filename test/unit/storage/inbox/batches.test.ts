/** Tests an INBOX_INSERT that carries a batch. */
import { expect, it } from 'vitest';
import { type ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import {
  BATCH_QOS,
  beginBatch,
  endBatch,
  hasInserted,
  readInserted,
  SEVERAL_PUBLISHERS,
  SEVERAL_SOURCES,
  TAKES_SOURCES,
  writeInsertHead,
  writeTargets,
} from '../../../../src/common/contract/inbox-messages.js';
import { writeMessage } from '../../../../src/common/contract/message.js';
import { writeChunk } from '../../../../src/storage/inbox/format/message-commands.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { GatewayCluster } from '../../../support/unit/storage/inbox/gateway-cluster.js';
import {
  attach,
  insert,
  insertRequest,
  payloads,
  pull,
  subscribe,
  to,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';

const CLIENTS = ['ann', 'bob', 'cid', 'xia', 'yan', 'zoe'];

/** The layout that is found in the logs of releases up to 0.11.0. */
function payloadBatch(...texts: string[]): (writer: ByteWriter) => void {
  const payload = new ByteWriter().u8(texts.length);
  for (const text of texts) payload.text(text);
  return insertRequest(Object.assign(message('t', ''), { qos: BATCH_QOS, payload: payload.view() }));
}

/** Takes payloads, each with its topic before a colon unless that is `t`. */
function batch(...texts: string[]): (writer: ByteWriter) => void {
  const messages = texts.map(text => (text.includes(':') ? message(...text.split(':')) : message('t', text)));
  const isMixed = texts.some(text => text.includes(':'));
  return writer => {
    writeInsertHead(writer, TENANT, 0, 0, '', true);
    const start = beginBatch(writer, messages[0], messages.length, isMixed);
    for (const one of messages) writeMessage(writer, one);
    endBatch(writer, start);
    writeTargets(writer, []);
  };
}

const SHAPES = [false, true].flatMap(isSplit => [1000, 2].map(chunkSessions => ({ isSplit, chunkSessions })));

function openStore({ isSplit, chunkSessions }) {
  const store = new StoreHarness({ chunkSessions, inbox: { queueMessagesMax: 3 } });
  if (isSplit) store.split(SERVICE.SESSIONS, `${TENANT}/m`);
  store.pass(200);
  return store;
}

/** Returns the numbers of receivers and drops for each message, and the layout that the reply invites. */
function resultOf(reply: ByteReader): { counts: number[][]; invitation: number } {
  expect(reply.u8()).toBe(STATUS.OK);
  const counts: number[][] = [];
  while (hasInserted(reply)) {
    const { receivers, dropped } = readInserted(reply);
    counts.push([receivers, dropped]);
  }
  return { counts, invitation: reply.remaining > 0 ? reply.u8() : 0 };
}

it.each(SHAPES.flatMap(shape => [batch, payloadBatch].map(make => ({ ...shape, make }))))(
  'each message has its own result, and survives a restart: %o',
  ({ make, ...shape }) => {
    const store = openStore(shape);
    for (const clientId of CLIENTS) subscribe(store, attach(store, { clientId }).attachment, to('t'));
    const calls = [make('one', ''), make('three', 'four')].map(one => store.ask(1, OP.INBOX_INSERT, one));
    store.settle();
    const [all, none] = [
      [CLIENTS.length, 0],
      [0, CLIENTS.length],
    ];
    expect(calls.map(call => resultOf(store.reply(call)!))).toEqual([
      { counts: [all, all], invitation: TAKES_SOURCES },
      { counts: [all, none], invitation: TAKES_SOURCES },
    ]);
    const restarted = store.restarted();
    for (const clientId of CLIENTS) {
      pull(restarted, attach(restarted, { clientId }).attachment, 1, 100);
      expect(payloads(restarted)).toEqual(['1:one', '2:', '3:three']);
    }
  },
);

it.each(SHAPES)('each message of a mixed batch goes to its own subscribers, in order: %o', shape => {
  const store = openStore(shape);
  const filters = { ann: 'a', bob: '+', cid: 'b', xia: 'b', yan: 'b', zoe: '+' };
  for (const [clientId, filter] of Object.entries(filters))
    subscribe(store, attach(store, { clientId }).attachment, to(filter));
  const call = store.ask(
    1,
    OP.INBOX_INSERT,
    batch('n/o:none', 'a:one', 'b:two', 'n/o:none', 'a:three', 'a:four'),
  );
  store.settle();
  expect(resultOf(store.reply(call)!).counts).toEqual([
    [0, 0],
    [3, 0],
    [5, 0],
    [0, 0],
    [3, 0],
    [1, 2],
  ]);
  const restarted = store.restarted();
  const queues = CLIENTS.map(clientId => {
    pull(restarted, attach(restarted, { clientId }).attachment, 1, 100);
    return payloads(restarted).join(' ');
  });
  const all = '1:one 2:two 3:three';
  expect(queues).toEqual(['1:one 2:three 3:four', all, '1:two', '1:two', '1:two', all]);
});

it('a mixed batch waits behind a chunked message with the topic of its second message', () => {
  const store = openStore({ isSplit: false, chunkSessions: 2 });
  for (const clientId of CLIENTS) subscribe(store, attach(store, { clientId }).attachment, to('wide'));
  store.ask(1, OP.INBOX_INSERT, insertRequest(message('wide', 'one')));
  store.ask(1, OP.INBOX_INSERT, batch('other:none', 'wide:two'));
  store.settle();
  pull(store, attach(store, { clientId: 'zoe' }).attachment, 1, 100);
  expect(payloads(store)).toEqual(['1:one', '2:two']);
});

it('a batch is stored once when the leader dies with it', () => {
  const cluster = new GatewayCluster();
  cluster.connect('ann', 't');
  const leader = cluster.leaderOf('ann');
  const call = cluster.gateway.ask(1, OP.INBOX_INSERT, batch('one', 'two'));
  cluster.gateway.turn();
  cluster.cutOff.add(leader);
  expect(resultOf(cluster.reply(call)).counts).toHaveLength(2);
  cluster.until(() => cluster.leaderOf('ann') >= 0);
  cluster.pass(3000);
  expect(payloads(cluster.gateway)).toEqual(['1:one', '2:two']);
});

it.each([16, 17])(
  'a batch with several sources is stored by ranges of version %i when the leader dies',
  version => {
    const cluster = new GatewayCluster(1, version);
    cluster.connect('ann', 't');
    const sources = [cluster.connect('bob', 'other'), 0, cluster.connect('cid', 'other')];
    const leader = cluster.leaderOf('ann');
    const call = cluster.gateway.ask(1, OP.INBOX_INSERT, writer => {
      writeInsertHead(writer, TENANT, SEVERAL_SOURCES, 0, SEVERAL_PUBLISHERS, true);
      const start = beginBatch(writer, message('t', ''), sources.length, true);
      for (const [at, source] of sources.entries()) writeMessage(writer.u53(source), message('t', `m${at}`));
      endBatch(writer, start);
      writeTargets(writer, []);
    });
    cluster.gateway.turn();
    cluster.cutOff.add(leader);
    expect(resultOf(cluster.reply(call))).toEqual({
      counts: sources.map(() => [1, 0]),
      invitation: TAKES_SOURCES,
    });
    cluster.pass(3000);
    expect(payloads(cluster.gateway)).toEqual(['1:m0', '2:m1', '3:m2']);
  },
);

it('a QoS 2 message of a batch skips the sessions that an earlier attempt has reached', () => {
  const store = new StoreHarness();
  const [source, ...readers] = ['meter', 'ann', 'zoe'].map(
    clientId => attach(store, { clientId }).attachment,
  );
  for (const attachment of readers) subscribe(store, attachment, to('t'));
  const marked = (packetId: number) => message('t', `m${packetId}`, { qos: 2 });
  insert(store, marked(1), { source, packetId: 1 });
  store.ranges.inbox.requests.submit(command =>
    insertRequest(marked(2), { source, packetId: 2 })(writeChunk(command, '', 'm')),
  );
  store.settle();
  const sendAll = () =>
    store.call(2, OP.INBOX_INSERT, writer => {
      writeInsertHead(writer, TENANT, SEVERAL_SOURCES, 0, SEVERAL_PUBLISHERS, true);
      const start = beginBatch(writer, marked(1), 3, true);
      for (const packetId of [1, 2, 3]) {
        writeMessage(writer.u53(source), marked(packetId));
        writer.u16(packetId);
      }
      endBatch(writer, start);
      writeTargets(writer, []);
    });
  const receivers = () => resultOf(sendAll()).counts.map(([count]) => count);
  expect([receivers(), receivers()]).toEqual([
    [0, 1, 2],
    [0, 0, 0],
  ]);
  for (const attachment of readers) {
    pull(store, attachment, 1, 10);
    expect(payloads(store)).toEqual(['1:m1', '2:m2', '3:m3']);
  }
});
