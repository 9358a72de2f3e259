import { describe, expect, it } from 'vitest';
import {
  type DictMessage,
  decodeBatch,
  encodeBatch,
  encodeResponse,
  MESSAGE,
  RESPONSE,
} from '../../../../src/broker/session-dict/messages.js';
import { SessionDict } from '../../../../src/broker/session-dict/session-dict.js';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { DEFAULT_GRACE } from '../../../../src/common/base/reconnect-grace.js';
import { TIMINGS } from '../../../../src/common/base/timings.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import {
  KICK,
  STOP_GRACE_MS,
  writeClaim,
  writeOwnership,
  writeRelease,
} from '../../../../src/common/contract/session-dict.js';

const [SELF, OTHER, THIRD] = [1, 2, 3];
/** This node has no clients, and therefore keeps no wills. */
const BACKEND = 9;
const THREAD = 1;
const GRACE_MS = 3_000;
const WILL_BYTES_MAX = 1_048_576;

/** The session dictionary of one node. The test plays the other nodes of the cluster. */
class Node {
  nowMs = 1_000;
  readonly warnings: string[] = [];
  /** The wills that were passed to a thread for publication, by call id. */
  readonly published = new Map<number, string>();
  readonly kicks: { connection: number; why: number }[] = [];
  readonly answers = new Map<number, number>();
  readonly sent: (DictMessage & { host: number })[] = [];
  /** Nodes that do not answer. */
  readonly silent = new Set<number>();
  /** Delivers a batch that a silent node has not answered. */
  readonly repeats: (() => void)[] = [];
  readonly dict = new SessionDict((_peer, bytes, start, end) =>
    this.onFrame(new ByteReader(Buffer.from(bytes.subarray(start, end)))),
  );
  private readonly sequences = new Map<string, number>();
  private isScheduled = false;

  constructor(...others: number[]) {
    this.dict.join({
      self: SELF,
      clock: { clusterMs: () => Number.NaN, monotonicMs: () => this.nowMs },
      log: { debug() {}, info() {}, error() {}, warn: (_, message) => this.warnings.push(message!) },
      sendBatch: (host, batch, done) => this.onBatch(host, batch, done),
      publishers: [THREAD],
      willBytesMax: WILL_BYTES_MAX,
      schedule: () => {
        this.isScheduled = true;
      },
    });
    this.sees(...others);
  }

  sees(...others: number[]): void {
    this.dict.hosts(others.map(id => ({ id, takesWills: id !== BACKEND })));
    this.run();
  }

  private onFrame(reader: ByteReader): void {
    const op = reader.u8();
    const callId = reader.u32();
    if (op === OP.REPLY) this.answers.set(callId, reader.u8());
    else if (op === OP.DICT_KICK) this.kicks.push({ connection: reader.u32(), why: reader.u8() });
    else {
      expect(op).toBe(OP.INBOX_WILL);
      expect(reader.text()).toBe('t');
      this.published.set(callId, Buffer.from(reader.raw(reader.remaining)).toString());
    }
  }

  private onBatch(host: number, batch: Uint8Array, done: (answer: Uint8Array) => void): void {
    if (this.silent.has(host)) return void this.repeats.push(() => this.onBatch(host, batch, done));
    const { messages } = decodeBatch(batch)!;
    this.sent.push(...messages.map(message => ({ ...message, host })));
    const granted = messages
      .filter(({ kind }) => kind === MESSAGE.CLAIM)
      .map(({ claim }) => ({ kind: MESSAGE.GRANTED, claim }));
    done(encodeResponse({ status: RESPONSE.OK, messages: granted }, 0));
  }

  run(forMs = 0): void {
    const untilMs = this.nowMs + forMs;
    for (;;) {
      while (this.isScheduled) {
        this.isScheduled = false;
        this.dict.turn();
      }
      if (this.nowMs >= untilMs) return;
      this.nowMs += 100;
      this.dict.tick();
    }
  }

  frame(op: number, callId: number, write: (writer: ByteWriter) => void): void {
    const writer = new ByteWriter().u8(op).u32(callId);
    write(writer);
    this.dict.onFrame(THREAD, writer.bytes, 0, writer.length);
    this.run();
  }

  claim(clientId: string, connection: number, will = ''): void {
    this.frame(OP.DICT_CLAIM, connection, writer => {
      writeOwnership(writer, { tenant: 't', clientId, connection });
      writer.raw(Buffer.from(will));
    });
  }

  release(clientId: string, connection: number, defersWill = false): void {
    this.frame(OP.DICT_RELEASE, 0, writer =>
      writeRelease(writer, { tenant: 't', clientId, connection, defersWill }),
    );
  }

  /** Delivers a batch from another node. */
  receive(from: number, messages: readonly Partial<DictMessage>[], epoch = 1): void {
    const sequence = (this.sequences.get(`${from} ${epoch}`) ?? 0) + 1;
    this.sequences.set(`${from} ${epoch}`, sequence);
    const whole = messages.map(message => ({ kind: 0, key: '', claim: 1, sinceMs: this.nowMs, ...message }));
    const batch = { from, epoch, sequence, sentMs: this.nowMs, messages: whole };
    expect(this.dict.receive(encodeBatch(batch, this.nowMs))).toBeDefined();
    this.run();
  }

  backUp(from: number, clientId: string, will: string, epoch = 1): void {
    this.receive(from, [{ kind: MESSAGE.WILL, key: `t\0${clientId}`, will, waitMs: 0 }], epoch);
  }

  loses(host: number, others: readonly number[], isDead = true): void {
    this.sees(...others);
    this.dict.gone(host, isDead);
    this.run();
  }

  /** Answers all pending publications, and returns their wills. */
  takePublished(status: number = STATUS.OK): string[] {
    const wills = [...this.published];
    this.published.clear();
    for (const [callId] of wills) this.frame(OP.REPLY, callId, writer => writer.u8(status));
    return wills.map(([, will]) => will).sort();
  }

  wills(): string[] {
    const wills = this.sent.filter(({ kind }) => kind === MESSAGE.WILL);
    return wills.map(({ host, key, will }) => `${host} ${key.slice(2)} ${will}`);
  }
}

it('a claim for a session that queues QoS 0 waits longer for another node, and delays no other claim', () => {
  const node = new Node(OTHER);
  const connections = [1, 2, 3, 4, 5, 6, 7, 8];
  const owned = connections.map(id => ({ kind: MESSAGE.REGISTER, key: `t\0${id}`, claim: id, sinceMs: 0 }));
  node.receive(OTHER, owned);
  node.silent.add(OTHER);
  for (const connection of connections)
    node.frame(OP.DICT_CLAIM, connection, writer =>
      writeClaim(writer, {
        tenant: 't',
        clientId: `${connection}`,
        connection,
        queuesQos0: connection <= 4,
      }),
    );
  node.run(TIMINGS.claimWaitMs);
  expect([...node.answers.keys()]).toEqual([5, 6, 7, 8]);
  node.run(TIMINGS.refuseAfterMs - TIMINGS.claimWaitMs);
  expect([...node.answers.values()]).toEqual(connections.map(() => STATUS.OK));
  expect(node.dict.claimTimeouts).toBeGreaterThan(0);
  expect(node.dict.counts()).toMatchObject({ wills: 0 });
});

describe('the will of a client of this node', () => {
  it('is copied to another node, and deleted there when the client has gone', () => {
    const node = new Node(OTHER);
    node.claim('a', 1, 'a is off');
    node.claim('b', 2);
    expect(node.wills()).toEqual([]);
    node.run(100);
    expect(node.wills()).toEqual([`${OTHER} a a is off`]);
    node.release('a', 1);
    expect(node.wills()).toEqual([`${OTHER} a a is off`, `${OTHER} a `]);
    expect(node.dict.counts()).toMatchObject({ wills: 0 });
  });

  it('causes no traffic when the client disconnects at once', () => {
    const node = new Node(OTHER);
    node.claim('a', 1, 'a is off');
    node.release('a', 1);
    node.run(1_000);
    expect(node.wills()).toEqual([]);
  });

  it('is copied to the next node when its backup leaves, but never to a release without will backups', () => {
    const node = new Node(OTHER, THIRD);
    for (let at = 1; at <= 20; at++) node.claim(`c${at}`, at, 'off');
    node.run(100);
    expect(new Set(node.sent.map(({ host }) => host))).toEqual(new Set([OTHER, THIRD]));
    const lost = node.wills().filter(will => will.startsWith(`${OTHER} `));
    node.sent.length = 0;
    node.loses(OTHER, [THIRD]);
    expect(node.wills().sort()).toEqual(lost.map(will => will.replace(/^\d/, `${THIRD}`)).sort());
    node.sent.length = 0;
    node.dict.hosts([{ id: 4, takesWills: false }]);
    node.run(1_000);
    expect(node.wills()).toEqual([]);
  });

  it('disconnects its client when another node has already published it', () => {
    const node = new Node(OTHER);
    node.claim('old', 1, 'off');
    node.run(100);
    const [will] = node.sent.filter(({ kind }) => kind === MESSAGE.WILL);
    expect(will).toBeDefined();
    node.receive(OTHER, [{ kind: MESSAGE.WILLS_PUBLISHED, epoch: 999 }]);
    expect(node.kicks).toEqual([]);
    // The first epoch of the first link.
    node.receive(OTHER, [{ kind: MESSAGE.WILLS_PUBLISHED, epoch: 1 }]);
    expect(node.kicks).toEqual([{ connection: 1, why: KICK.HELD_FOR_DEAD }]);
  });

  it.each([true, false])(
    'stays with its client if the backup has never confirmed it; both saw the cut: %s',
    isMutual => {
      const node = new Node(OTHER);
      node.claim('new', 1, 'off');
      node.silent.add(OTHER);
      node.run(100);
      if (isMutual) node.loses(OTHER, []);
      node.silent.clear();
      if (isMutual) node.sees(OTHER);
      node.receive(OTHER, [{ kind: MESSAGE.WILLS_PUBLISHED, epoch: 1 }]);
      expect(node.kicks).toEqual([{ connection: 1, why: KICK.HELD_FOR_DEAD_KEEP_WILL }]);
    },
  );

  it.each([
    [true, KICK.HELD_FOR_DEAD],
    [false, KICK.HELD_FOR_DEAD_KEEP_WILL],
  ])('counts as published only by the backup that has confirmed it: %s', (hasPublished, why) => {
    const node = new Node(OTHER);
    node.claim('device', 1, 'off');
    node.run(100);
    node.sees(OTHER, THIRD);
    node.silent.add(THIRD);
    node.loses(OTHER, [THIRD]);
    node.loses(THIRD, []);
    node.silent.clear();
    node.sees(OTHER, THIRD);
    node.receive(THIRD, [{ kind: MESSAGE.WILLS_PUBLISHED, epoch: 2 }]);
    node.run(500);
    if (hasPublished) node.receive(OTHER, [{ kind: MESSAGE.WILLS_PUBLISHED, epoch: 1 }]);
    node.run(GRACE_MS);
    expect(node.kicks).toEqual([{ connection: 1, why }]);
  });
});

describe('copies of the wills of other nodes', () => {
  it('are published after the grace period when their node dies, but not when it leaves or the client returns', () => {
    const node = new Node(OTHER, THIRD);
    for (const clientId of ['a', 'b', 'c', 'd']) node.backUp(OTHER, clientId, `${clientId} is off`);
    node.backUp(OTHER, 'b', '');
    node.backUp(THIRD, 'e', 'e is off');
    node.loses(OTHER, [THIRD]);
    node.run(GRACE_MS - 200);
    expect(node.published.size).toBe(0);
    node.claim('c', 3);
    node.run(GRACE_MS - 100);
    expect(node.takePublished()).toEqual([]);
    node.run(100);
    expect(node.takePublished()).toEqual(['a is off', 'd is off']);
    node.loses(THIRD, [], false);
    node.run(2 * GRACE_MS);
    expect(node.takePublished()).toEqual([]);
    expect(node.dict.counts()).toMatchObject({ willCopies: 0, pendingWills: 0, entries: 1 });
  });

  it('are dropped when their node is seen again in time', () => {
    const node = new Node(OTHER, THIRD);
    node.backUp(OTHER, 'a', 'off');
    node.loses(OTHER, [THIRD]);
    node.run(GRACE_MS / 2);
    node.sees(OTHER, THIRD);
    node.run(2 * GRACE_MS);
    expect(node.takePublished()).toEqual([]);
    expect(node.dict.counts()).toMatchObject({ willCopies: 0 });
  });

  it('wait while most nodes are gone or silent, for then this one is cut off', () => {
    const node = new Node(OTHER, THIRD);
    node.backUp(OTHER, 'a', 'off');
    node.silent.add(THIRD);
    node.loses(OTHER, [THIRD]);
    node.run(3 * GRACE_MS);
    node.loses(THIRD, []);
    node.run(3 * GRACE_MS);
    expect(node.takePublished()).toEqual([]);
    node.sees(4); // one of them, started again
    node.run(GRACE_MS);
    expect(node.takePublished()).toEqual(['off']);
  });

  it('are not published at the end of a cut, when one node answers before the other has rejoined', () => {
    const node = new Node(OTHER, THIRD);
    node.backUp(OTHER, 'a', 'off');
    node.silent.add(THIRD);
    node.loses(OTHER, [THIRD]);
    node.run(2 * GRACE_MS);
    node.silent.clear();
    for (const repeat of node.repeats) repeat();
    node.run(GRACE_MS / 2);
    node.sees(OTHER, THIRD);
    node.run(2 * GRACE_MS);
    expect(node.takePublished()).toEqual([]);
  });

  it('are published although their registrar never answers', () => {
    const node = new Node(OTHER, THIRD, 4);
    const ids = [...'abcdefghijkl'];
    for (const id of ids) node.backUp(OTHER, id, id);
    node.silent.add(THIRD);
    node.loses(OTHER, [THIRD, 4]);
    node.run(GRACE_MS);
    expect(node.published.size).toBeLessThan(ids.length);
    node.run(4 * GRACE_MS);
    expect(node.takePublished()).toEqual(ids);
  });

  it('are reported as published to a node that was wrongly declared dead', () => {
    const node = new Node(OTHER);
    node.backUp(OTHER, 'a', 'off', 7);
    node.loses(OTHER, []);
    node.run(GRACE_MS);
    expect(node.takePublished()).toEqual(['off']);
    node.sees(OTHER);
    expect(node.sent.filter(({ kind }) => kind === MESSAGE.WILLS_PUBLISHED)).toMatchObject([
      { host: OTHER, epoch: 7 },
    ]);
  });

  it('hold the client id until they are published', () => {
    const node = new Node(OTHER);
    node.backUp(OTHER, 'a', 'off');
    node.loses(OTHER, []);
    node.run(GRACE_MS);
    expect(node.published.size).toBe(1);
    node.claim('a', 1);
    expect(node.answers.get(1)).toBeUndefined();
    node.takePublished();
    expect(node.answers.get(1)).toBe(STATUS.OK);
    expect(node.kicks).toEqual([]);
  });

  it('are tried again, once, when they could not be stored and the view changes', () => {
    const node = new Node(OTHER);
    node.backUp(OTHER, 'a', 'off');
    node.loses(OTHER, []);
    node.run(GRACE_MS);
    expect(node.takePublished(STATUS.UNAVAILABLE)).toEqual(['off']);
    node.run(5 * GRACE_MS);
    expect(node.takePublished()).toEqual([]);
    for (const wills of [['off'], []]) {
      node.sees(THIRD);
      node.run(GRACE_MS);
      expect(node.takePublished(STATUS.UNAVAILABLE)).toEqual(wills);
    }
  });

  it('are published by the next thread when one dies on the way', () => {
    const node = new Node(OTHER);
    node.backUp(OTHER, 'a', 'off');
    node.loses(OTHER, []);
    node.run(GRACE_MS);
    node.published.clear();
    node.dict.peerLost(THREAD);
    node.sees();
    node.run(GRACE_MS);
    expect(node.takePublished()).toEqual(['off']);
  });

  it('are refused when the quota is full, the large ones first, with one warning', () => {
    const node = new Node(OTHER);
    const large = 'x'.repeat(WILL_BYTES_MAX / 100);
    for (let at = 0; at < 100; at++) node.backUp(OTHER, `large ${at}`, large);
    const { willCopies } = node.dict.counts();
    expect(willCopies).toBeGreaterThan(10);
    expect(willCopies).toBeLessThan(100);
    for (let at = 0; at < 100; at++) node.backUp(OTHER, `small ${at}`, 'off');
    expect(node.dict.counts().willCopies).toBe(willCopies! + 100);
    expect(node.warnings).toHaveLength(1);
  });
});

describe('deferred wills', () => {
  const defer = (node: Node, clientId: string) =>
    node.receive(OTHER, [
      {
        kind: MESSAGE.WILL,
        key: `t\0${clientId}`,
        will: `${clientId} is off`,
        waitMs: STOP_GRACE_MS,
        sinceMs: 0,
      },
    ]);
  const handedOver = ({ sent }: Node) =>
    sent
      .filter(({ kind, waitMs }) => kind === MESSAGE.WILL && waitMs > 0)
      .map(({ host, will, waitMs }) => [host, will, waitMs]);

  it('are published after a minute, except for the clients that have been back', () => {
    const node = new Node(OTHER, BACKEND);
    node.receive(BACKEND, [{ kind: MESSAGE.CLAIM, key: 't\0early' }]);
    for (const clientId of ['gone', 'early', 'here', 'there']) defer(node, clientId);
    node.loses(OTHER, [BACKEND], false);
    node.claim('here', 1);
    node.release('here', 1);
    node.receive(BACKEND, [
      { kind: MESSAGE.CLAIM, key: 't\0there' },
      { kind: MESSAGE.RELEASE, key: 't\0there' },
      { kind: MESSAGE.RELEASE, key: 't\0early' },
    ]);
    node.run(STOP_GRACE_MS - 100);
    expect(node.takePublished()).toEqual([]);
    node.run(1_000);
    expect(node.takePublished()).toEqual(['gone is off']);
    expect(node.dict.counts()).toMatchObject({ willCopies: 0, pendingWills: 0, entries: 0 });
  });

  it('go to a node that can keep them when the node that has them stops, with the time that is left', () => {
    const node = new Node(OTHER, BACKEND);
    defer(node, 'kept');
    node.claim('own', 1, 'own is off');
    node.claim('left', 2, 'left is off');
    node.run(10_000);
    node.silent.add(OTHER);
    node.release('own', 1, true);
    node.release('left', 2);
    expect(node.dict.handOver()).toBe(false);
    node.run();
    expect(node.dict.handOver()).toBe(false);
    node.silent.clear();
    for (const repeat of node.repeats.splice(0)) repeat();
    node.run();
    expect(node.dict.handOver()).toBe(true);
    expect(handedOver(node).sort()).toEqual([
      [OTHER, 'kept is off', STOP_GRACE_MS - 10_000],
      [OTHER, 'own is off', STOP_GRACE_MS],
    ]);
  });

  it('are not sent to nodes without clients, and do not hold up the stop then', () => {
    const node = new Node(BACKEND);
    node.claim('own', 1, 'own is off');
    node.release('own', 1, true);
    node.dict.handOver();
    node.run();
    expect(node.dict.handOver()).toBe(true);
    expect(handedOver(node)).toEqual([]);
  });
});

it('extends the grace of a dead node while its clients return, up to the bound', () => {
  const node = new Node(OTHER, THIRD);
  const seconds = DEFAULT_GRACE.reconnectGraceMsMax / 1000;
  for (let at = 0; at <= seconds; at++) node.backUp(OTHER, `${at}`, `${at} is off`);
  node.loses(OTHER, [THIRD]);
  for (let at = 1; at <= seconds; at++) {
    node.run(900);
    node.claim(`${at}`, at);
    expect(node.takePublished()).toEqual([]);
    node.run(100);
  }
  expect(node.takePublished()).toEqual(['0 is off']);
});

describe('the wills that a stop leaves', () => {
  /** The first byte of a will has its flags. */
  const [RETAINED, PLAIN] = ['\x04retained', '\x00plain'];
  const UNPLACED = {
    unplaced: [
      { key: 't\0a', message: RETAINED },
      { key: 't\0b', message: PLAIN },
    ],
  };

  function withOwnWills(...others: number[]): Node {
    const node = new Node(...others);
    node.claim('a', 1, RETAINED);
    node.claim('b', 2, PLAIN);
    node.run(200);
    node.sent.length = 0;
    return node;
  }

  function withCopies(waitMs: number): Node {
    const node = new Node(OTHER);
    for (const clientId of ['a', 'ended']) node.backUp(OTHER, clientId, RETAINED);
    node.backUp(OTHER, 'b', PLAIN);
    node.receive(OTHER, [{ kind: MESSAGE.STOPPING, waitMs }]);
    node.backUp(OTHER, 'ended', '');
    return node;
  }

  function stop(node: Node) {
    node.dict.announceStop(true);
    node.dict.handOver();
    node.run(100);
    const isHandedOver = node.dict.handOver();
    node.dict.part();
    return {
      isHandedOver,
      unplaced: node.dict.unplacedWills.toSorted((one, other) => one.key.localeCompare(other.key)),
    };
  }

  it('cost one message', () => {
    const node = withOwnWills(OTHER);
    expect(stop(node)).toEqual({ isHandedOver: true, unplaced: [] });
    expect(node.sent).toMatchObject([{ kind: MESSAGE.STOPPING, waitMs: STOP_GRACE_MS }]);
  });

  it.each([[[]], [[OTHER]]])('stay with the node if none of %j confirms them', others => {
    const node = withOwnWills(...others);
    for (const host of others) node.silent.add(host);
    expect(stop(node)).toMatchObject(UNPLACED);
  });

  it('stay with a backup that stops too', () => {
    expect(stop(withCopies(STOP_GRACE_MS))).toMatchObject(UNPLACED);
  });

  it.each([false, true])(
    'are published by the backup, the unretained ones after a minute (killed meanwhile: %s)',
    isDead => {
      const node = withCopies(STOP_GRACE_MS);
      node.loses(OTHER, [], isDead);
      node.run(2000);
      expect(node.takePublished()).toEqual([RETAINED]);
      node.run(STOP_GRACE_MS - 2100);
      expect(node.takePublished()).toEqual([]);
      node.run(1000);
      expect(node.takePublished()).toEqual([PLAIN]);
      expect(node.dict.counts()).toMatchObject({ willCopies: 0, entries: 0 });
    },
  );

  it('do not wait if the node publishes its wills at a stop', () => {
    const node = withCopies(0);
    node.loses(OTHER, [], false);
    node.run(2000);
    expect(node.takePublished().sort()).toEqual([PLAIN, RETAINED]);
  });
});
