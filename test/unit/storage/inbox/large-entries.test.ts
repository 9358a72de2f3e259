/** Passes large entries through a cluster under faults. The pool overwrites each buffer that a sweep releases. */
import { expect, it } from 'vitest';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { latin1, SERVICE } from '../../../../src/storage/kv/keys.js';
import { entriesIn, wholeService } from '../../../../src/storage/kv/kv.js';
import { cases, randomFor } from '../../../support/seed.js';
import type { SeededRandom } from '../../../support/sim/random.js';
import { GATEWAY, GatewayCluster } from '../../../support/unit/storage/inbox/gateway-cluster.js';
import { acked, insertRequest, pushed } from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message, type StoreHarness } from '../../../support/unit/storage/kv/store-harness.js';

const CLIENTS = ['a', 'b', 'c', 'd'];
const VOTERS = [0, 1, 2];
const ROUNDS = 120;

class Play {
  private readonly cluster = new GatewayCluster();
  private readonly random: SeededRandom;
  private readonly clientOf = new Map<number, string>();
  private calls: { store: StoreHarness; callId: number; payload: string }[] = [];
  private readonly published = new Set<string>();
  private readonly stored = new Set<string>();
  private readonly acknowledged = new Set<string>();

  constructor(random: SeededRandom) {
    this.random = random;
    for (const clientId of CLIENTS) this.connect(clientId);
  }

  private connect(clientId: string): void {
    this.clientOf.set(this.cluster.connect(clientId, clientId, 100_000), clientId);
  }

  private publish(store: StoreHarness): void {
    const clientId = this.random.pick(CLIENTS);
    const payload = ''.padEnd(
      this.random.pick([20, 1500, 5000, 17_000]),
      `${clientId}${this.published.size} `,
    );
    this.published.add(payload);
    const callId = store.ask(1, OP.INBOX_INSERT, insertRequest(message(clientId, payload)));
    this.calls.push({ store, callId, payload });
  }

  private disturb(): void {
    const { cluster, random } = this;
    const clientId = random.pick(CLIENTS);
    const fate = random.below(30);
    if (fate < 2) cluster.restart(random.pick(VOTERS));
    else if (fate === 2) for (const index of VOTERS) cluster.restart(index);
    else if (fate < 5) cluster.cutOff.add(random.pick(VOTERS));
    else if (fate < 9) cluster.cutOff.clear();
    else if (fate === 9 && cluster.leaderOf(clientId) >= 0) cluster.split(clientId);
    else if (fate === 10) cluster.gossip();
  }

  round(): void {
    const { cluster, random } = this;
    for (let left = random.below(6); left > 0; left--) this.publish(random.pick(cluster.stores));
    this.disturb();
    if (random.chance(0.5)) cluster.settle();
    else cluster.pass(random.below(8) * 100);
    this.noteReplies();
    for (const { attachment, seq, payload } of this.takePushed()) {
      if (random.chance(0.2)) continue;
      acked(cluster.gateway, attachment, seq);
      this.acknowledged.add(payload);
    }
  }

  private noteReplies(): void {
    this.calls = this.calls.filter(({ store, callId, payload }) => {
      const status = store.reply(callId)?.u8();
      if (status === STATUS.OK) this.stored.add(payload);
      return status === undefined;
    });
  }

  private takePushed(): ReturnType<typeof pushed> {
    const all = pushed(this.cluster.stores[GATEWAY]!);
    for (const { attachment, payload } of all)
      expect([payload[0], this.published.has(payload)]).toEqual([this.clientOf.get(attachment), true]);
    return all;
  }

  check(): void {
    const { cluster } = this;
    cluster.cutOff.clear();
    cluster.pass(15_000);
    cluster.gossip();
    this.noteReplies();
    this.takePushed();
    for (const clientId of CLIENTS) this.connect(clientId);
    cluster.pass(3000);
    const queued = new Set(this.takePushed().map(({ payload }) => payload));
    expect(this.stored.size).toBeGreaterThan(ROUNDS / 2);
    expect(this.stored.difference(this.acknowledged).difference(queued).size).toBe(0);
    const [first, ...others] = VOTERS.map(index => {
      const store = cluster.stores[index]!;
      store.checkpoint();
      return entriesIn(store.engine, wholeService(SERVICE.SESSIONS)).map(pair =>
        pair.map(one => latin1(one)),
      );
    });
    expect(others).toEqual([first, first]);
  }
}

it('large entries stay intact through elections, restarts, splits and snapshots, and the replicas end equal', () => {
  const random = randomFor('large entries');
  for (let left = cases(2); left > 0; left--) {
    const play = new Play(random);
    for (let round = 0; round < ROUNDS; round++) play.round();
    play.check();
  }
});

it('a replicated range gets the first requests at once, and gathers the later ones while those are in flight', () => {
  const cluster = new GatewayCluster();
  cluster.connect('a', 'a');
  cluster.pass(1000);
  const leader = cluster.leaderOf('a');
  const store = cluster.stores[leader]!;
  const { raft } = cluster.replicaOf(leader, 'a')!;
  const before = raft.lastIndex;
  const calls: number[] = [];
  const entries = Array.from({ length: 6 }, () => {
    calls.push(store.ask(1, OP.INBOX_INSERT, insertRequest(message('a', 'text'))));
    store.turn();
    return raft.lastIndex - before;
  });
  cluster.settle();
  expect([...entries, raft.lastIndex - before]).toEqual([1, 2, 2, 2, 2, 2, 3]);
  expect(calls.map(call => store.reply(call)?.u8())).toEqual(Array(6).fill(STATUS.OK));
});
