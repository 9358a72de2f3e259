/** Links between single nodes break while clients publish on every node. All times are virtual. */
import { describe, expect, it } from 'vitest';
import { SERVICE } from '../../../src/storage/kv/keys.js';
import { LONG } from '../../support/e2e/tiers.js';
import { cases, SEED } from '../../support/seed.js';
import type { WholeNode } from '../../support/sim/devices/node.js';
import { ClientSocket } from '../../support/sim/devices/socket.js';
import { DeviceWorld } from '../../support/sim/devices/world.js';
import type { AnyPacket } from '../../support/unit/broker/mqtt/fake-socket.js';

const SERVED_MS = 20_000;
/** A publisher whose next node has a broken link too waits there for up to this long, and then moves again. */
const FURTHER_MOVE_MS = 7_000;
const PAUSE_MS = 500;
const USE_ANOTHER_SERVER = 0x9c;
/** The ranges of sessions are split between these client ids. */
const READERS = ['a-reader', 'z-reader'];

function connect(at: WholeNode, clientId: string, version: 4 | 5, clean: boolean): ClientSocket {
  const socket = new ClientSocket(at, version);
  const properties = { sessionExpiryInterval: clean ? 0 : 86_400 };
  socket.up({ cmd: 'connect', protocolVersion: version, clientId, clean, keepalive: 0, properties });
  return socket;
}

/** Publishes one retained message after the other, and moves to the next node when it is disconnected. */
class Publisher {
  readonly id: string;
  readonly acknowledged: string[] = [];
  readonly disconnects: number[] = [];
  moves = 0;
  #at: WholeNode;
  #socket!: ClientSocket;
  #count = 0;
  #acknowledgedMs: number;
  #longestMs = 0;
  readonly #version: 4 | 5;

  constructor(at: WholeNode, version: 4 | 5) {
    this.id = `${at.node.label}-v${version}`;
    this.#at = at;
    this.#version = version;
    this.#acknowledgedMs = at.world.time.nowMs;
    this.#connect();
  }

  /** The longest time without a successful acknowledgement. */
  get longestWaitMs(): number {
    return Math.max(this.#longestMs, this.#at.world.time.nowMs - this.#acknowledgedMs);
  }

  #connect(): void {
    this.#socket = connect(this.#at, this.id, this.#version, true);
    this.#socket.onReceived = packet => this.#receive(packet);
  }

  #receive({ cmd, reasonCode = 0 }: AnyPacket): void {
    const { time, nodes } = this.#at.world;
    const socket = this.#socket;
    if (cmd === 'disconnect') this.disconnects.push(reasonCode);
    if (cmd === 'closed') {
      this.moves++;
      this.#at = nodes[(nodes.indexOf(this.#at) + 1) % nodes.length]!;
      this.#connect();
    }
    if (cmd === 'puback' && reasonCode < 0x80) {
      this.acknowledged.push(`${this.id} ${this.#count}`);
      this.#longestMs = this.longestWaitMs;
      this.#acknowledgedMs = time.nowMs;
    }
    if (cmd === 'connack' || cmd === 'puback') time.after(PAUSE_MS, () => this.#publish(socket));
  }

  #publish(socket: ClientSocket): void {
    if (socket !== this.#socket) return;
    const payload = `${this.id} ${++this.#count}`;
    socket.up({
      cmd: 'publish',
      messageId: this.#count,
      topic: `news/${this.id}`,
      payload,
      qos: 1,
      retain: true,
    });
  }
}

/** A cluster with two absent subscribers in different ranges, and publishers of both versions on every node. */
class Site {
  readonly world: DeviceWorld;
  readonly publishers: readonly Publisher[];

  constructor(seed: number, size: number, isSplit = true) {
    const limits = { queueMessagesMax: 1_000_000 };
    const world = (this.world = new DeviceWorld(seed, size, undefined, { limits }).form());
    if (isSplit) world.split(SERVICE.SESSIONS, 'm');
    world.time.run(10_000);
    const readers = READERS.map(id => connect(world.nodes[0]!, id, 4, false));
    for (const reader of readers)
      reader.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 'news/#', qos: 1 }] });
    world.time.run(2_000);
    for (const reader of readers) reader.hangUp();
    this.publishers = world.nodes.flatMap(node => [new Publisher(node, 4), new Publisher(node, 5)]);
    world.time.run(3_000);
  }

  /** Returns each leading replica with its node. */
  leaders(service?: number) {
    return this.world.nodes.flatMap(node =>
      [...node.store.ranges.raft.replicas]
        .filter(
          ({ isLeader, descriptor }) => isLeader && (service ?? descriptor!.service) === descriptor!.service,
        )
        .map(replica => ({ node, replica })),
    );
  }

  /** Every change of a leader raises the term of its range. */
  get terms(): number {
    return this.leaders().reduce((sum, { replica }) => sum + replica.raft.term, 0);
  }

  expectServed(): void {
    for (const { id, longestWaitMs, moves } of this.publishers)
      expect(longestWaitMs, id).toBeLessThan(SERVED_MS + (moves > 1 ? FURTHER_MOVE_MS : 0));
  }

  expectNothingLost(): void {
    const { world } = this;
    const acknowledged = this.publishers.flatMap(publisher => publisher.acknowledged);
    for (const id of READERS) {
      const missing = new Set(acknowledged);
      const reader = connect(world.random.pick(world.nodes), id, 4, false);
      reader.onReceived = ({ cmd, messageId, payload }) => {
        if (cmd !== 'publish') return;
        missing.delete(`${payload}`);
        reader.up({ cmd: 'puback', messageId });
      };
      world.until(() => (missing.size === 0 ? undefined : `${id} lacks ${[...missing][0]}`), 30_000);
    }
  }
}

describe.each(Array.from({ length: cases(1) }, (_, at) => SEED + at))('seed %i', seed => {
  it.each([
    [3, 'sessions', SERVICE.SESSIONS],
    [3, 'retained messages', SERVICE.RETAINED],
    [5, 'sessions', SERVICE.SESSIONS],
  ])('on %i nodes, a broken link to a leader of %s moves the leaders, and no client', (size, _, service) => {
    const site = new Site(seed, size);
    const { world } = site;
    const { node } = world.random.pick(site.leaders(service));
    const ends = [node, world.random.pick(world.others([node]))];
    const repair = world.cut([ends[0]!], [ends[1]!]);
    world.time.run(SERVED_MS);
    expect(site.leaders().filter(leader => ends.includes(leader.node))).toHaveLength(0);
    const { terms } = site;
    world.time.run(30_000);
    expect(site.terms, 'no balancer undoes the transfers').toBe(terms);
    site.expectServed();
    expect(site.publishers.filter(({ moves }) => moves > 0).map(({ id }) => id)).toEqual([]);
    repair();
    world.time.run(5_000);
    site.expectNothingLost();
  });

  it('refused publishers go to other nodes if every voter has a broken link', () => {
    const site = new Site(seed, 5, false);
    const { world } = site;
    const [{ node: leader, replica }] = site.leaders(SERVICE.SESSIONS);
    const voters = world.nodes.filter(({ store }) =>
      replica.descriptor!.members.some(member => member.store === store.ranges.raft.id),
    );
    const [stranded, other] = world.others(voters);
    const firstTerm = replica.raft.term;
    const repairs = voters.map(voter => world.cut([voter], [voter === leader ? stranded! : other!]));
    world.time.run(SERVED_MS);
    // The leadership moves once if the leader notices its broken link before the other voters notice theirs.
    const [{ node: last, replica: leading }] = site.leaders(SERVICE.SESSIONS);
    const { term } = leading.raft;
    expect(term - firstTerm).toBeLessThanOrEqual(1);
    world.time.run(SERVED_MS);
    expect(site.leaders(SERVICE.SESSIONS).map(one => one.replica.raft.term)).toEqual([term]);
    const cutOff = last === leader ? stranded! : other!;
    const moved = site.publishers.find(({ id }) => id === `${cutOff.node.label}-v5`)!;
    expect(moved.disconnects[0]).toBe(USE_ANOTHER_SERVER);
    site.expectServed();
    for (const repair of repairs) repair();
    world.time.run(5_000);
    site.expectNothingLost();
  });

  it.each([
    [4_500, 1_500],
    [12_000, 8_000],
    [15_000, 45_000],
  ])('a link that is down for %i ms and up for %i ms soon causes no more transfers', LONG, (downMs, upMs) => {
    const site = new Site(seed, 3);
    const { world } = site;
    const [{ node }] = site.leaders(SERVICE.SESSIONS);
    const flapping = { downMs, upMs, offsetMs: world.random.between(0, downMs + upMs) };
    const repair = world.cut([node], [world.random.pick(world.others([node]))], { flapping });
    world.time.run(150_000);
    const { terms } = site;
    world.time.run(130_000);
    expect(site.terms).toBe(terms);
    site.expectServed();
    repair();
    world.time.run(5_000);
    site.expectNothingLost();
  });
});
