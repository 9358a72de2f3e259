/** Tests an INBOX_INSERT that carries a burst. */
import { expect, it } from 'vitest';
import { type ByteReader, ByteWriter } from '../../src/base/bytes.js';
import { OP, STATUS } from '../../src/contract/contract.js';
import { BURST_QOS, hasInserted, readInserted } from '../../src/contract/inbox-messages.js';
import { SERVICE } from '../../src/kv/keys.js';
import { BURSTS_VERSION } from '../../src/kv/replicated/records.js';
import { message, StoreHarness, TENANT } from '../kv/store-harness.js';
import { GatewayCluster } from './gateway-cluster.js';
import { attach, insertRequest, payloads, pull, subscribe, to } from './inbox-calls.js';

const CLIENTS = ['ann', 'bob', 'cid', 'xia', 'yan', 'zoe'];

function burst(...texts: string[]): (writer: ByteWriter) => void {
  const payload = new ByteWriter().u8(texts.length);
  for (const text of texts) payload.text(text);
  return insertRequest(Object.assign(message('t', ''), { qos: BURST_QOS, payload: payload.view() }));
}

/** Returns the numbers of receivers and drops for each message, and whether the reply invites bursts. */
function resultOf(reply: ByteReader): { counts: number[][]; takesBursts: boolean } {
  expect(reply.u8()).toBe(STATUS.OK);
  const counts: number[][] = [];
  while (hasInserted(reply)) {
    const { receivers, dropped } = readInserted(reply);
    counts.push([receivers, dropped]);
  }
  return { counts, takesBursts: reply.remaining > 0 };
}

it.each([
  { isSplit: false, chunkSessions: 1000 },
  { isSplit: true, chunkSessions: 1000 },
  { isSplit: false, chunkSessions: 2 },
  { isSplit: true, chunkSessions: 2 },
])('each message has its own result, and survives a restart: %o', ({ isSplit, chunkSessions }) => {
  const store = new StoreHarness({ chunkSessions, inbox: { queueMessagesMax: 3 } });
  if (isSplit) store.split(SERVICE.SESSIONS, `${TENANT}/m`);
  store.pass(200);
  for (const clientId of CLIENTS) subscribe(store, attach(store, { clientId }).attachment, to('t'));
  const calls = [burst('one', ''), burst('three', 'four')].map(one => store.ask(1, OP.INBOX_INSERT, one));
  store.settle();
  const [all, none] = [
    [CLIENTS.length, 0],
    [0, CLIENTS.length],
  ];
  expect(calls.map(call => resultOf(store.reply(call)!))).toEqual([
    { counts: [all, all], takesBursts: true },
    { counts: [all, none], takesBursts: true },
  ]);
  const restarted = store.restarted();
  for (const clientId of CLIENTS) {
    pull(restarted, attach(restarted, { clientId }).attachment, 1, 100);
    expect(payloads(restarted)).toEqual(['1:one', '2:', '3:three']);
  }
});

it('a burst is stored once when the leader dies with it', () => {
  const cluster = new GatewayCluster();
  cluster.connect('ann', 't');
  const leader = cluster.leaderOf('ann');
  const call = cluster.gateway.ask(1, OP.INBOX_INSERT, burst('one', 'two'));
  cluster.gateway.turn();
  cluster.cutOff.add(leader);
  expect(resultOf(cluster.reply(call)).counts).toHaveLength(2);
  cluster.until(() => cluster.leaderOf('ann') >= 0);
  cluster.pass(3000);
  expect(payloads(cluster.gateway)).toEqual(['1:one', '2:two']);
});

it('ranges that an older release may hold invite no bursts, and get none', () => {
  const cluster = new GatewayCluster(1, BURSTS_VERSION - 1);
  cluster.connect('ann', 't');
  expect(resultOf(cluster.reply(cluster.publish('t', 'single'))).takesBursts).toBe(false);
  expect(cluster.call(OP.INBOX_INSERT, burst('one', 'two')).u8()).toBe(STATUS.UNAVAILABLE);
  expect(payloads(cluster.gateway)).toEqual(['1:single']);
});
