import { generate, type IConnectPacket, type IPublishPacket, type Packet, parser } from 'mqtt-packet';
import { describe, expect, it } from 'vitest';
import { bridges } from '../../../../src/broker/config/bridges.js';
import { Bridge } from '../../../../src/integrations/bridge/bridge.js';
import type { Stream, StreamHandler } from '../../../../src/integrations/connector/client.js';
import { PacketSplitter } from '../../../../src/integrations/connector/packet-splitter.js';
import { cases, randomFor } from '../../../support/seed.js';

/** The broker's side of one connection, which a test plays packet by packet. */
class Side implements Stream {
  pendingBytes = 0;
  isPaused = false;
  isEnded = false;
  readonly url: string;
  readonly handler: StreamHandler;
  private readonly version: { protocolVersion: number };
  private readonly parser;
  private readonly packets: Packet[] = [];

  constructor(handler: StreamHandler, protocolVersion: number, url = '') {
    this.handler = handler;
    this.url = url;
    this.version = { protocolVersion };
    this.parser = parser({ protocolVersion }).on('packet', packet => this.packets.push(packet));
  }

  write(bytes: Buffer) {
    this.parser.parse(bytes);
  }

  setPaused(isPaused: boolean) {
    this.isPaused = isPaused;
  }

  end() {
    this.isEnded = true;
  }

  send(packet: object) {
    this.handler.onData(generate({ reasonCode: 0, ...packet } as Packet, this.version));
  }

  publish(messageId: number, qos: number, more: object = {}) {
    this.send({ cmd: 'publish', topic: 'a/x', payload: 'p', messageId, qos, ...more });
  }

  take() {
    return this.packets.splice(0);
  }

  /** Returns the unread packets as words, such as `puback 7`. */
  heard() {
    return this.take().map(({ cmd, messageId }) => `${cmd} ${messageId ?? ''}`.trim());
  }

  accept(connack: object = {}) {
    this.handler.onOpen();
    const [connect] = this.take();
    this.send({ cmd: 'connack', returnCode: 0, sessionPresent: true, ...connack });
    return connect;
  }

  /** Answers the open requests, and returns them. */
  grant(code = 1): Packet[] {
    const request = this.packets.find(packet => packet.cmd === 'subscribe' || packet.cmd === 'unsubscribe');
    if (request === undefined) return [];
    this.packets.splice(this.packets.indexOf(request), 1);
    const granted = request.cmd === 'subscribe' ? request.subscriptions.map(() => code) : [0];
    this.send({
      cmd: request.cmd === 'subscribe' ? 'suback' : 'unsuback',
      messageId: request.messageId,
      granted,
    });
    return [request, ...this.grant(code)];
  }
}

const BOTH = { filter: '#', direction: 'both', qos: 2, localPrefix: 'a/', remotePrefix: 'b/' };

class Rig {
  nowMs = 0;
  local!: Side;
  remote!: Side;
  filters = ['a/#'];
  readonly letters: { readonly topic: string; readonly reason: string; done(): void }[] = [];
  readonly bridge: Bridge;

  constructor(given: object = {}, isReadingRecords = () => false) {
    const settings = bridges.parse({ b: { url: 'mqtt://far', topics: [BOTH], ...given } }).b!;
    const ignore = () => undefined;
    this.bridge = new Bridge({
      name: 'b',
      settings,
      clientId: 'near.b',
      isReadingRecords,
      env: {
        clock: { clusterMs: () => this.nowMs, monotonicMs: () => this.nowMs },
        random: randomFor('bridge'),
        log: { debug: ignore, info: ignore, warn: ignore, error: ignore },
      },
      openLocal: handler => (this.local = new Side(handler, 5)),
      openRemote: (url, handler) => (this.remote = new Side(handler, settings.version === '5' ? 5 : 4, url)),
      localFilters: () => this.filters,
      isBacklogged: () => false,
      readRetained: ignore,
      keepLetter: ({ topic }, reason, done) =>
        this.letters.push({ topic: String(topic), reason, done: () => done('kept') }),
      forgetLetters: ignore,
      onStateChanged: ignore,
    });
    this.bridge.tick();
  }

  openLocal() {
    this.local.accept();
    return this.local.grant();
  }

  openRemote(connack: object = {}) {
    this.remote.accept(connack);
    return this.remote.grant();
  }

  open(connack: object = {}) {
    this.openLocal();
    this.openRemote(connack);
    return this;
  }

  /** Lets time pass until the bridge tries the other broker again, and returns how long that took. */
  awaitAttempt() {
    const { remote, nowMs } = this;
    for (; this.remote === remote; this.bridge.tick()) this.nowMs += 100;
    return this.nowMs - nowMs;
  }

  reconnect(connack: object = {}) {
    this.remote.handler.onClose('cut');
    this.openLocal();
    this.awaitAttempt();
    return this.openRemote(connack);
  }
}

describe('a bridge', () => {
  it('acknowledges a message only when the other side has, with many in flight and in order', () => {
    const { local, remote } = new Rig().open({ properties: { receiveMaximum: 2 } });
    const properties = { contentType: 't', messageExpiryInterval: 9, userProperties: { k: 'v' } };
    for (const id of [7, 8, 9]) local.publish(id, 1, { retain: true, properties });
    expect(remote.take()).toMatchObject(
      [7, 8].map(messageId => ({ messageId, topic: 'b/x', retain: true, properties })),
    );
    expect(local.heard()).toEqual([]);
    remote.send({ cmd: 'puback', messageId: 7 });
    expect([local.heard(), remote.heard()]).toEqual([['puback 7'], ['publish 9']]);
    remote.publish(7, 1, { topic: 'b/y' });
    expect([local.take(), remote.heard()]).toMatchObject([[{ topic: 'a/y' }], []]);
    local.send({ cmd: 'puback', messageId: 7 });
    expect(remote.heard()).toEqual(['puback 7']);
  });

  it('changes only what it must in a message whose topic stays the same', () => {
    const { local, remote } = new Rig({ topics: [{ filter: '#', qos: 1 }] }).open({
      properties: { maximumPacketSize: 99 },
    });
    const properties = { userProperties: { k: 'v' } };
    local.publish(1, 1, { properties, dup: true });
    local.publish(2, 1, { properties: { userProperties: { 'shoalmq-resent': 'out', k: 'v' } } });
    local.publish(0, 0, { properties: { userProperties: { 'shoalmq-qos': '0', k: 'v' } } });
    local.publish(0, 0, { payload: 'x'.repeat(99) });
    const sent = remote.take() as IPublishPacket[];
    expect(sent.map(one => [one.messageId, one.dup, { ...one.properties?.userProperties }])).toEqual([
      [1, true, { k: 'v' }],
      [2, false, { k: 'v' }],
      [undefined, false, { k: 'v' }],
    ]);
  });

  it('passes each step of QoS 2 on, also after a reconnect', () => {
    const rig = new Rig().open();
    rig.local.publish(5, 2);
    rig.remote.send({ cmd: 'pubrec', messageId: 5 });
    expect(rig.local.heard()).toEqual(['pubrec 5']);
    rig.remote.handler.onClose('cut');
    rig.openLocal();
    rig.local.send({ cmd: 'pubrel', messageId: 5 });
    rig.awaitAttempt();
    rig.openRemote();
    expect([rig.remote.heard(), rig.local.heard()]).toEqual([['pubrel 5'], []]);
    rig.remote.send({ cmd: 'pubcomp', messageId: 5 });
    expect(rig.local.heard()).toEqual(['pubcomp 5']);
  });

  it('releases the QoS 2 ids of a lost session before a new message uses them', () => {
    const rig = new Rig().open();
    rig.remote.publish(1, 2, { topic: 'b/old' });
    rig.reconnect({ sessionPresent: false });
    rig.remote.publish(1, 2, { topic: 'b/new' });
    expect(rig.local.heard()).toEqual(['pubrel 1']);
    rig.local.send({ cmd: 'pubcomp', messageId: 1 });
    expect([rig.local.heard(), rig.remote.heard()]).toEqual([['publish 1'], []]);
  });

  it('keeps to the limits of the other broker, and acknowledges what it cannot pass on when its dead letter is stored', () => {
    const properties = { maximumQoS: 1, retainAvailable: false, maximumPacketSize: 100 };
    const { local, remote, bridge, letters } = new Rig().open({ properties });
    local.publish(1, 2, { retain: true });
    expect(remote.take()).toMatchObject([{ qos: 1, retain: false }]);
    remote.send({ cmd: 'puback', messageId: 1 });
    local.send({ cmd: 'pubrel', messageId: 1 });
    local.publish(2, 1, { payload: 'x'.repeat(100) });
    local.publish(3, 1, { topic: 'a' });
    local.publish(4, 1);
    remote.send({ cmd: 'puback', messageId: 4, reasonCode: 0x87 });
    local.publish(5, 1, { topic: 'former/x' });
    local.publish(0, 0, { payload: 'x'.repeat(100) });
    expect(local.heard()).toEqual(['pubrec 1', 'pubcomp 1', 'puback 3']);
    expect(letters.map(({ reason }) => reason)).toEqual(
      [/packet size/, /not authorized \(0x87\)/, /no entry/].map(text => expect.stringMatching(text)),
    );
    for (const { done } of letters) done();
    expect(local.heard()).toEqual(['puback 2', 'puback 4', 'puback 5']);
    expect(bridge.status.out).toMatchObject({
      forwarded: 1,
      dropped: { too_large: 1, unmapped: 1, refused: 0, dead_letter: 3 },
    });
  });

  it('takes no further incoming message while its window is full of dead letters that wait for room', () => {
    const rig = new Rig({ version: '3.1.1' });
    rig.local.accept({ properties: { receiveMaximum: 1 } });
    rig.local.grant();
    rig.openRemote();
    const { local, remote, letters } = rig;
    for (const id of [1, 2]) remote.publish(id, 1, { topic: 'b/x' });
    local.send({ cmd: 'puback', messageId: 1, reasonCode: 0x90 });
    expect([local.heard(), remote.heard(), letters]).toMatchObject([['publish 1'], [], [{ topic: 'a/x' }]]);
    letters[0]!.done();
    expect([local.heard(), remote.heard()]).toEqual([['publish 2'], ['puback 1']]);
  });

  it('keeps an incoming message that a quota of this broker refuses', () => {
    const { local, remote, letters } = new Rig().open();
    remote.publish(1, 1, { topic: 'b/x' });
    local.send({ cmd: 'puback', messageId: 1, reasonCode: 0x97, properties: { reasonString: 'a quota' } });
    expect([remote.heard(), letters]).toMatchObject([[], [{ topic: 'a/x' }]]);
  });

  it('skips an incoming message that is too large for this broker', () => {
    const rig = new Rig({ version: '3.1.1' });
    rig.local.accept({ properties: { maximumPacketSize: 1_000 } });
    rig.local.grant();
    rig.openRemote();
    rig.remote.publish(1, 1, { topic: 'b/x', payload: Buffer.alloc(200_000) });
    rig.remote.publish(2, 1, { topic: 'b/x' });
    expect([rig.remote.heard(), rig.local.heard()]).toEqual([['puback 1'], ['publish 2']]);
  });

  it('pauses the other broker and drops outgoing QoS 0 when a side does not read', () => {
    const { local, remote, bridge } = new Rig().open();
    local.pendingBytes = remote.pendingBytes = 2 ** 21;
    const payload = Buffer.alloc(60_000);
    for (let i = 0; i < 300; i++) {
      local.publish(0, 0, { payload });
      remote.publish(0, 0, { topic: 'b/x', payload });
    }
    expect([remote.isPaused, local.isPaused]).toEqual([true, false]);
    expect(bridge.status.out.dropped.congested).toBeGreaterThan(0);
    local.pendingBytes = 0;
    local.handler.onDrain();
    expect([remote.isPaused, local.take().length]).toEqual([false, 300]);
  });

  it('is full while its unacknowledged messages take 32 MiB', { tags: 'long' }, () => {
    const { bridge, local, remote } = new Rig().open();
    for (let id = 1; id <= 34; id++) local.publish(id, 1, { payload: Buffer.alloc(1_000_000) });
    expect(bridge.isFull).toBe(true);
    remote.send({ cmd: 'puback', messageId: 1 });
    expect(bridge.isFull).toBe(false);
  });

  it('backs off up to the maximum, tries its addresses in turn, and hides their paths and queries', () => {
    const rig = new Rig({
      url: ['ws://one/secret?token=secret', 'ws://two/?token=secret'],
      reconnectMaxMs: 8_000,
    });
    rig.openLocal();
    for (const [at, longestMs] of [2_000, 4_000, 8_000, 8_000].entries()) {
      expect(rig.remote.url).toContain(at % 2 === 0 ? 'one' : 'two');
      rig.remote.handler.onClose('refused');
      const waitedMs = rig.awaitAttempt();
      expect(waitedMs).toBeGreaterThanOrEqual(longestMs / 2);
      expect(waitedMs).toBeLessThanOrEqual(longestMs);
    }
    expect(rig.bridge.status).toMatchObject({ state: 'disconnected', problem: 'refused', url: 'ws://one' });
    expect(rig.local.isEnded).toBe(false);
  });

  it('gives up a broker that is silent, that does not answer, or that does not speak MQTT', () => {
    const rig = new Rig().open();
    for (const heard of [['pingreq'], []]) {
      rig.nowMs += 30_000;
      rig.bridge.tick();
      expect(rig.remote.heard()).toEqual(heard);
    }
    expect(rig.bridge.status.problem).toContain('silent');
    rig.openLocal();
    rig.awaitAttempt();
    rig.awaitAttempt();
    expect(rig.bridge.status.problem).toContain('no answer');
    rig.remote.handler.onData(Buffer.from('HTTP/1.1 400 Bad Request\r\n'.repeat(9)));
    expect(rig.bridge.status.problem).toContain('not valid MQTT');
  });

  it('does without the bridge flag if the other broker refuses it', () => {
    const rig = new Rig({ version: '3.1.1' });
    rig.openLocal();
    expect(rig.remote.accept({ returnCode: 1 })).toMatchObject({
      bridgeMode: true,
      clientId: 'near.b',
      clean: false,
    });
    rig.awaitAttempt();
    expect(rig.remote.accept()).not.toHaveProperty('bridgeMode');
  });

  it('removes obsolete subscriptions, and reports refused ones', () => {
    const rig = new Rig();
    rig.filters = ['old/#'];
    expect(rig.openLocal()).toMatchObject([
      { unsubscriptions: ['old/#'] },
      { subscriptions: [{ topic: 'a/#', nl: true, rap: true, rh: 2 }] },
    ]);
    rig.remote.accept();
    rig.remote.grant(0x87);
    expect(rig.bridge.status.problem).toBe('the subscription to b/# is refused: not authorized (0x87)');
  });

  it('subscribes at every connect, and to a shared filter without No Local', () => {
    const shared = { filter: '$share/g/x', direction: 'in', localPrefix: 'l/', remotePrefix: 'r/' };
    const rig = new Rig({ topics: [BOTH, shared] }).open();
    const subscriptions = [
      { topic: 'b/#', nl: true, rh: 0 },
      { topic: '$share/g/r/x', nl: false },
    ];
    expect(rig.reconnect()).toMatchObject([{ subscriptions }]);
    rig.remote.publish(1, 1, { topic: 'r/x' });
    expect(rig.local.take()).toMatchObject([{ topic: 'l/x' }]);
  });

  it('acknowledges and skips an incoming message that breaks the protocol', () => {
    const { local, remote, bridge } = new Rig().open();
    remote.publish(1, 1, { topic: 'b/x', properties: { responseTopic: 'replies/#' } });
    remote.publish(2, 2, { topic: '', properties: { topicAlias: 1 } });
    remote.send({ cmd: 'pubrel', messageId: 2 });
    remote.handler.onData(Buffer.of(0x32, 3, 0, 9, 0x62));
    remote.handler.onData(Buffer.of(0x32, 8, 0, 3, 0x62, 0x2f, 0xff, 0, 3, 0));
    remote.publish(4, 1, { topic: 'b/x' });
    expect([remote.heard(), local.heard()]).toEqual([
      ['puback 1', 'pubrec 2', 'pubcomp 2', 'puback 3'],
      ['publish 4'],
    ]);
    expect(bridge.status.in.dropped).toMatchObject({ malformed: 3, unmapped: 1 });
  });

  it('ages the messages that it holds, and releases the id of an expired one that the other broker may have', () => {
    const rig = new Rig();
    rig.openLocal();
    rig.local.publish(1, 1, { properties: { messageExpiryInterval: 8 } });
    rig.local.publish(2, 1, { properties: { messageExpiryInterval: 9 } });
    rig.local.publish(3, 2, { dup: true, properties: { messageExpiryInterval: 0 } });
    rig.nowMs += 8_500;
    rig.openRemote();
    expect(rig.remote.take()).toMatchObject([
      { messageId: 2, properties: { messageExpiryInterval: 1 } },
      { cmd: 'pubrel', messageId: 3 },
    ]);
    expect([rig.local.heard(), rig.bridge.status.out.dropped.expired]).toEqual([['puback 1', 'pubrec 3'], 2]);
  });

  it('asks the other broker to keep its session for as long as an outage lasts', () => {
    const rig = new Rig();
    rig.openLocal();
    expect(rig.remote.accept()).toMatchObject({ properties: { sessionExpiryInterval: 0xffff_ffff } });
  });

  it('waits for the records of a starting node, which may pause it', () => {
    let isReading = true;
    const rig = new Rig({}, () => isReading);
    rig.openLocal();
    rig.bridge.tick();
    expect(rig.remote).toBeUndefined();
    isReading = false;
    rig.bridge.tick();
    expect(rig.remote).toBeDefined();
  });

  it('names its user property only where it is needed and accepted', () => {
    const connectOf = (rig: Rig, connack = {}) => rig.remote.accept(connack) as IConnectPacket;
    const rigs = [{ bridgeFlag: false }, { topics: [{ filter: 'a', direction: 'in' }] }, {}].map(
      given => new Rig(given),
    );
    for (const rig of rigs) rig.openLocal();
    const sent = rigs.map(rig => connectOf(rig, { reasonCode: 0x83 }).properties?.userProperties);
    expect(sent).toEqual([undefined, undefined, { 'shoalmq-bridge': '1' }]);
    rigs[2]!.awaitAttempt();
    expect(connectOf(rigs[2]!).properties).not.toHaveProperty('userProperties');
  });

  it('blames no message for a disconnect that has another reason', () => {
    const rig = new Rig({ keepAliveSeconds: 600 }).open();
    for (let left = 8; left > 0; left--) {
      rig.local.publish(1, 1);
      expect(rig.remote.heard()).toEqual(['publish 1']);
      rig.remote.send({ cmd: 'disconnect', reasonCode: 0x89 });
      rig.openLocal();
      rig.awaitAttempt();
      rig.openRemote();
    }
  });

  it('does not send the messages that its queue may have dropped as the oldest', () => {
    const rig = new Rig({ queueDropPolicy: 'oldest' });
    rig.openLocal();
    rig.local.publish(1, 1);
    rig.remote.accept();
    rig.openLocal();
    rig.local.publish(7, 1);
    rig.remote.grant();
    expect(rig.remote.heard()).toEqual(['publish 7']);
  });
});

it('packets are found however the stream is cut, and large ones are cut off', () => {
  const random = randomFor('splitter');
  for (let left = cases(50); left > 0; left--) {
    const packets = Array.from({ length: 8 }, (_, at) =>
      generate({ cmd: 'publish', topic: 't', payload: Buffer.alloc(random.below(400), at) } as Packet),
    );
    const found: string[] = [];
    const splitter = new PacketSplitter(200, (bytes, start, _, end) =>
      found.push(bytes.toString('hex', start, end)),
    );
    for (let rest = Buffer.concat(packets); rest.length > 0;) {
      const length = 1 + random.below(random.pick([3, 700]));
      splitter.push(rest.subarray(0, length));
      rest = rest.subarray(length);
    }
    expect(found).toEqual(packets.map(packet => packet.toString('hex', 0, 200)));
  }
});
