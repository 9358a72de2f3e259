import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import { LinkPort, type LinkSecurity } from '../../../../../src/cluster/links/io/link-port.js';
import { LinkSet, type LinkSetHandler } from '../../../../../src/cluster/links/links.js';
import { CounterBlock, LINK_REFUSALS } from '../../../../../src/common/base/metrics.js';
import { HOST_PEER, type HostList } from '../../../../../src/common/contract/hosts.js';
import { randomFor } from '../../../../support/seed.js';
import { type Authority, authority } from '../../../../support/unit/cluster/underlay/io/certificates.js';
import { until } from '../../../../support/unit/cluster/underlay/io/socket-world.js';
import { seededBytes, seededKey } from '../../../../support/unit/common/base/seeded-bytes.js';
import { NO_LOG } from '../../../../support/unit/storage/kv/store-harness.js';

const OPEN: LinkSecurity = { tls: undefined, keys: [] };
const certified = (by: Authority, name: string): LinkSecurity => ({
  tls: { ...by.issue(name), ca: by.ca },
  keys: [],
});
const random = randomFor('links');
const IDS = { a: 1, b: 2 };

class Node implements LinkSetHandler {
  readonly name: 'a' | 'b';
  readonly link: LinkPort;
  readonly frames: string[] = [];
  readonly counters = new CounterBlock();
  readonly linkSet: LinkSet;
  resets = 0;
  private readonly timer: NodeJS.Timeout;

  constructor(name: 'a' | 'b', link: LinkPort) {
    this.name = name;
    this.link = link;
    this.linkSet = new LinkSet({
      env: {
        clock: { wallMs: Date.now, monotonicMs: () => performance.now() },
        random: random,
        log: NO_LOG,
      },
      shard: 0,
      hosts: this.list([]),
      handler: this,
      dialer: link,
      prover: link.prover,
      counters: this.counters,
      schedule: () => void setImmediate(() => this.linkSet.flush()),
      bytesMax: 64 << 20,
    });
    link.serve(this.linkSet);
    this.timer = setInterval(() => this.linkSet.tick(), 20);
  }

  list(hosts: HostList['hosts']): HostList {
    return { kind: 'hosts', self: { id: IDS[this.name], name: this.name }, newest: 1, hosts };
  }

  meet(other: Node, port = other.link.port): void {
    const { name } = other;
    const host = {
      number: 1,
      id: IDS[name],
      name,
      address: '127.0.0.1',
      matchPort: 0,
      mqttPorts: [port],
      storePort: 0,
      frameVersion: 1,
    };
    this.linkSet.hosts(this.list([host]));
  }

  say(text: string): void {
    const bytes = Buffer.from(text);
    this.linkSet.send(HOST_PEER + 1, bytes, 0, bytes.length);
  }

  get refusals(): number {
    return this.counters.values[LINK_REFUSALS]!;
  }

  onFrame(_peer: number, bytes: Buffer, start: number, end: number): void {
    this.frames.push(end - start > 100 ? `${end - start} bytes` : bytes.toString('utf8', start, end));
  }
  onLost(): void {}
  onReset(): void {
    this.resets++;
  }
  onDrained(): void {}

  async close(): Promise<void> {
    clearInterval(this.timer);
    this.linkSet.close();
    await this.link.close();
  }
}

const opened: { close(): unknown }[] = [];

async function node(name: 'a' | 'b', security = OPEN): Promise<Node> {
  const made = new Node(name, await LinkPort.listen({ host: '127.0.0.1', port: 0, security }));
  opened.push(made);
  return made;
}

const pause = (ms: number) => new Promise(resolve => setTimeout(resolve, ms));

afterEach(async () => {
  for (const one of opened.splice(0)) await one.close();
});

describe('the links of real threads', () => {
  it('carry frames of all sizes both ways', async () => {
    const [a, b] = [await node('a'), await node('b')];
    a.meet(b);
    b.meet(a);
    a.say('one');
    a.say('x'.repeat(3_000_000));
    for (let n = 0; n < 1_000; n++) a.say(`${n}`);
    b.say('back');
    await until(() => b.frames.length === 1_002 && a.frames.length === 1);
    expect(b.frames.slice(0, 4)).toEqual(['one', '3000000 bytes', '0', '1']);
    expect(b.frames.at(-1)).toBe('999');
    expect(a.frames).toEqual(['back']);
  });

  it('go on after a connection that broke, without a loss', async () => {
    const [a, b] = [await node('a'), await node('b')];
    const sockets = new Set<Socket>();
    const proxy = createServer(near => {
      const far = connect(b.link.port, '127.0.0.1');
      for (const socket of [near, far]) sockets.add(socket.on('error', () => undefined));
      near.pipe(far).pipe(near);
    });
    proxy.listen(0, '127.0.0.1');
    await once(proxy, 'listening');
    opened.push({
      close: () => {
        for (const socket of sockets) socket.destroy();
        proxy.close();
      },
    });
    b.meet(a);
    a.meet(b, (proxy.address() as { port: number }).port);
    for (let n = 0; n < 2_000; n++) {
      a.say(`${n}`);
      if (n % 400 === 399) {
        for (const socket of sockets) socket.destroy();
        sockets.clear();
      }
      if (n % 50 === 0) await pause(2);
    }
    await until(() => b.frames.length >= 2_000);
    expect(b.frames).toEqual(Array.from({ length: 2_000 }, (_, n) => `${n}`));
    expect(a.resets + b.resets).toBe(0);
  });

  it('take the next free port when the first ones are taken', async () => {
    const taken = await node('a');
    const next = await LinkPort.listen({ host: '127.0.0.1', port: taken.link.port, security: OPEN });
    opened.push(next);
    expect(next.port).toBeGreaterThan(0);
    expect(next.port).not.toBe(taken.link.port);
  });
});

describe('a peer from outside the cluster', () => {
  /** Connects to b, says `bytes`, and waits for the end. */
  async function speak(b: Node, bytes: Buffer): Promise<void> {
    const socket = connect(b.link.port, '127.0.0.1');
    socket.on('error', () => undefined);
    socket.resume();
    socket.write(bytes);
    await once(socket, 'close');
  }

  it('is closed and counted, whatever it says, and nobody else is hurt', async () => {
    const [a, b] = [await node('a'), await node('b')];
    a.meet(b);
    b.meet(a);
    a.say('before');
    await until(() => b.frames.length === 1);
    await speak(b, Buffer.from('GET / HTTP/1.1\r\n\r\n'));
    await speak(b, Buffer.from([255, 255, 1, 2, 3]));
    await speak(b, Buffer.concat([Buffer.from([100, 0]), seededBytes(100)]));
    await speak(b, Buffer.from([0, 0]));
    // A half greeting: closed when its time is over.
    await speak(b, Buffer.from([60, 0, 1]));
    expect(b.refusals).toBe(5);
    a.say('after');
    await until(() => b.frames.length === 2);
    expect(b.resets).toBe(0);
  });

  it('is not admitted until its host appears in the list', async () => {
    const [a, b] = [await node('a'), await node('b')];
    a.meet(b);
    a.say('hello');
    await pause(100);
    expect(b.frames).toEqual([]);
    b.meet(a);
    await until(() => b.frames.length === 1);
  });

  it('does not get in without the key of the cluster, but does with the previous key', async () => {
    const [first, second] = [seededKey('first'), seededKey('second')];
    const a = await node('a', { tls: undefined, keys: [first] });
    const b = await node('b', { tls: undefined, keys: [second] });
    a.meet(b);
    b.meet(a);
    a.say('hello');
    await until(() => a.linkSet.states()[0]!.why.includes('key'));
    expect(b.frames).toEqual([]);
    expect(a.linkSet.states()).toMatchObject([{ host: 'b', isUp: false }]);
    b.link.renew({ tls: undefined, keys: [second, first] });
    a.link.renew({ tls: undefined, keys: [first, second] });
    await until(() => b.frames.length === 1);
    expect(a.linkSet.states()).toMatchObject([{ host: 'b', isUp: true, why: '' }]);
  });
});

describe('links with certificates', () => {
  it('go between hosts of one authority, and no others', async () => {
    const [ours, others] = [authority('ours'), authority('others')];
    const a = await node('a', certified(ours, 'a'));
    const b = await node('b', certified(ours, 'b'));
    a.meet(b);
    b.meet(a);
    a.say('x'.repeat(500_000));
    b.say('back');
    await until(() => b.frames.length === 1 && a.frames.length === 1);
    const stranger = await node('a', certified(others, 'a'));
    stranger.meet(b);
    stranger.say('let me in');
    const plain = await node('a');
    plain.meet(b);
    plain.say('let me in');
    await until(
      () => b.refusals > 0 && [stranger, plain].every(({ linkSet }) => linkSet.states()[0]!.why !== ''),
    );
    expect(b.frames).toHaveLength(1);
    b.link.renew(certified(others, 'b'));
    await until(() => b.frames.length === 2);
  });
});
